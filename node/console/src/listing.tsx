// The parts of the pages for admins: a short table, and changes whose errors are shown.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { asProblem, type Problem } from "./api.ts";
import { ProblemBox } from "./problem.tsx";
import type { Fetched } from "./use-fetched.ts";

interface Props<T> {
  title: string;
  fetched: Fetched<T[]>;
  /** What is said if there are no rows. */
  empty?: ComponentChildren;
  /** Identifies a row in a list that changes, so that the focus and a begun click stay with it. */
  rowKey?: (row: T) => string | number;
  /** The cell of a row under each heading. */
  columns: Record<string, (row: T) => ComponentChildren>;
  /** Controls beside the title. */
  children?: ComponentChildren;
}

export function Listing<T>({ title, fetched: { value, problem }, empty = "None.", rowKey, columns, children }: Props<T>) {
  return (
    <section class="listing" aria-label={title}>
      <header><h2>{title}</h2><span class="spring" />{children}</header>
      {problem && <ProblemBox problem={problem} />}
      {value?.length === 0 && <p class="dim">{empty}</p>}
      {value && value.length > 0 && (
        <div tabIndex={0} role="group" aria-label={`${title} as a table`}>
          <table>
            <thead><tr>{Object.keys(columns).map((name) => <th key={name}>{name}</th>)}</tr></thead>
            <tbody>{value.map((row, at) => <tr key={rowKey?.(row) ?? at}>{Object.entries(columns).map(([name, cell]) => <td key={name} data-heading={name}>{cell(row)}</td>)}</tr>)}</tbody>
          </table>
        </div>
      )}
    </section>
  );
}

/** Returns the last change's error to show, and the function that awaits a change. */
export function useChange(onDone: () => void): [ComponentChildren, (change: Promise<unknown>) => void] {
  const [problem, setProblem] = useState<Problem>();
  const run = (change: Promise<unknown>) => {
    setProblem(undefined);
    change.then(onDone, (error: unknown) => setProblem(asProblem(error)));
  };
  return [problem && <ProblemBox problem={problem} />, run];
}

/** A handler for `onSubmit`. */
export const withFields = (use: (field: (name: string) => string, form: HTMLFormElement) => void) => (event: Event) => {
  event.preventDefault();
  const form = event.currentTarget as HTMLFormElement;
  use((name) => new FormData(form).get(name) as string, form);
};

export const toSeconds = (time: string | null) => time?.slice(0, 19).replace("T", " ");
