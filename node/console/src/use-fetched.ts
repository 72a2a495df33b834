import { useEffect, useState } from "preact/hooks";
import { asProblem, type Problem } from "./api.ts";

/** Fetches something when a component appears, and again on `retry`. */
export function useFetched<T>(fetch: () => Promise<T>): { value?: T; problem?: Problem; retry(): void } {
  const [result, setResult] = useState<{ value?: T; problem?: Problem }>({});
  const retry = () => void fetch().then((value) => setResult({ value }), (error: unknown) => setResult({ problem: asProblem(error) }));
  useEffect(retry, []);
  return { ...result, retry };
}
