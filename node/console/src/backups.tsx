// Lists the backups at a location, and creates and verifies them.

import { useState } from "preact/hooks";
import { getJson, request } from "./api.ts";
import { POLL_MILLIS } from "./cluster-state.ts";
import { Listing, toSeconds, useChange, withFields } from "./listing.tsx";
import { useFetched, usePolled } from "./use-fetched.ts";
import { formatBytes, formatCount } from "./values.ts";

interface Backup {
  id: string;
  is_continuous: boolean;
  first: string;
  last: string;
  rows: number;
  bytes: number;
}

interface Operation {
  request: { kind: string };
  state: string;
  started_at: string;
  backup: string;
  rows: number;
  error?: { detail: string };
}

export function BackupsPage() {
  const [place, setPlace] = useState("");
  const operations = usePolled(async () => (await getJson<{ operations: Operation[] }>("v1/operations")).operations.reverse(), POLL_MILLIS);
  const list = async () => (await getJson<{ backups: Backup[] }>(`v1/backups${place && `?location=${encodeURIComponent(place)}`}`)).backups.reverse();
  const backups = useFetched(list, `${place} ${operations.value?.map((it) => it.started_at + it.state).join()}`);
  const [refusal, change] = useChange(() => operations.retry());
  // Without a location, the gateway lists its archive, and refuses the request if it has none.
  const needsLocation = backups.problem?.code === "bad_request" && backups.problem.message.startsWith("name a location");
  const start = (kind: "backup" | "verify", backup?: string) =>
    change(request(`v1/operations/console-${Date.now()}`, { method: "PUT", body: JSON.stringify({ kind, backup, location: place || undefined }) }));
  return (
    <main class="cluster">
      <h1 class="sr">Backups</h1>
      {refusal}
      <Listing
        title="Backups"
        fetched={needsLocation ? { value: [] } : backups}
        empty={needsLocation ? <FirstBackup /> : "This location has no backup yet. Choose “Back up now” to write the first."}
        columns={{
          "Backup": (it) => it.id,
          "Restores to (UTC)": (it) => (it.is_continuous ? `${toSeconds(it.first)} to ${toSeconds(it.last)}` : toSeconds(it.last)),
          "Rows": (it) => formatCount(it.rows),
          "Size": (it) => formatBytes(it.bytes),
          "Action": (it) => <button type="button" onClick={() => start("verify", it.id)}>Verify</button>,
        }}
      >
        <form onSubmit={withFields((field) => setPlace(field("location").trim()))}>
          <input name="location" aria-label="Location" placeholder="Location" />
          <button>Show</button>
          <button type="button" class="primary" disabled={!backups.value} onClick={() => start("backup")}>Back up now</button>
        </form>
      </Listing>
      <Listing
        title="Operations"
        fetched={operations}
        empty="None yet. Backups, verifications and restores are listed here, with their progress."
        columns={{
          "Started (UTC)": (it) => toSeconds(it.started_at),
          "Operation": (it) => `${it.request.kind} ${it.backup}`,
          "Rows": (it) => formatCount(it.rows),
          "State": (it) => it.error?.detail ?? it.state,
        }}
      />
    </main>
  );
}

function FirstBackup() {
  return (
    <>
      Enter a location to list its backups or write the first. That is a name which the gateways were given, as
      in <code>--location backups=s3://bucket/folder</code>, or with <code>raftduck dev</code> any directory, such
      as <code>./backups</code>. With <code>--archive backups</code>, the cluster is backed up continuously.
    </>
  );
}
