// Shows an error: what happened, and what to do.

import type { Problem } from "./api.ts";
import { signOut } from "./user.ts";
import { formatCount } from "./values.ts";

/** Where the error happened, without the row and column if the message starts with them. */
export function problemLocation({ message, row, column }: Problem, location?: string): string {
  const within = /^row \d/.test(message) ? [] : [row && `row ${formatCount(row)}`, column && `column ${column}`];
  return [location, ...within].filter(Boolean).join(", ");
}

interface Props {
  problem: Problem;
  location?: string;
  /** Actions that may help. */
  children?: preact.ComponentChildren;
}

export function ProblemBox({ problem, location, children }: Props) {
  const where = problemLocation(problem, location);
  return (
    <div class="problem" role="alert">
      <p>
        {where && <b>{where}: </b>}
        {problem.message}
      </p>
      {problem.hint && <p class="hint">{problem.hint}</p>}
      {problem.code === "unauthorized" && <button type="button" onClick={signOut}>Enter another token</button>}
      {children}
    </div>
  );
}
