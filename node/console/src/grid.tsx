// Shows a result as a table. Only the visible part is rendered, so 100,000 rows cost as much as 50.

import { useEffect, useId, useMemo, useRef, useState } from "preact/hooks";
import type { Column, Value } from "./api.ts";
import { copyToClipboard } from "./clipboard.ts";
import { cellText, exactText } from "./csv.ts";
import { Icon } from "./icon.tsx";
import { comparatorFor, formatCount, formatJson, formatValue, kindOf, longestText, prettyPrintJson } from "./values.ts";

const ROW_HEIGHT = 27;
const HEADER_HEIGHT = 44;
/** Rows and pixels rendered beyond the visible part, so that fast scrolling shows no gap. */
const OVERSCAN_ROWS = 12;
const OVERSCAN_PIXELS = 300;
const [MIN_COLUMN_WIDTH, MAX_COLUMN_WIDTH] = [64, 380];

const px = (pixels: number) => `${pixels}px`;

interface Props {
  columns: Column[];
  rows: Value[][];
  label: string;
  /** Receives the rows in their displayed order, for copying and saving. */
  displayedRows?: { current: Value[][] | undefined };
}

interface CellPosition {
  row: number;
  column: number;
}

interface SortOrder {
  column: number;
  descending: boolean;
}

/** The chosen sort orders, kept as long as the rows. The grid itself is removed while another tab or view is shown. */
const sortOrders = new WeakMap<Value[][], SortOrder>();

