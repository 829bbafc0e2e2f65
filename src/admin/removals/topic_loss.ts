// Counts what a trim or the deletion of a topic would remove, and what would stay.

import { countUsed } from "../../contracts/operations/offset_gaps.ts";
import {
  type DelayedCounts,
  describeTopicDeletion,
  describeTrim,
  type QueueLoss,
} from "../../text/removals.ts";
import { describeKeyTrim } from "../keyed_topics.ts";
import { listQueues } from "../queue_listing.ts";
import { describeShareProgress } from "../share_groups.ts";
import {
  countDelayed,
  listHolders,
  type LogRange,
  noDelays,
  type RemovalHost,
  unlessUnknown,
} from "./removal_host.ts";

interface RecordCounts extends DelayedCounts {
  /** Offsets, which include transaction markers and compacted records. Null if a partition is unavailable. */
  readonly records: number | null;
}

export interface TopicLoss {
  readonly topic: string;
  readonly lost: RecordCounts;
  /** After a trim, the records are those of the trimmed partitions. */
  readonly kept: RecordCounts;
  readonly queues: QueueLoss[];
  /** Sentences for the user who must confirm. */
  readonly summary: string[];
}

export interface Trim {
  /** Default: all. */
  readonly partitions?: readonly number[] | undefined;
  /** The first offset that stays, or -1 for the end. */
  readonly before: number;
}

function sum(counts: readonly number[]): number {
  return counts.reduce((total, each) => total + each, 0);
}

async function countQueueLosses(
  host: RemovalHost,
  topic: string,
  logs: readonly LogRange[],
  before: number,
): Promise<QueueLoss[]> {
  const [listing, holders] = await Promise.all([
    unlessUnknown(host, listQueues(host, topic, { includeAges: false })),
    listHolders(host, topic),
  ]);
  const queues = listing?.queues.filter((each) => each.topic === topic) ?? [];
  const isUpperBound = logs.some(({ end }) => before < end);
  const countLoss = async (group: string): Promise<QueueLoss> => {
    const progress = await unlessUnknown(
      host,
      host.atCoordinator(group, async (node) => (await describeShareProgress(node, group)) ?? []),
    );
    // A queue that has not read a partition has all of its jobs before it.
    const counts = logs.map(({ partition, start, end, gaps }) => {
      const { startOffset = -1, lag = -1 } =
        progress?.find((each) => each.topic === topic && each.partition === partition) ?? {};
      const removed = countUsed(gaps, Math.max(startOffset, start), Math.min(before, end));
      return lag < 0 ? removed : Math.min(lag, removed);
    });
    const keptDead = queues.find((each) => each.group === group)?.dead ?? null;
    return { group, lostJobs: progress && sum(counts), isUpperBound, keptDead };
  };
  return Promise.all(
    [...new Set([...queues.map(({ group }) => group), ...holders])].map(countLoss),
  );
}

/** Previews the trim, or with null the topic's deletion. Fails for an unknown topic. */
export async function previewTopicLoss(
  host: RemovalHost,
  topic: string,
  trim: Trim | null,
): Promise<TopicLoss> {
  const partitions = trim?.partitions ?? [...new Array(await host.partitionCount(topic)).keys()];
  const before = trim === null || trim.before < 0 ? Infinity : trim.before;
  const [logs, delays, keyLoss] = await Promise.all([
    host.logsOf(topic, partitions),
    countDelayed(host, topic),
    trim && host.atController((node) => describeKeyTrim(node, topic)),
  ]);
  const countBelow = (to: number): number =>
    sum(logs.map(({ start, end, gaps }) => countUsed(gaps, start, Math.min(to, end))));
  const records = countBelow(before);
  const keptRecords = countBelow(Infinity) - records;
  const isComplete = logs.length === partitions.length;
  const queues = await countQueueLosses(host, topic, logs, before);
  const loss = { records, keptRecords, isComplete, delays, queues };
  return {
    topic,
    lost: { records: isComplete ? records : null, ...(trim ? noDelays : delays) },
    kept: { records: isComplete || !trim ? keptRecords : null, ...(trim ? delays : noDelays) },
    queues,
    summary: trim
      ? [...describeTrim(loss), ...(keyLoss === null ? [] : [keyLoss])]
      : describeTopicDeletion(loss),
  };
}
