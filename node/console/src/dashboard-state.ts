// The state of an open dashboard: what is stored, and when its panels load.

import { useEffect, useRef, useState } from "preact/hooks";
import { asProblem, type Problem } from "./api.ts";
import type { Dashboard } from "./dashboard-format.ts";
import { Conflict, deleteDashboard, saveDashboard, type StoredDashboard } from "./dashboards-api.ts";
import type { Round } from "./panel-result.tsx";
import { isSameRange, parseDuration, type TimeRange, toPeriod } from "./time-range.ts";

/** Shows each change at once, and saves one after the other. If one fails, it is undone with those that build on it. */
export function useEdits(first: StoredDashboard) {
  const [dashboard, setDashboard] = useState(first.dashboard);
  const [problem, setProblem] = useState<Problem>();
  const [unsaved, setUnsaved] = useState(0);
  const state = useRef({ stored: first, last: Promise.resolve(true) }).current;

  useEffect(() => {
    if (unsaved === 0) return;
    const warn = (event: Event) => event.preventDefault();
    addEventListener("beforeunload", warn);
    return () => removeEventListener("beforeunload", warn);
  }, [unsaved]);

  const enqueue = (write: () => Promise<unknown>) => {
    const attempt = async () => {
      try {
        await write();
        return true;
      } catch (error) {
        if (error instanceof Conflict && error.now) state.stored = error.now;
        state.last = Promise.resolve(true);
        setDashboard(state.stored.dashboard);
        setProblem(asProblem(error));
        return false;
      }
    };
    setProblem(undefined);
    setUnsaved((count) => count + 1);
    return (state.last = state.last.then((isSaved) => isSaved && attempt()).finally(() => setUnsaved((count) => count - 1)));
  };
  const save = (changed: Dashboard) => {
    setDashboard(changed);
    return enqueue(async () => (state.stored = await saveDashboard(state.stored, changed)));
  };
  const remove = () => enqueue(() => deleteDashboard(state.stored));
  return { dashboard, problem, isSaving: unsaved > 0, save, remove, dismiss: () => setProblem(undefined) };
}

/** Begins a round when the range changes, when `refresh` has passed in a visible tab, and on request. */
export function useRounds(range: TimeRange, refresh: string): [Round, () => void] {
  const [round, setRound] = useState<Round & { range: TimeRange }>({ range, period: toPeriod(range) });
  const begin = (isAutomatic = false) => setRound({ range, period: toPeriod(range), isAutomatic });
  useEffect(() => {
    if (!isSameRange(round.range, range)) return begin();
    if (refresh === "off") return;
    let isDue = false;
    const beginIfDue = () => isDue && !document.hidden && begin(true);
    const timer = setTimeout(() => {
      isDue = true;
      beginIfDue();
    }, parseDuration(refresh) * 1000);
    document.addEventListener("visibilitychange", beginIfDue);
    return () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", beginIfDue);
    };
  }, [round, range.from, range.to, refresh]);
  return [round, () => begin()];
}