export function Grid({ columns, rows, label, displayedRows }: Props) {
  const id = useId();
  const host = useRef<HTMLDivElement>(null);
  const [view, setView] = useState({ top: 0, left: 0, width: 1200, height: 600 });
  const [activeCell, setActiveCell] = useState<CellPosition>();
  const [order, setOrder] = useState(sortOrders.get(rows));

  const sorted = useMemo(() => sort(rows, columns, order), [rows, columns, order]);
  const rowNumberWidth = 22 + 8 * String(rows.length).length;
  const columnEdges = useMemo(() => measureColumnEdges(columns, rows, rowNumberWidth), [columns, rows]);

  useEffect(() => {
    if (!displayedRows) return;
    displayedRows.current = sorted;
    return () => (displayedRows.current = undefined);
  }, [sorted]);

  // A dashboard's refresh brings new rows of the same columns, and the user keeps their place in them.
  useEffect(() => {
    setActiveCell(undefined);
    setOrder(sortOrders.get(rows));
    host.current!.scrollTo(0, 0);
  }, [JSON.stringify(columns)]);

  useEffect(() => {
    const element = host.current!;
    const updateView = () =>
      setView({ top: element.scrollTop, left: element.scrollLeft, width: element.clientWidth, height: element.clientHeight });
    const observer = new ResizeObserver(updateView);
    observer.observe(element);
    element.addEventListener("scroll", updateView, { passive: true });
    return () => {
      observer.disconnect();
      element.removeEventListener("scroll", updateView);
    };
  }, []);

  const firstRow = Math.max(0, Math.floor(view.top / ROW_HEIGHT) - OVERSCAN_ROWS);
  const lastRow = Math.min(rows.length, Math.ceil((view.top + view.height) / ROW_HEIGHT) + OVERSCAN_ROWS);
  const visibleColumns = columns
    .map((column, index) => ({ column, index, left: columnEdges[index]!, width: columnEdges[index + 1]! - columnEdges[index]! }))
    .filter(({ left, width }) => left + width > view.left - OVERSCAN_PIXELS && left < view.left + view.width + OVERSCAN_PIXELS);

  const scrollToCell = ({ row, column }: CellPosition) => {
    const element = host.current!;
    const [top, left] = [row * ROW_HEIGHT, columnEdges[column]!];
    if (top < element.scrollTop) element.scrollTop = top;
    else if (top + ROW_HEIGHT + HEADER_HEIGHT > element.scrollTop + element.clientHeight) {
      element.scrollTop = top + ROW_HEIGHT + HEADER_HEIGHT - element.clientHeight;
    }
    if (left - rowNumberWidth < element.scrollLeft) element.scrollLeft = left - rowNumberWidth;
    else if (columnEdges[column + 1]! > element.scrollLeft + element.clientWidth) {
      element.scrollLeft = columnEdges[column + 1]! - element.clientWidth;
    }
  };

  const onKey = (event: KeyboardEvent) => {
    // The page handles shortcuts with Alt.
    if (event.altKey) return;
    const page = Math.max(1, Math.floor((view.height - HEADER_HEIGHT) / ROW_HEIGHT) - 1);
    const from = activeCell ?? { row: -1, column: 0 };
    const hasModifier = event.ctrlKey || event.metaKey;
    const moves: Record<string, [number, number]> = {
      ArrowDown: [hasModifier ? rows.length : 1, 0],
      ArrowUp: [hasModifier ? -rows.length : -1, 0],
      ArrowRight: [0, hasModifier ? columns.length : 1],
      ArrowLeft: [0, hasModifier ? -columns.length : -1],
      PageDown: [page, 0],
      PageUp: [-page, 0],
      Home: [hasModifier ? -rows.length : 0, -columns.length],
      End: [hasModifier ? rows.length : 0, columns.length],
    };
    const move = moves[event.key];
    if (move && rows.length > 0) {
      const clamp = (index: number, length: number) => Math.min(Math.max(index, 0), length - 1);
      const next = { row: clamp(from.row + move[0], rows.length), column: clamp(from.column + move[1], columns.length) };
      setActiveCell(next);
      scrollToCell(next);
    } else if (event.key === "c" && hasModifier && activeCell && sorted[activeCell.row] && getSelection()?.isCollapsed !== false) {
      void copyToClipboard(cellText(sorted[activeCell.row]![activeCell.column]!, columns[activeCell.column]!.type));
    } else if (event.key === "s" && !hasModifier && activeCell) {
      sortBy(activeCell.column);
    } else if (event.key === "Escape" && activeCell) {
      setActiveCell(undefined);
    } else {
      return;
    }
    event.preventDefault();
    event.stopPropagation();
  };

  const sortBy = (column: number) => {
    const isSameColumn = order?.column === column;
    // The third time restores the original order.
    const next = isSameColumn && order.descending ? undefined : { column, descending: isSameColumn };
    if (next) sortOrders.set(rows, next);
    else sortOrders.delete(rows);
    setOrder(next);
  };

  return (
    <div class="grid-frame">
      <div
        class="grid"
        ref={host}
        role="grid"
        tabIndex={0}
        aria-label={label}
        aria-rowcount={rows.length + 1}
        aria-colcount={columns.length}
        aria-activedescendant={activeCell ? `${id}-${activeCell.row}-${activeCell.column}` : undefined}
        onKeyDown={onKey}
      >
        <div class="grid-head" role="row" aria-rowindex={1} style={{ width: px(columnEdges.at(-1)!), height: px(HEADER_HEIGHT) }}>
          <span class="grid-number" role="presentation" style={{ width: px(rowNumberWidth) }} />
          {visibleColumns.map(({ column, index, left, width }) => (
            <div
              key={index}
              role="columnheader"
              aria-colindex={index + 1}
              aria-sort={order?.column === index ? (order.descending ? "descending" : "ascending") : "none"}
              class={`grid-cell ${kindOf(column.type)}`}
              style={{ left: px(left), width: px(width) }}
            >
              <button type="button" tabIndex={-1} title={`${column.name}: ${column.type}. Click to sort.`} onClick={() => sortBy(index)}>
                <b>
                  {column.name}
                  {order?.column === index && (order.descending ? " ↓" : " ↑")}
                </b>
                <small>{column.type.toLowerCase()}</small>
              </button>
            </div>
          ))}
        </div>
        <div class="grid-body" role="presentation" style={{ width: px(columnEdges.at(-1)!), height: px(rows.length * ROW_HEIGHT) }}>
          {sorted.slice(firstRow, lastRow).map((values, index) => {
            const row = firstRow + index;
            return (
              <div class="grid-row" role="row" key={row} aria-rowindex={row + 2} style={{ top: px(row * ROW_HEIGHT), height: px(ROW_HEIGHT) }}>
                <span class="grid-number" role="presentation" style={{ width: px(rowNumberWidth) }}>
                  {row + 1}
                </span>
                {visibleColumns.map(({ column, index, left, width }) => (
                  <Cell
                    key={index}
                    id={`${id}-${row}-${index}`}
                    value={values[index]!}
                    column={column}
                    index={index + 1}
                    active={activeCell?.row === row && activeCell.column === index}
                    style={{ left: px(left), width: px(width) }}
                    onClick={() => setActiveCell({ row, column: index })}
                  />
                ))}
              </div>
            );
          })}
        </div>
      </div>
      {activeCell && sorted[activeCell.row] && columns[activeCell.column] && (
        <CellDetail column={columns[activeCell.column]!} value={sorted[activeCell.row]![activeCell.column]!} row={activeCell.row} />
      )}
    </div>
  );
}

