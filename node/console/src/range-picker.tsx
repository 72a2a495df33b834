// Chooses a time range: one of the usual ones, or two times.

import { useState } from "preact/hooks";
import { Icon } from "./icon.tsx";
import { ModalDialog } from "./shortcuts.tsx";
import { isRange, type TimeRange, toPeriod, toRange } from "./time-range.ts";
import { formatQuantity } from "./values.ts";

const PRESETS = ["5m", "15m", "1h", "6h", "24h", "7d", "30d", "90d", "1y"].map((span) => ({ from: `now-${span}`, to: "now" }));
const UNITS: Record<string, string> = { s: "second", m: "minute", h: "hour", d: "day", w: "week", y: "year" };

function describe({ from, to }: TimeRange): string {
  const [, count, unit] = /^now-(\d+)(\w)$/.exec(from) ?? [];
  if (unit && to === "now") return `Last ${count === "1" ? UNITS[unit] : formatQuantity(Number(count), UNITS[unit]!)}`;
  const short = (time: string) => time.replace(/(T00:00)?:00Z$|Z$/, "").replace("T", " ");
  return `${short(from)} to ${short(to)} UTC`;
}

interface Props {
  range: TimeRange;
  onChange(range: TimeRange): void;
}

export function RangePicker({ range, onChange }: Props) {
  const [isOpen, setOpen] = useState(false);
  const choose = (chosen: TimeRange) => {
    setOpen(false);
    onChange(chosen);
  };
  return (
    <>
      <button type="button" class="range" aria-label={`Time range: ${describe(range)}`} title="The time range. In SQL, it is $from and $to." onClick={() => setOpen(true)}>
        <Icon name="clock" /> <span>{describe(range)}</span>
      </button>
      <ModalDialog open={isOpen} title="Time range" onClose={() => setOpen(false)}>
        <RangeForm range={range} onChange={choose} />
      </ModalDialog>
    </>
  );
}

function RangeForm({ range, onChange }: Props) {
  const [times, setTimes] = useState(() => toRange(toPeriod(range)));
  const [isWrong, setWrong] = useState(false);
  const apply = (event: Event) => {
    event.preventDefault();
    if (isRange(times)) onChange(times);
    else setWrong(true);
  };
  const field = (end: keyof TimeRange, label: string) => (
    <label>
      {label}
      <input
        type="datetime-local"
        step={1}
        required
        max="9999-12-31T23:59:59"
        defaultValue={times[end].slice(0, -1)}
        // The field leaves out seconds that are zero.
        onInput={({ currentTarget: { value } }) => setTimes({ ...times, [end]: `${value.padEnd(19, ":00")}Z` })}
      />
    </label>
  );
  return (
    <form class="form" onSubmit={apply}>
      <div class="presets">
        {PRESETS.map((preset) => (
          <button type="button" aria-pressed={describe(preset) === describe(range)} onClick={() => onChange(preset)}>{describe(preset)}</button>
        ))}
      </div>
      <div class="beside">
        {field("from", "From (UTC)")}
        {field("to", "To (UTC)")}
      </div>
      <footer>
        {isWrong && <p class="wrong" role="alert">The range has to end after it begins.</p>}
        <button class="primary">Apply</button>
      </footer>
    </form>
  );
}
