// The options that say how a file is read. They are query parameters of the gateway (docs/guides/load.md).

/** Names and values. Some names may occur several times. */
export type LoadOptions = [name: string, value: string][];

export function optionValues(options: LoadOptions, name: string): string[] {
  return options.filter(([other]) => other === name).map(([, value]) => value);
}

/** Replaces the values of an option. Without values, the gateway detects it. */
export function withOption(options: LoadOptions, name: string, ...values: string[]): LoadOptions {
  return [...options.filter(([other]) => other !== name), ...values.map((value): [string, string] => [name, value])];
}

export function withQuery(path: string, options: LoadOptions): string {
  return options.length > 0 ? `${path}?${new URLSearchParams(options)}` : path;
}

/** What the gateway has detected for a file, or for a member of an archive. */
export interface Dialect {
  /** The member's name. Empty if the file is not an archive. */
  name: string;
  format: "csv" | "json" | "ndjson" | "arrow" | "parquet" | "xlsx";
  /** Both given and detected. */
  options: LoadOptions;
  /** The number of lines before the first row of a CSV file. */
  header_lines?: number;
  sheets?: string[];
}
