import { useEffect, useState } from "preact/hooks";
import { asProblem, type Problem } from "./api.ts";

/** Fetches something when a component appears, and again on `retry` or if `key` changes. */
export function useFetched<T>(fetch: () => Promise<T>, key?: string): { value?: T; problem?: Problem; retry(): void } {
  const [result, setResult] = useState<{ value?: T; problem?: Problem }>({});
  const retry = () => void fetch().then((value) => setResult({ value }), (error: unknown) => setResult({ problem: asProblem(error) }));
  useEffect(retry, [key]);
  return { ...result, retry };
}
