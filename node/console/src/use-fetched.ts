import { useEffect, useRef, useState } from "preact/hooks";
import { asProblem, type Problem } from "./api.ts";

export interface Fetched<T> {
  value?: T;
  problem?: Problem;
}

/**
 * Fetches something when a component appears, and again on `retry` or if `key` changes. With `pollMillis`, also that
 * long after each response, while the page is visible.
 */
export function useFetched<T>(fetch: () => Promise<T>, key?: string, pollMillis?: number): Fetched<T> & { retry(): void } {
  const [result, setResult] = useState<Fetched<T>>({});
  const latest = useRef<Promise<unknown>>(undefined);
  const retry = () => {
    const outcome = fetch().then((value) => ({ value }), (error: unknown) => ({ problem: asProblem(error) }));
    latest.current = outcome;
    // A slow response must not replace that to a later request.
    void outcome.then((next) => latest.current === outcome && setResult(next));
  };
  useEffect(retry, [key]);
  useEffect(() => {
    if (pollMillis === undefined || !("value" in result || "problem" in result)) return;
    const timer = setInterval(() => {
      if (document.hidden) return;
      clearInterval(timer);
      retry();
    }, pollMillis);
    return () => clearInterval(timer);
  }, [result]);
  return { ...result, retry };
}

export const usePolled = <T>(fetch: () => Promise<T>, millis: number) => useFetched(fetch, undefined, millis);
