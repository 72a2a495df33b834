// Shows the cluster: which store holds and leads which partition, what is moving, and how full the volumes are.

import { useEffect, useMemo } from "preact/hooks";
import type uPlot from "uplot";
import { ActivitySummary } from "./activity.tsx";
import type { Cluster, Partition, Store, StoreStats } from "./api.ts";
import { clusterProblem, clusterState, clusterStateTime, type GatewayRates, pollCluster, rateHistory, storeStats } from "./cluster-state.ts";
import { axis, palette, Plot } from "./plot.tsx";
import { ProblemBox } from "./problem.tsx";
import { themeVersion } from "./theme.ts";
import { formatBytes, formatCount } from "./values.ts";

export function ClusterPage() {
  useEffect(pollCluster, []);
  const cluster = clusterState.value;
  return (
    <main class="cluster">
      {clusterProblem.value && <ProblemBox problem={clusterProblem.value} />}
      {cluster && (
        <>
          {clusterProblem.value ? <h1 class="bad">This is how it was at {clockTime(clusterStateTime.value)}.</h1> : <Health cluster={cluster} />}
          <ActivitySummary />
          <Archive cluster={cluster} />
          <LeaderlessPartitions cluster={cluster} />
          <PartitionMoves cluster={cluster} />
          <section aria-label="Workers" class="stores">
            {[...cluster.stores].sort(byAddress).map((store) => (
              <StoreCard key={store.id} store={store} partitions={cluster.partitions} stats={storeStats.value.get(store.id)} />
            ))}
          </section>
          <Legend />
        </>
      )}
      <GatewayGraphs />
    </main>
  );
}

const byAddress = (one: Store, other: Store) => one.address.localeCompare(other.address, "en", { numeric: true });

function Health({ cluster }: { cluster: Cluster }) {
  const unreachable = cluster.stores.filter((store) => !store.connected).length;
  const leaderless = cluster.partitions.filter((partition) => !partition.leader).length;
  const isHealthy = unreachable === 0 && leaderless === 0 && cluster.meta.leader !== null;
  const stores = unreachable === 0 ? `All ${cluster.stores.length} workers are reachable` : `${unreachable} of ${cluster.stores.length} workers are unreachable`;
  const partitions = leaderless === 0 ? "every partition has a leader" : `${leaderless} of ${cluster.partitions.length} partitions have no leader`;
  return (
    <h1 class={isHealthy ? "good" : "bad"}>
      {stores}, and {partitions}.
    </h1>
  );
}

function Archive({ cluster: { archive } }: { cluster: Cluster }) {
  if (!archive) return null;
  const isBad = archive.state === "failing" || archive.state === "behind";
  const reach = archive.restorable_to ? `can be restored up to ${new Date(archive.restorable_to).toLocaleString()}` : "has no restore point yet";
  return (
    <p>
      <span class={isBad ? "badge bad" : "badge"}>{archive.state}</span> The archive at <code>{archive.location}</code> {reach}
      {archive.error ? `: ${archive.error}` : "."}
    </p>
  );
}

/** The store's name for users. Stores of one cluster often differ only in their ports or first labels. */
function storeAddress(cluster: Cluster, id: string | null): string {
  return cluster.stores.find((store) => store.id === id)?.address ?? "another worker";
}

/** Lists the partitions that accept no writes, and says how to recover them. */
function LeaderlessPartitions({ cluster }: { cluster: Cluster }) {
  const groups = [cluster.meta, ...cluster.partitions].filter((group) => !group.leader);
  // A cluster that is not bootstrapped yet has no leaders.
  if (groups.length === 0 || !cluster.cluster) return null;
  const holds = (store: Store) => groups.some((group) => group.replicas.some((replica) => replica.store === store.id));
  const unreachable = cluster.stores.filter((store) => !store.connected && holds(store)).sort(byAddress);
  return (
    <section class="moves" aria-label="Without a leader">
      <h2>Without a leader: {groups.map(({ id }) => (id === 0 ? "the catalog" : `partition ${id}`)).join(", ")}</h2>
      {unreachable.length === 0 ? (
        <p>Nothing can be written there. All of their workers are reachable, so a leader should be elected within seconds: if not, the workers' logs say why.</p>
      ) : (
        <>
          <p>Nothing can be written there until a majority of the replicas is reachable. Restart these workers on their own volumes:</p>
          <ul>{unreachable.map((store) => <li key={store.id}><code>{store.address}</code></li>)}</ul>
          <p class="dim">Only if most of the volumes are lost for good, <code>raftduck recover</code> continues with those that are left.</p>
        </>
      )}
    </section>
  );
}

