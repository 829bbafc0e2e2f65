// Share groups (KIP-932): their members, the states of their records, and their start offsets.

import type {
  DescribeShareProgressRequest,
  DescribeShareProgressResponse,
} from "../../proto/kafka/1030_describe_share_progress.ts";
import { ErrorCode } from "../base/error_code.ts";
import { none, offset as offsetOf, partitionIndex } from "../base/ids.ts";
import type { JobEffect } from "../text/job_effect.ts";
import { plural } from "../text/plural.ts";
import { checkResult, type Endpoint, keyOf, type PartitionId } from "./endpoint.ts";

export type { JobEffect };
export type ShareProgress = DescribeShareProgressResponse["partitions"];

/** Counts of records in a share group. */
export interface QueueCounts {
  /** Unfinished records that no consumer holds. Null if a leader did not respond. */
  readonly waiting: number | null;
  readonly inFlight: number;
  /** Waiting or in-flight records with a failed delivery. */
  readonly retried: number;
  /** Records that were rejected or ran out of deliveries, since the last reset. */
  readonly dead: number;
  /** Offsets that were deleted from the log while unfinished, since the last reset. */
  readonly deleted: number;
}

const plainRequest = { deadLetterTopic: "", resets: [], previewsDeletion: false };

/** Returns null if this is not a share group, or the cluster cannot tell, like Apache Kafka. */
export async function describeQueue(
  node: Endpoint,
  group: string,
  preview: Partial<Pick<DescribeShareProgressRequest, "resets" | "previewsDeletion">> = {},
) {
  if (node.newestVersion("DescribeShareProgress") < 0) return null;
  const request = { ...plainRequest, groupId: group, ...preview };
  const response = await node.call("DescribeShareProgress", request);
  if (response.errorCode === ErrorCode.GROUP_ID_NOT_FOUND) return null;
  return checkResult(node, response, `group ${group}`);
}

export async function describeShareProgress(
  node: Endpoint,
  group: string,
): Promise<ShareProgress | null> {
  return (await describeQueue(node, group))?.partitions ?? null;
}

/** Returns why a topic cannot take the group's dead letters, or null if no reason is known. */
export async function findDeadLetterProblem(
  node: Endpoint,
  groupId: string,
  deadLetterTopic: string,
): Promise<string | null> {
  if (node.newestVersion("DescribeShareProgress") < 0) return null;
  const response = await node.call("DescribeShareProgress", {
    ...plainRequest,
    groupId,
    deadLetterTopic,
  });
  return response.deadLetterProblem || null;
}

/**
 * Fails while a job runs, or a leader does not say whether one does. An HTTP worker is no member, so only
 * its locks show that it is running.
 */
export function checkNoJobRuns(
  node: Pick<Endpoint, "errorOf">,
  group: string,
  partitions: ShareProgress,
): void {
  const { inFlight } = countQueue(partitions);
  if (inFlight > 0) {
    const message = `the workers of group ${group} hold ${plural(inFlight, "job")}, which must finish or time out first`;
    throw node.errorOf(ErrorCode.NON_EMPTY_GROUP, `group ${group}`, message);
  }
  // A leader stores the start offset before its first delivery.
  const unknown = partitions.find(({ startOffset, lag }) => startOffset >= 0 && lag < 0);
  if (unknown === undefined) return;
  const message = `the leader of ${keyOf(unknown)} has not responded, so jobs of group ${group} may be running; check "pyralog health", and try again`;
  throw node.errorOf(ErrorCode.LEADER_NOT_AVAILABLE, `group ${group}`, message);
}

export function addEffects(effects: readonly JobEffect[]): JobEffect {
  return {
    repeated: effects.reduce((sum, { repeated }) => sum + repeated, 0),
    skipped: effects.reduce((sum, { skipped }) => sum + skipped, 0),
    isUpperBound: effects.some(({ isUpperBound }) => isUpperBound),
    mayRunCanceled: effects.some(({ mayRunCanceled }) => mayRunCanceled),
  };
}

/**
 * What deleting a queue's group, or its offsets for one topic, would do if the queue is used again.
 * Returns null for a consumer group, and if the cluster cannot tell.
 */
export async function previewQueueDeletion(
  node: Endpoint,
  group: string,
  topic?: string,
): Promise<JobEffect | null> {
  const effects = (await describeQueue(node, group, { previewsDeletion: true }))?.effects ?? null;
  return effects && addEffects(effects.filter((each) => each.topic === (topic ?? each.topic)));
}

/** Adds up the partitions. A record counts as dead while its dead letter is being written. */
export function countQueue(partitions: ShareProgress): QueueCounts {
  const sum = (of: (each: ShareProgress[number]) => number): number =>
    partitions.reduce((total, each) => total + of(each), 0);
  const isKnown = partitions.every(({ lag }) => lag >= 0);
  return {
    waiting: isKnown
      ? sum(({ lag, inFlight, archiving }) => Math.max(0, lag - inFlight - archiving))
      : null,
    inFlight: sum(({ inFlight }) => inFlight),
    retried: sum(({ retried }) => retried),
    dead: sum(({ dead, archiving }) => dead + archiving),
    deleted: sum(({ deleted }) => deleted),
  };
}

/** Returns the start offsets of a share group, also from Apache Kafka. One that is not stored is -1. */
export async function fetchShareOffsets(node: Endpoint, group: string) {
  const request = { groups: [{ groupId: group, topics: null }] };
  const { groups } = await node.call("DescribeShareGroupOffsets", request);
  return checkResult(node, groups[0], `group ${group}`).topics.flatMap(
    ({ topicName, partitions }) =>
      partitions.map((result) => {
        const { partitionIndex: partition, startOffset } = checkResult(
          node,
          result,
          `group ${group}`,
        );
        return { topic: topicName, partition, offset: startOffset, metadata: "" };
      }),
  );
}

/** Sets the start offsets of a share group without members. See AlterShareGroupOffsets for the flags. */
export async function alterShareOffsets(
  node: Endpoint,
  group: string,
  offsets: readonly (PartitionId & { readonly offset: number; readonly skipsAhead?: boolean })[],
  runsCanceled = false,
): Promise<void> {
  const topics = [...Map.groupBy(offsets, ({ topic }) => topic)].map(([topicName, all]) => ({
    topicName,
    partitions: all.map((each) => ({
      partitionIndex: partitionIndex(each.partition),
      startOffset: each.offset === none ? none : offsetOf(each.offset),
      skipsAhead: each.skipsAhead ?? false,
      runsCanceled,
    })),
  }));
  const response = await node.call("AlterShareGroupOffsets", { groupId: group, topics });
  for (const { topicName: topic, partitions } of checkResult(node, response, `group ${group}`)
    .responses)
    for (const result of partitions)
      checkResult(node, result, keyOf({ topic, partition: result.partitionIndex }));
}

/** Deletes the state of a share group without members for a topic. */
export async function deleteShareOffsets(
  node: Endpoint,
  group: string,
  topicName: string,
): Promise<void> {
  const response = await node.call("DeleteShareGroupOffsets", {
    groupId: group,
    topics: [{ topicName }],
  });
  const [result] = checkResult(node, response, `group ${group}`).responses;
  if (result?.errorCode !== ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    checkResult(node, result, `topic ${topicName}`);
}
