// The page's logo and icons. Icons are lines on a grid of 16 by 16, in the colour of the surrounding text.

const PATHS = {
  plus: "M8 3.5v9M3.5 8h9",
  minus: "M3.5 8h9",
  close: "M4.5 4.5l7 7M11.5 4.5l-7 7",
  refresh: "M13 8a5 5 0 1 1-1.5-3.6M13 2.5v3h-3",
  keyboard: "M2.8 4h10.4q.8 0 .8.8v6.4q0 .8-.8.8H2.8q-.8 0-.8-.8V4.8q0-.8.8-.8zM5.5 9.5h5M4.7 6.7h.01M7 6.7h.01M9.2 6.7h.01M11.4 6.7h.01",
  system: "M8 2.5a5.5 5.5 0 1 0 0 11zM8 2.5a5.5 5.5 0 0 1 0 11M10.5 4.5v7",
  light: "M8 5.2a2.8 2.8 0 1 0 .01 0zM8 1.5v1M8 13.5v1M1.5 8h1M13.5 8h1M3.4 3.4l.7.7M11.9 11.9l.7.7M12.6 3.4l-.7.7M4.1 11.9l-.7.7",
  dark: "M13.3 9.6A5.6 5.6 0 1 1 6.4 2.7a4.6 4.6 0 0 0 6.9 6.9z",
  history: "M2.7 6.6A5.5 5.5 0 1 1 2.6 9M2.4 3.8l.3 2.9 2.9-.3M8 5v3.2l2.1 1.3",
  leave: "M6.5 2.5h-3v11h3M7 8h6.5M11 5.5L13.5 8 11 10.5",
  upload: "M8 10.5V3M5 5.8L8 3l3 2.8M2.8 10.8v2.4h10.4v-2.4",
  download: "M8 3v7.5M5 7.7l3 2.8 3-2.8M2.8 10.8v2.4h10.4v-2.4",
  table: "M2.5 3.5h11v9h-11zM2.5 6.5h11M6.5 6.5v6",
  chart: "M2.5 2.5v11h11M4.8 10.3l2.6-3.1 2 1.7 3.6-4.4",
  line: "M2 11l3.5-4.5L8.5 9 14 3.5",
  bar: "M3.5 13V8.5M8 13V3.5M12.5 13V6",
  scatter: "M4 10.5h.01M6.5 6h.01M9 9.5h.01M11 4.5h.01M12.5 8h.01M4.5 4h.01",
  summary: "M3 13V9.5M6.3 13V5M9.7 13V7.5M13 13v-2.5",
  copy: "M5.5 5.5h8v8h-8zM10.5 5.5v-3h-8v8h3",
  number: "M6.5 2.5l-1.5 11M11 2.5l-1.5 11M3 6h10.5M2.5 10H13",
  dashboard: "M2.5 2.5H7V9H2.5zM9.5 2.5h4v3h-4zM9.5 8h4v5.5h-4zM2.5 11.5H7v2H2.5z",
  clock: "M8 2.5a5.5 5.5 0 1 0 .01 0zM8 5v3.2l2.1 1.3",
  link: "M6.5 9.5l3-3M7.3 4.5l1-1a2.9 2.9 0 0 1 4.2 4.2l-1 1M8.7 11.5l-1 1a2.9 2.9 0 0 1-4.2-4.2l1-1",
  edit: "M2.8 13.2l.6-3 7.4-7.4 2.4 2.4-7.4 7.4zM9.3 4.3l2.4 2.4",
  trash: "M2.8 4.5h10.4M6 4.5v-2h4v2M4.2 4.5l.6 9h6.4l.6-9",
  code: "M5.5 4.5L2 8l3.5 3.5M10.5 4.5L14 8l-3.5 3.5",
  left: "M13 8H3M7 4L3 8l4 4",
  right: "M3 8h10M9 4l4 4-4 4",
  corner: "M13 6l-7 7M13 10l-3 3",
  search: "M7 2.5a4.5 4.5 0 1 0 .01 0zM10.3 10.3l3.2 3.2",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}

export function Logo() {
  return (
    <span class="logo">
      <svg viewBox="0 0 32 32" width="26" height="26" aria-hidden="true">
        <path class="raft" d="M3 20h26l-3 6H6z" />
        <path class="duck" d="M7 17c0-1 1-2 3-2h4V9a5 5 0 0 1 10 0v4c0 4-3 7-7 7H9c-1 0-2-1-2-3z" />
        <path class="bill" d="M24 8l5 2-5 2z" />
        <circle class="eye" cx="20" cy="8" r="1.2" />
      </svg>
      Raftduck
    </span>
  );
}