function PartitionMoves({ cluster }: { cluster: Cluster }) {
  const moving = cluster.partitions.filter((partition) => partition.change);
  if (moving.length === 0) return null;
  return (
    <section class="moves" aria-label="Moves in progress">
      <h2>{moving.length} {moving.length === 1 ? "partition moves" : "partitions move"}</h2>
      <ul>
        {moving.slice(0, 8).map(({ id, change }) => (
          <li key={id}>
            <b>Partition {id}</b> {change!.cancelled ? "goes back: " : ""}
            {change!.remove && <>from <code>{storeAddress(cluster, change!.remove)}</code> </>}
            {change!.add && <>to <code>{storeAddress(cluster, change!.add)}</code></>}
          </li>
        ))}
      </ul>
      {moving.length > 8 && <p class="dim">and {moving.length - 8} more</p>}
    </section>
  );
}

/** Emphasises a host's first label, which tells it from the others. An IP address is shown as it is. */
function Address({ address }: { address: string }) {
  const [, first, rest] = /^([^.:]*[a-z][^.:]*)(\..*)$/i.exec(address) ?? [];
  return first ? <>{first}<small>{rest!.slice(1)}</small></> : <>{address}</>;
}

function StoreCard({ store, partitions, stats }: { store: Store; partitions: Partition[]; stats?: StoreStats }) {
  const held = partitions.filter((partition) => partition.replicas.some((replica) => replica.store === store.id)).length;
  const behind = Math.max(0, ...Object.values(stats?.lag ?? {}));
  return (
    <article class={store.connected ? "" : "away"}>
      <header>
        <h2><Address address={store.address} /></h2>
        {!store.connected && <span class="badge bad">unreachable</span>}
        {store.connected && !stats && <span class="badge">slow: no statistics within a second</span>}
        {store.draining && <span class="badge">draining</span>}
        {behind > 0 && <span class="badge">{formatCount(behind)} behind</span>}
      </header>
      <ul class={`cells ${partitions.length > 99 ? "many" : ""}`} style={{ "--partitions": String(partitions.length) }} aria-label={`Partitions of ${store.address}`}>
        {partitions.map((partition) => <PartitionCell key={partition.id} partition={partition} store={store} lag={stats?.lag[partition.id]} />)}
      </ul>
      <p class="dim">
        Leads {store.leads} of {held} replicas
        {stats && stats.queries > 0 && `, runs ${formatCount(stats.queries)} ${stats.queries === 1 ? "query" : "queries"}`}
      </p>
      {stats && <DiskUsage {...stats} />}
    </article>
  );
}

function PartitionCell({ partition, store, lag }: { partition: Partition; store: Store; lag?: number }) {
  const replica = partition.replicas.find((replica) => replica.store === store.id);
  const isLeaving = partition.change?.remove === store.id;
  const role = !replica ? "none" : isLeaving ? "leaving" : replica.role;
  const description = { none: "no replica", leaving: "replica being removed", learner: "replica being added", unknown: "replica, state unknown" }[role as string] ?? role;
  const label = `Partition ${partition.id}: ${description}${lag ? `, ${formatCount(lag)} entries behind` : ""}`;
  return (
    <li class={`cell ${role} ${lag ? "lagging" : ""}`} title={label}>
      <span class="sr">{label}</span>
      <span aria-hidden="true">{partition.id}</span>
    </li>
  );
}

function Legend() {
  return (
    <ul class="legend" aria-label="What the colours mean">
      <li><span class="cell leader" /> leader</li>
      <li><span class="cell follower" /> follower</li>
      <li><span class="cell learner" /> being added</li>
      <li><span class="cell leaving" /> being removed</li>
      <li><span class="cell follower lagging" /> lagging</li>
      <li><span class="cell unknown" /> unknown</li>
    </ul>
  );
}

