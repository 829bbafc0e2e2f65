// The topics that Pyralog itself depends on (ADR 393). Our interfaces list them only on request. A node
// deletes them only by force, and never deletes their records by a trim, or by retention unless they are results.

import { delayTopicOf, targetOf } from "./delays.ts";
import { jobsTopicOf, resultsTopicOf } from "./results.ts";

/** The schema registry's log. As in Confluent Platform, Kafka clients can create, read and write it. */
export const schemasTopic = "_schemas";
/** In a mirror's destination, it keeps the promotions of deleted topics. See mirror/ownership.ts. */
export const promotionsTopic = "__pyralog_promotions";

/** The *companions* of a topic hold parts of it. They get its layout and ACLs, and are deleted and mirrored with it. */
export function companionsOf(topic: string): string[] {
  return [delayTopicOf(topic), resultsTopicOf(topic)];
}

/** The topic of which this is a companion, or null. */
export function mainTopicOf(name: string): string | null {
  return targetOf(name) ?? jobsTopicOf(name);
}

const losses: ReadonlyMap<string, string> = new Map([
  [
    schemasTopic,
    "deletes every schema of the registry, so records that were written with a schema can no longer be decoded, and new schemas get the old IDs",
  ],
  [
    promotionsTopic,
    "deletes the list of promoted topics, so a running mirror would copy again those that you have deleted",
  ],
]);

/**
 * Completes the sentence "Deleting this topic ...". Returns null for a user's topic, and for the topics of
 * the coordinators, which no client can delete.
 */
export function lossOfDeleting(name: string): string | null {
  const target = targetOf(name);
  if (target !== null) return `cancels all waiting records and schedules of topic ${target}`;
  const queued = jobsTopicOf(name);
  if (queued !== null) return `deletes the results of the jobs in topic ${queued}`;
  return losses.get(name) ?? null;
}

/** `isMarked` is whether the Kafka protocol reports the topic as internal. */
export function isInternal(name: string, isMarked: boolean): boolean {
  return isMarked || lossOfDeleting(name) !== null;
}

/** Returns why deleting this topic needs force, or null. */
export function findDeletionProblem(name: string): string | null {
  const loss = lossOfDeleting(name);
  return loss && `topic ${name} is internal, and deleting it ${loss}`;
}

/**
 * Returns why our tools write to this topic only by force, or null. A delay topic has a public format, and
 * its leader validates each record.
 */
export function findWriteProblem(name: string): string | null {
  if (!losses.has(name) && jobsTopicOf(name) === null) return null;
  return `topic ${name} is internal, and a record that is written to it directly can replace or delete what Pyralog has stored there`;
}
