// Requests that want something of single partitions, named by topic and index: those that exist become
// one command, and every one that was asked for has its verdict.

import type { Command, PartitionName, Verdict } from "../../../base/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { PartitionIndex } from "../../../base/ids.ts";
import { merged } from "./admin.ts";
import type { Broker } from "../broker.ts";

export interface AskedPartition {
  readonly topic: string;
  readonly partition: PartitionIndex;
}

type PartitionCommand = Extract<Command, { kind: "transfer" | "place" }>;

/** `commandOf` is given the partitions that exist, with what was asked for them. */
export function proposeFor<T extends AskedPartition>(
  broker: Broker,
  asked: readonly T[],
  commandOf: (known: readonly (T & { readonly name: PartitionName })[]) => PartitionCommand,
  reply: (verdicts: readonly Verdict[]) => void,
): void {
  const known: (T & { readonly name: PartitionName })[] = [];
  const early = asked.map((of): Verdict | null => {
    const topic = broker.image.topicByName(of.topic);
    if (topic?.slotOf(of.partition) === undefined) {
      // Quoting the name would repeat up to 32 KB for each partition.
      return { code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message: "unknown topic or partition" };
    }
    known.push({ ...of, name: { topic: topic.id, partition: of.partition } });
    return null;
  });
  if (known.length === 0) return reply(merged(early, []));
  broker.propose(commandOf(known), (outcome) => {
    const later =
      outcome.kind === "refused" ? known.map(() => outcome.verdict) : outcome.partitions;
    reply(merged(early, later));
  });
}

/** In the order of first mention. */
export function byTopic<T extends AskedPartition>(
  partitions: readonly T[],
): readonly (readonly [string, readonly T[]])[] {
  const topics = new Map<string, T[]>();
  for (const each of partitions) {
    const same = topics.get(each.topic);
    if (same === undefined) topics.set(each.topic, [each]);
    else same.push(each);
  }
  return [...topics];
}
