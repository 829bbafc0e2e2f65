// What clearing or deleting a queue, a trim and the deletion of a topic remove, in words for every interface.

import { plural } from "./plural.ts";

/** A count is null if a leader is unavailable, or the caller may not see it. */
type Count = number | null;

export interface DelayedCounts {
  /** Without schedules. */
  readonly delayed: Count;
  readonly schedules: Count;
}

export interface RemovalCounts extends DelayedCounts {
  /** Includes the jobs that wait for a retry. */
  readonly waiting: Count;
  /** Includes the jobs that a worker has prefetched. */
  readonly running: Count;
  readonly dead: Count;
}

const list = new Intl.ListFormat("en-US");

function counted(count: Count, noun: string): string[] {
  if (count === null) return [`an unknown number of ${noun}s`];
  return count === 0 ? [] : [plural(count, noun)];
}

function delayedOf({ delayed, schedules }: DelayedCounts, noun: string): string[] {
  return [...counted(delayed, `delayed ${noun}`), ...counted(schedules, "schedule")];
}

function jobsOf(counts: RemovalCounts): string[] {
  return [
    ...counted(counts.waiting, "waiting job"),
    ...counted(counts.running, "running job"),
    ...delayedOf(counts, "job"),
    ...counted(counts.dead, "dead job"),
  ];
}

function keeps(parts: readonly string[]): string[] {
  return parts.length === 0 ? [] : [`this keeps ${list.format(parts)}`];
}

export function describeClearing(lost: RemovalCounts, kept: RemovalCounts): string[] {
  return [`this removes ${list.format(jobsOf(lost)) || "no job"}`, ...keeps(jobsOf(kept))];
}

interface QueueDeletion {
  readonly topic: string;
  readonly group: string;
  readonly lost: RemovalCounts;
  readonly kept: RemovalCounts;
  readonly deletedTopics: readonly string[];
  readonly keptTopics: readonly string[];
  readonly keepsGroup: boolean;
  readonly hasWorkers: boolean;
}

export function describeQueueDeletion(deletion: QueueDeletion): string[] {
  const { topic, group, lost, kept, deletedTopics, keptTopics, keepsGroup } = deletion;
  const named = (topics: readonly string[]) => topics.map((name) => `topic ${name}`);
  const own = keepsGroup ? `the progress of group ${group} in ${topic}` : `group ${group}`;
  const stays = [...named(keptTopics), ...jobsOf(kept)];
  if (keepsGroup) stays.unshift(`group ${group} for its other topics`);
  const sentences = [
    `this deletes ${list.format([own, ...named(deletedTopics)])}`,
    `this loses ${list.format(jobsOf(lost)) || "no job"}`,
    ...keeps(stays),
  ];
  if (keptTopics.includes(topic)) {
    if (kept.schedules !== 0) sentences.push(`the schedules of ${topic} keep firing`);
    sentences.push(`a new queue on ${topic} would run every record that the topic still has`);
  }
  if (deletion.hasWorkers)
    sentences.push("the queue cannot be deleted until its workers have stopped");
  return sentences;
}

export interface QueueLoss {
  readonly group: string;
  /** Its unfinished jobs among the deleted records. */
  readonly lostJobs: Count;
  readonly isUpperBound: boolean;
  /** Its dead letters, which are in another topic. */
  readonly keptDead: Count;
}

interface RecordLoss {
  /** Of the available partitions. */
  readonly records: number;
  readonly keptRecords: number;
  readonly isComplete: boolean;
  readonly delays: DelayedCounts;
  readonly queues: readonly QueueLoss[];
}

function recordsOf({ records, isComplete, queues }: RecordLoss): string {
  const jobs = queues.flatMap(({ group, lostJobs, isUpperBound }) =>
    counted(lostJobs, "unfinished job").map(
      (text) => `${isUpperBound && lostJobs !== null ? "up to " : ""}${text} of queue ${group}`,
    ),
  );
  return [`${isComplete ? "" : "at least "}${plural(records, "record")}`, ...jobs].join(", with ");
}

export function describeTrim(loss: RecordLoss): string[] {
  const stays = [...counted(loss.keptRecords, "record"), ...delayedOf(loss.delays, "record")];
  return [`this deletes ${recordsOf(loss)}`, ...keeps(stays)];
}

export function describeTopicDeletion(loss: RecordLoss): string[] {
  const delays = list.format(delayedOf(loss.delays, "record"));
  return [
    `this deletes ${recordsOf(loss)}, and all offsets of its groups`,
    ...(delays === "" ? [] : [`this also deletes ${delays}`]),
    ...loss.queues.map(({ group, keptDead }) => {
      const parts = list.format(["its group", "its settings", ...counted(keptDead, "dead job")]);
      return `queue ${group} keeps ${parts}, unless you delete the queue too`;
    }),
  ];
}
