// What the operations that remove jobs and records need of an interface, and the counts that they share.

import { delayTopicOf } from "../../contracts/log/delays.ts";
import type { OffsetGaps } from "../../contracts/operations/offset_gaps.ts";
import { holdsConfig, parseHolds } from "../../contracts/operations/queue_holds.ts";
import type { DelayedCounts } from "../../text/removals.ts";
import { describeConfigsOfTopics } from "../configs.ts";
import { describeDelays } from "../delays.ts";
import type { Cluster, Endpoint } from "../endpoint.ts";
import type { DeadJobHost } from "../job_protocol/dead_jobs.ts";

export interface LogRange {
  readonly partition: number;
  readonly start: number;
  readonly end: number;
  readonly gaps: OffsetGaps;
}

export interface RemovalHost extends DeadJobHost, Cluster {
  atController<T>(use: (node: Endpoint) => Promise<T>): Promise<T>;
  /** Leaves out the partitions that are unavailable. */
  logsOf(topic: string, partitions: readonly number[]): Promise<readonly LogRange[]>;
  deleteTopic(name: string): Promise<void>;
  deleteGroup(group: string): Promise<void>;
  /** Whether the cluster has rejected a request, or could not be reached. */
  isRequestError(error: unknown): boolean;
}

export const noDelays: DelayedCounts = { delayed: 0, schedules: 0 };

const countRetryMs = 2000;

/** The right to delete does not include the rights to count, and neither needs the other's leaders. */
export async function unlessUnknown<T>(host: RemovalHost, count: Promise<T>): Promise<T | null> {
  try {
    return await count;
  } catch (error) {
    if (host.isRequestError(error)) return null;
    throw error;
  }
}

export async function countDelayed(host: RemovalHost, topic: string): Promise<DelayedCounts> {
  const count = async (): Promise<DelayedCounts> => {
    if (!(await host.hasDelays(topic))) return noDelays;
    const id = { topic: delayTopicOf(topic), partition: 0 };
    const found = await host.atLeader(id, (node) => describeDelays(node, topic), countRetryMs);
    return { delayed: found.count - found.scheduleCount, schedules: found.scheduleCount };
  };
  return (await unlessUnknown(host, count())) ?? { delayed: null, schedules: null };
}

/** The groups that hold the topic, or none if the caller may not describe its configs. */
export async function listHolders(host: RemovalHost, topic: string): Promise<string[]> {
  const configs = await host.atController((node) =>
    describeConfigsOfTopics(node, [topic], [holdsConfig], () => {}),
  );
  return [...parseHolds(configs.get(topic)?.[0]?.value ?? "").keys()];
}
