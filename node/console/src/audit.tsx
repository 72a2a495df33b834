// Shows and searches the audit log.

import { useState } from "preact/hooks";
import { fetchRecords, quoteText } from "./api.ts";
import { Listing, toSeconds, withFields } from "./listing.tsx";
import { useFetched } from "./use-fetched.ts";

const MAX_ENTRIES = 200;

type Entry = Record<"logged_at" | "user_name" | "address" | "protocol" | "action" | "statement" | "outcome" | "error", string | null>;

export function AuditPage() {
  const [search, setSearch] = useState("");
  const filter = search && `WHERE contains(lower(concat_ws(' ', user_name, address, action, objects::VARCHAR, statement, outcome)), lower(${quoteText(search)}))`;
  const entries = useFetched(() => fetchRecords<Entry>(`FROM raftduck.audit_log ${filter} ORDER BY logged_at DESC LIMIT ${MAX_ENTRIES}`), search);
  const isOff = entries.problem?.message.startsWith("there is no audit log yet");
  return (
    <main class="cluster">
      <h1 class="sr">Audit</h1>
      <Listing
        title="Audit log"
        fetched={isOff ? { value: [] } : entries}
        empty={isOff ? <FirstEntry /> : search ? "No entry matches." : "Nothing has been logged yet."}
        columns={{
          "Time (UTC)": (it) => toSeconds(it.logged_at),
          "User": (it) => it.user_name,
          "From": (it) => [it.address, it.protocol].filter(Boolean).join(", "),
          "Action": (it) => it.action,
          "Outcome": (it) => <span class={it.outcome === "ok" ? "badge" : "badge bad"} title={it.error ?? undefined}>{it.outcome}</span>,
          "Statement": (it) => it.statement && <code>{it.statement}</code>,
        }}
      >
        <form onSubmit={withFields((field) => (field("search") === search ? entries.retry() : setSearch(field("search"))))}>
          <input name="search" type="search" aria-label="Search the log" placeholder="User, table or action" />
          <button>Search</button>
        </form>
      </Listing>
      {!isOff && <p class="dim">The newest {MAX_ENTRIES} entries. Query <code>raftduck.audit_log</code> for others.</p>}
    </main>
  );
}

function FirstEntry() {
  return <>The log has not begun. <a href="#users">Create the first user</a>, or run <code>ALTER SYSTEM SET audit = on</code>.</>;
}