function DiskUsage({ rows_bytes, log_bytes, free_bytes, volume_bytes }: StoreStats) {
  const percent = (bytes: number) => `${(bytes / volume_bytes) * 100}%`;
  const others = Math.max(0, volume_bytes - free_bytes - rows_bytes - log_bytes);
  return (
    <div class="disk">
      {volume_bytes > 0 && (
        <div class="bar" role="img" aria-label={`${formatBytes(free_bytes)} of ${formatBytes(volume_bytes)} are free`}>
          <span class="rows" style={{ width: percent(rows_bytes) }} />
          <span class="log" style={{ width: percent(log_bytes) }} />
          <span class="others" style={{ width: percent(others) }} />
        </div>
      )}
      <p class="dim">
        <span>{formatBytes(rows_bytes)} rows, {formatBytes(log_bytes)} log</span>
        {volume_bytes > 0 && <span title={`of ${formatBytes(volume_bytes)}`}>{formatBytes(free_bytes)} free</span>}
      </p>
    </div>
  );
}

/** Local time. */
const clockTime = (millis: number) => new Date(millis).toTimeString().slice(0, 8);
const formatTicks: uPlot.Axis.Values = (_, splits) => splits.map((at) => clockTime(at * 1000).replace(/:00$/, ""));

const GRAPHS: { title: string; unit: string; lines: [string, (rates: GatewayRates) => number | null][] }[] = [
  { title: "Statements", unit: "per second", lines: [["statements", (rates) => rates.statements], ["errors", (rates) => rates.errors]] },
  { title: "Rows written", unit: "per second", lines: [["rows", (rates) => rates.rows]] },
  { title: "Time to the first row", unit: "ms", lines: [["median", (rates) => rates.median], ["p99", (rates) => rates.p99]] },
];

function GatewayGraphs() {
  return (
    <section class="rates" aria-label="This gateway's last minutes">
      {GRAPHS.map((graph) => <Graph key={graph.title} {...graph} />)}
    </section>
  );
}

function Graph({ title, unit, lines }: (typeof GRAPHS)[number]) {
  const options = useMemo((): Omit<uPlot.Options, "width" | "height"> => {
    const strokes = palette();
    const now = () => Date.now() / 1000;
    return {
      legend: { show: false },
      cursor: { show: false },
      scales: { x: { range: (_, min) => [Math.max(Math.min(min ?? now(), now() - 60), now() - 600), now()] }, y: { range: (_, __, max) => [0, Math.max(max ?? 0, 1) * 1.15] } },
      axes: [axis({ values: formatTicks, space: 60, size: 26 }), axis({ size: 46, values: (_, splits) => splits.map((value) => (value >= 1000 ? `${value / 1000}k` : String(value))) })],
      series: [{}, ...lines.map(([label], index): uPlot.Series => ({ label, stroke: strokes[index]!, width: 2, fill: index === 0 ? `${strokes[0]}1f` : undefined, points: { show: false } }))],
    };
  }, [themeVersion.value]);
  const data = [rateHistory.value.map(({ at }) => at), ...lines.map(([, value]) => rateHistory.value.map(value))] as uPlot.AlignedData;
  // A rate from before the page was left, or before the gateway stopped answering, is not current.
  const last = clusterProblem.value ? undefined : rateHistory.value.findLast(({ at }) => at > Date.now() / 1000 - 10);
  const formatRate = (value: number | null | undefined) => (value == null ? "–" : formatCount(value < 10 ? +value.toFixed(1) : Math.round(value)));
  return (
    <figure>
      <figcaption>
        <h2>{title} <small>{unit}</small></h2>
        {lines.map(([label, value], index) => (
          <span key={label}>
            <i class={`ink ink-${index}`} aria-hidden="true" />
            {lines.length > 1 && `${label} `}<b>{formatRate(last && value(last))}</b>
          </span>
        ))}
      </figcaption>
      <Plot options={options} data={data} label={`${title} ${unit} over the last ten minutes`} />
    </figure>
  );
}
