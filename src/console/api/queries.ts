// Cached, periodically refreshed API responses for components.

import { QueryCache, QueryClient, useQuery } from "@tanstack/preact-query";
import { useRef, useState } from "preact/hooks";
import { httpTopicPageMax } from "../../limits/limits.ts";
import { historyMs, sampleIntervalMs } from "../../contracts/operations/recent_activity.ts";
import {
  ApiError,
  hasStatus,
  type Input,
  type ItemOf,
  type Known,
  type Output,
  request,
  requestAll,
} from "./request.ts";

export interface Query<T> {
  /** The last successful result, which is kept while refreshes fail. */
  readonly data: T | undefined;
  readonly error: Error | null;
}

export function isLoading({ data, error }: Query<unknown>): boolean {
  return data === undefined && error === null;
}

export const queryClient: QueryClient = new QueryClient({
  defaultOptions: {
    // The node may be reachable while the browser considers itself offline.
    queries: { retry: false, networkMode: "always", staleTime: 500, gcTime: 120_000 },
    mutations: { networkMode: "always" },
  },
  queryCache: new QueryCache({
    onError(error, { queryKey }) {
      if (hasStatus(error, 401) && queryKey[0] !== "GET /v1/whoami")
        void queryClient.invalidateQueries({ queryKey: ["GET /v1/whoami"] });
    },
  }),
});

/** `load` receives the previous result. An interval of 0 loads only once. */
export function usePolled<T>(
  queryKey: readonly unknown[],
  load: (signal: AbortSignal, previous: T | undefined) => Promise<T>,
  intervalMs = 3000,
  isEnabled = true,
): Query<T> {
  const query = useQuery({
    queryKey,
    enabled: isEnabled,
    queryFn: ({ signal }) => load(signal, queryClient.getQueryData<T>(queryKey)),
    // Repeating a denied request would only fill the audit log.
    refetchInterval: ({ state: { error } }) =>
      error instanceof ApiError && error.status >= 400 && error.status < 429 ? false : intervalMs,
    refetchOnWindowFocus: ({ state }) => intervalMs > 0 && state.error === null,
  });
  // Without data, each retry clears the error, which would make the message flicker.
  const lastError = useRef(query.error);
  if (!query.isPending || query.errorUpdateCount === 0) lastError.current = query.error;
  const isGone = [401, 403, 404].some((status) => hasStatus(query.error, status));
  return { data: isGone ? undefined : query.data, error: lastError.current };
}

/** A search waits this many times its own duration before it repeats. */
const searchRestFactor = 10;

/** For a request that can read a whole backlog. The slower it is, the less often it refreshes. */
export function useSearch<T>(
  queryKey: readonly unknown[],
  load: (signal: AbortSignal) => Promise<T>,
): Query<T> & { refresh(): void } {
  const [intervalMs, setIntervalMs] = useState(3000);
  const timed = async (signal: AbortSignal) => {
    const startedAt = performance.now();
    const result = await load(signal);
    setIntervalMs(Math.max(3000, searchRestFactor * (performance.now() - startedAt)));
    return result;
  };
  const refresh = () => void queryClient.invalidateQueries({ queryKey });
  return { ...usePolled(queryKey, timed, intervalMs), refresh };
}

export function useApi<R extends string>(
  route: Known<R>,
  input: Input<R> = {},
  intervalMs?: number,
): Query<Output<R>> {
  return usePolled([route, input], (signal) => request(route, input, signal), intervalMs);
}

export function useList<R extends string>(
  route: Known<R>,
  input: Input<R> = {},
  intervalMs = 10_000,
): Query<ItemOf<R>[]> {
  return usePolled([route, input, "all"], (signal) => requestAll(route, input, signal), intervalMs);
}

/** All topics, including internal ones. */
export function useTopics(): Query<ItemOf<"GET /v1/topics">[]> {
  return useList("GET /v1/topics", { query: { internal: true, limit: httpTopicPageMax } }, 30_000);
}

export interface Sample<T> {
  readonly timeMs: number;
  readonly value: T;
}

/**
 * Samples a value every second, and keeps `historyMs` of samples. `load` returns the new ones, and
 * should include the server's history if `isFirst`.
 */
export function useHistory<T>(
  key: readonly unknown[],
  load: (signal: AbortSignal, isFirst: boolean) => Promise<{ ageMs: number; value: T }[]>,
): Query<Sample<T>[]> {
  const append = async (signal: AbortSignal, samples: Sample<T>[] = []) => {
    // The page may have been hidden or closed for a while.
    const isFirst = Date.now() - (samples.at(-1)?.timeMs ?? 0) > sampleIntervalMs;
    const added = await load(signal, isFirst);
    const now = Date.now();
    const kept = isFirst ? [] : samples.filter(({ timeMs }) => timeMs > now - historyMs);
    return [...kept, ...added.map(({ ageMs, value }) => ({ timeMs: now - ageMs, value }))];
  };
  return usePolled(["history", ...key], append, 1000);
}
