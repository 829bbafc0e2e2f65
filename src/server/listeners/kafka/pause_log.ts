// Logs why Kafka connections have been paused for seconds. Their clients see only slow responses.

import type { Fields } from "../../observability/log.ts";

const remedies = {
  "request memory":
    'earlier requests wait for slow replicas or disks; check "pyralog health --memory", add capacity, or raise server.memory_limit',
  "response memory": "this owner's clients do not read their responses; check its consumers",
  disk: "the replicas' disks write less than the producers send; add capacity, or set quotas",
} as const;

export type PauseCause = keyof typeof remedies;

export interface Pause {
  readonly owner: string;
  readonly cause: PauseCause;
  readonly pausedMs: number;
}

const pausedMsMin = 2000;
const intervalMs = 10_000;

export class PauseLog {
  #nextAt = 0;

  /** Returns the fields of a line about the longest pause, or null if none is due. */
  take(now: number, connections: Iterable<{ pauseAt(now: number): Pause | null }>): Fields | null {
    if (now < this.#nextAt) return null;
    let longest: Pause | null = null;
    let count = 0;
    for (const connection of connections) {
      const pause = connection.pauseAt(now);
      if (pause === null || pause.pausedMs < pausedMsMin) continue;
      count += 1;
      if (longest === null || pause.pausedMs > longest.pausedMs) longest = pause;
    }
    if (longest === null) return null;
    this.#nextAt = now + intervalMs;
    return { count, ...longest, remedy: remedies[longest.cause] };
  }
}
