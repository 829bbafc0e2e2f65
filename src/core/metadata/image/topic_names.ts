// Kafka's rules for topic names.

import { schemasTopic } from "../../../contracts/log/internal_topics.ts";
import { topicNameMax } from "../../../limits/limits.ts";

const legal = /^[a-zA-Z0-9._-]+$/;

/** Returns an error message if the name is invalid, otherwise null. */
export function validateTopicName(name: string): string | null {
  if (name === "") return "The topic name is empty";
  if (name === "." || name === "..") return `The topic name cannot be "${name}"`;
  if (name.length > topicNameMax) {
    return `The topic name is longer than ${topicNameMax} characters`;
  }
  if (!legal.test(name)) {
    return `A topic name can contain only ASCII letters, digits, ".", "_" and "-": ${name}`;
  }
  return null;
}

/** Names that differ only in "." and "_" collide, because metric names do not distinguish them. */
export function collisionKey(name: string): string {
  return name.replaceAll(".", "_");
}

export function canCollide(name: string): boolean {
  return name.includes(".") || name.includes("_");
}

const internalTopics: ReadonlySet<string> = new Set([
  "__consumer_offsets",
  "__transaction_state",
  "__share_group_state",
]);

/** Internal topics are written by the brokers. Clients can only read and describe them. */
export function isInternalTopic(name: string): boolean {
  return internalTopics.has(name);
}

export { schemasTopic };

/** The topic of the brokers or the registry that could no longer be created if this one existed. */
export function reservedCollisionOf(name: string): string | undefined {
  return [...internalTopics, schemasTopic].find(
    (reserved) => reserved !== name && reserved === collisionKey(name),
  );
}

/** When a topic is uploaded although it is not configured as tiered: like any other, or at once. */
export type Backup = "periodic" | "immediate";

const backups: ReadonlyMap<string, Backup> = new Map([
  ["__consumer_offsets", "periodic"],
  // A record is useless without its schema.
  [schemasTopic, "immediate"],
]);

/** Not null for the topics that a restore needs. They are tiered whenever there is a bucket. */
export function backupOf(name: string): Backup | null {
  return backups.get(name) ?? null;
}
