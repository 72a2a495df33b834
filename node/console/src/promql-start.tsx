// Shown in a PromQL tab until a query has run: some metrics to begin with, or how to send the first.

import type { VNode } from "preact";
import { useEffect } from "preact/hooks";
import { findTable, refreshCatalog } from "./catalog.ts";
import { Icon } from "./icon.tsx";
import { ProblemBox } from "./problem.tsx";
import { fetchLabels } from "./promql-api.ts";
import { formatMetricName, METRIC_NAME } from "./promql-text.ts";
import { MODIFIER_KEY } from "./shortcuts.tsx";
import { basePath } from "./storage.ts";
import { queryRange, runInNewTab } from "./tabs.ts";
import { useFetched } from "./use-fetched.ts";

const MAX_SUGGESTIONS = 24;

export const hasMetricsTable = (): boolean => findTable("metric_samples") !== undefined;

/** A counter only grows, so its rate says more. */
function suggestQuery(name: string): string {
  return /_(total|count|sum|bucket)$/.test(name) ? `rate(${formatMetricName(name)}[$__rate_interval])` : formatMetricName(name);
}

export function PromStart(): VNode {
  const range = queryRange.value;
  const { value: names, problem, retry } = useFetched(() => fetchLabels(METRIC_NAME, [], range), JSON.stringify(range));
  const lookAgain = <button type="button" onClick={retry}><Icon name="refresh" /> Look again</button>;
  return (
    <section class="results start" aria-label="Begin">
      {problem && <ProblemBox problem={problem} />}
      {names?.length === 0 && (hasMetricsTable() ? <p>No metric has samples in this time range. Choose another one above.</p> : <NoMetrics />)}
      {(problem ?? names?.length === 0) && lookAgain}
      {names && names.length > 0 && (
        <>
          <p>Write a query and run it<span class="wide"> with <kbd>{MODIFIER_KEY} Enter</kbd></span>, or begin with a metric:</p>
          <div class="metrics">
            {names.slice(0, MAX_SUGGESTIONS).map((name) => (
              <button key={name} type="button" onClick={() => runInNewTab(suggestQuery(name), "chart", "promql")}><code>{name}</code></button>
            ))}
          </div>
          {names.length > MAX_SUGGESTIONS && <p>There are more: type a part of a name.</p>}
        </>
      )}
    </section>
  );
}

export function NoMetrics(): VNode {
  // The first samples may have created their table since the page was opened.
  useEffect(() => void refreshCatalog(), []);
  const gateway = location.origin + basePath;
  return (
    <div class="first-use">
      <h2>There are no metrics that you may read yet</h2>
      <p>To send some, add this to Prometheus' configuration, with a token that may write:</p>
      <pre>{`remote_write:\n  - url: ${gateway}api/v1/write\n    authorization: {credentials: TOKEN}`}</pre>
      <p>OpenTelemetry sends to <code>{gateway}v1/metrics</code>. If metrics arrive already, ask an admin for <code>SELECT</code> on <code>metric_samples</code>.</p>
    </div>
  );
}