interface CellProps {
  id: string;
  value: Value;
  column: Column;
  index: number;
  active: boolean;
  style: { left: string; width: string };
  onClick(): void;
}

function Cell({ id, value, column, index, active, style, onClick }: CellProps) {
  const shown = value === "" ? "" : formatValue(value, column.type).slice(0, 300);
  return (
    <div
      id={id}
      role="gridcell"
      aria-colindex={index}
      aria-selected={active}
      class={`grid-cell ${kindOf(column.type)} ${value === null ? "null" : ""}`}
      style={style}
      onClick={onClick}
    >
      {shown}
    </div>
  );
}

/** Shows the whole value of the selected cell. */
function CellDetail({ column, value, row }: { column: Column; value: Value; row: number }) {
  const whole = typeof value === "object" && value !== null ? formatJson(value, column.type, "\n") : prettyPrintJson(formatValue(value, column.type));
  const [safe, exact] = [cellText(value, column.type), exactText(value, column.type)];
  return (
    <div class="detail">
      <span>
        <b>{column.name}</b> row {formatCount(row + 1)}
      </span>
      <pre class={value === null ? "null" : ""} tabIndex={0}>
        {value === "" ? <i>empty text</i> : whole.slice(0, 100_000)}
      </pre>
      <button type="button" class="quiet" onClick={() => void copyToClipboard(safe)}>
        <Icon name="copy" /> Copy
      </button>
      {safe !== exact && (
        <button type="button" class="quiet" title="A spreadsheet may run this as a formula" onClick={() => void copyToClipboard(exact)}>Copy unescaped</button>
      )}
    </div>
  );
}

function sort(rows: Value[][], columns: Column[], order: SortOrder | undefined): Value[][] {
  // The order may be that of earlier rows, which had more columns.
  if (!order || !columns[order.column]) return rows;
  const { column, descending } = order;
  const compare = comparatorFor(columns[column]!.type);
  return rows.toSorted((one, other) => {
    const [a, b] = [one[column]!, other[column]!];
    if (a === null || b === null) return Number(a === null) - Number(b === null);
    return descending ? compare(b, a) : compare(a, b);
  });
}

/** The left edge of each column, followed by the right edge of the last one. */
function measureColumnEdges(columns: Column[], rows: Value[][], from: number): number[] {
  const probe = document.createElement("div");
  probe.className = "grid-probe";
  for (const [index, { name, type }] of columns.entries()) {
    const column = document.createElement("div");
    column.className = kindOf(type);
    // Leave room for the sort arrow.
    for (const [tag, text] of [["b", `${name} ↓`], ["small", type.toLowerCase()], ["span", longestText(rows, index, type).slice(0, 80)]] as const) {
      column.appendChild(document.createElement(tag)).textContent = text;
    }
    probe.append(column);
  }
  document.body.append(probe);
  const widths = [...probe.children].map((column) => Math.ceil(column.getBoundingClientRect().width));
  probe.remove();
  const edges = [from];
  for (const width of widths) edges.push(edges.at(-1)! + Math.min(Math.max(width, MIN_COLUMN_WIDTH), MAX_COLUMN_WIDTH));
  return edges;
}
