// Prepares a config change that makes a topic keyed, or ends that. Only the partitions' leaders can tell
// how keys are placed (ADR 351) and where the logs end (ADR 425), so the controller cannot do this.

import type { Steps } from "../../base/steps.ts";
import type { Command, CommandResult, ConfigChange } from "../../contracts/host/commands.ts";
import { release11Level } from "../../contracts/operations/features.ts";
import { addKeyBoundary, keyBoundariesConfig } from "../../contracts/operations/key_boundaries.ts";
import { keyPartitionerConfig } from "../../contracts/operations/keys.ts";
import type { ClusterImage, Topic } from "../metadata/metadata.ts";
import type { Environment, Partitions } from "../partition/partition.ts";

type AlterConfigs = Extract<Command, { kind: "alter-configs" }>;
type Host = Environment & { readonly partitions: Partitions };

/** A string of Kafka's protocol has at most 32,767 bytes. */
const boundariesCharsMax = 30_000;

/**
 * Returns the topic that the change makes keyed or no longer keyed, if any. A mirror's records are those
 * of its source, which has decided.
 */
export function switchedTopicOf(image: ClusterImage, change: ConfigChange): Topic | undefined {
  const topic = change.resource === "topic" ? image.topicByName(change.name) : undefined;
  const set = change.operations.find(({ name }) => name === keyPartitionerConfig);
  if (topic === undefined || topic.isMirrored || set === undefined) return undefined;
  const isKeyed = set.operation === "set" && set.value?.trim() === "murmur2";
  return isKeyed === topic.isKeyed ? undefined : topic;
}

/** Returns the command to propose, or why it is rejected. */
export function* prepareKeying(
  host: Host,
  command: AlterConfigs,
): Steps<AlterConfigs | CommandResult> {
  const { image, partitions } = host;
  for (const change of command.changes) {
    const topic = switchedTopicOf(image, change);
    const result = topic?.isKeyed === false ? yield* partitions.keyPlacement.check(topic) : null;
    if (result !== null) return result;
  }
  if (command.validateOnly || image.featureLevel < release11Level) return command;
  const changes: ConfigChange[] = [];
  for (const change of command.changes) changes.push(yield* withBoundary(host, change));
  return { ...command, changes };
}

function* withBoundary({ image, partitions }: Host, change: ConfigChange): Steps<ConfigChange> {
  const topic = switchedTopicOf(image, change);
  if (topic === undefined) return change;
  const ends = yield* partitions.partitionEnds.read(topic);
  // Another request may have made the same change meanwhile.
  if (switchedTopicOf(image, change) !== topic) return change;
  const before = topic.configs.keyBoundaries;
  const isInOrder = ends.length === 1 || ends.every((end) => end === 0);
  if (!topic.isKeyed && before.generation === 0 && isInOrder) return change;
  const value = addKeyBoundary(before, ends, !topic.isKeyed, boundariesCharsMax);
  const others = change.operations.filter(({ name }) => name !== keyBoundariesConfig);
  const set = { name: keyBoundariesConfig, operation: "set", value } as const;
  return { ...change, operations: [...others, set] };
}
