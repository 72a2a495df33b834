// A panel in a dashboard's grid, with the controls that move and resize it.

import { useRef, useState } from "preact/hooks";
import { COLUMNS, MAX_HEIGHT, MIN_HEIGHT, MIN_WIDTH, type Panel, queryOf } from "./dashboard-format.ts";
import { Icon, type IconName } from "./icon.tsx";
import { PanelResult, type Round, usePanelQuery } from "./panel-result.tsx";
import type { Period } from "./time-range.ts";

/** The type of what is dragged: a panel's id. */
const DRAGGED = "application/x-raftduck-panel";

type Size = Pick<Panel, "width" | "height">;

export interface PanelEdits {
  /** Absent for the first and the last panel. */
  moveEarlier?(): void;
  moveLater?(): void;
  /** Another panel was dropped on this one. */
  receive(id: string): void;
  resize(size: Size): void;
  remove(): void;
}

interface Props {
  panel: Panel;
  round: Round;
  /** Set while the dashboard is edited. */
  edits?: PanelEdits;
  onOpen(): void;
  onZoom(period: Period): void;
}

export function PanelCard({ panel, round, edits, onOpen, onZoom }: Props) {
  const loaded = usePanelQuery(queryOf(panel), panel.view, round);
  const [draggedSize, setDraggedSize] = useState<Size>();
  const [isTarget, setTarget] = useState(false);
  const { width, height } = draggedSize ?? panel;
  const tool = (icon: IconName, label: string, act?: () => void) => (
    <button type="button" class="quiet" aria-label={label} title={label} disabled={!act} onClick={act}><Icon name={icon} /></button>
  );
  const dragOver = (event: DragEvent) => {
    if (!edits || !event.dataTransfer?.types.includes(DRAGGED)) return;
    event.preventDefault();
    setTarget(true);
  };
  const drop = (event: DragEvent) => {
    setTarget(false);
    edits?.receive(event.dataTransfer!.getData(DRAGGED));
  };
  return (
    <article
      class={`panel as-${panel.view} ${isTarget ? "target" : ""}`}
      aria-label={panel.title}
      aria-busy={loaded.isLoading === true}
      style={{ "--width": width, "--height": height }}
      onDragOver={dragOver}
      onDragLeave={() => setTarget(false)}
      onDrop={drop}
    >
      <header draggable={edits !== undefined} onDragStart={(event) => event.dataTransfer!.setData(DRAGGED, panel.id)}>
        <h2 title={panel.title}>{panel.title}</h2>
        {loaded.isLoading && <span class="spinner" />}
        {edits ? (
          <div>
            {tool("left", "Move earlier", edits.moveEarlier)}
            {tool("right", "Move later", edits.moveLater)}
            {tool("edit", "Edit the panel", onOpen)}
            {tool("trash", "Remove the panel", edits.remove)}
          </div>
        ) : (
          tool("code", "Open the query in a tab", onOpen)
        )}
      </header>
      <PanelResult panel={panel} loaded={loaded} onZoom={onZoom} />
      {edits && <ResizeHandle size={panel} onDrag={setDraggedSize} onResize={edits.resize} />}
    </article>
  );
}

const clamp = (value: number, least: number, most: number) => Math.min(most, Math.max(least, Math.round(value)));
const ARROWS: Record<string, [number, number]> = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

/** The corner of a panel. It can be dragged, or moved with the arrow keys. */
function ResizeHandle({ size, onDrag, onResize }: { size: Size; onDrag(size?: Size): void; onResize(size: Size): void }) {
  const start = useRef<{ x: number; y: number; column: number; row: number } | undefined>(undefined);
  const grown = (columns: number, rows: number) => ({
    width: clamp(size.width + columns, MIN_WIDTH, COLUMNS),
    height: clamp(size.height + rows, MIN_HEIGHT, MAX_HEIGHT),
  });
  const sizeAt = ({ clientX, clientY }: PointerEvent) => {
    const { x, y, column, row } = start.current!;
    return grown((clientX - x) / column, (clientY - y) / row);
  };
  const begin = (event: PointerEvent) => {
    const handle = event.currentTarget as HTMLElement;
    const panel = handle.parentElement!;
    handle.setPointerCapture(event.pointerId);
    start.current = { x: event.clientX, y: event.clientY, column: panel.parentElement!.clientWidth / COLUMNS, row: panel.offsetHeight / size.height };
  };
  const end = () => {
    start.current = undefined;
    onDrag(undefined);
  };
  const onKey = (event: KeyboardEvent) => {
    const by = ARROWS[event.key];
    if (!by) return;
    event.preventDefault();
    onResize(grown(...by));
  };
  return (
    <button
      type="button"
      class="quiet resize"
      aria-label={`Resize with the arrow keys: ${size.width} wide, ${size.height} high`}
      title="Drag to resize, or use the arrow keys"
      onPointerDown={begin}
      onPointerMove={(event) => start.current && onDrag(sizeAt(event))}
      onPointerUp={(event) => start.current && onResize(sizeAt(event))}
      onLostPointerCapture={end}
      onKeyDown={onKey}
    >
      <Icon name="corner" />
    </button>
  );
}
