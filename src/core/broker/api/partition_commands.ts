// Turns a request about individual partitions into one controller command for those that exist, and
// returns a result for every requested partition.

import type { Command, PartitionName, CommandResult } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { PartitionIndex } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { mergeResults } from "./admin.ts";
import type { Broker } from "../broker.ts";
import { PartitionSet } from "./partition_set.ts";

export interface RequestedPartition {
  readonly topic: string;
  readonly partition: PartitionIndex;
}

type PartitionCommand = Extract<Command, { kind: "transfer" | "reassign" | "elect-unclean" }>;

/** `commandOf` receives the entries whose partitions exist. Results are in request order. */
export function proposeFor<T extends RequestedPartition>(
  broker: Broker,
  call: Call,
  requested: readonly T[],
  commandOf: (existing: readonly (T & { readonly name: PartitionName })[]) => PartitionCommand,
  reply: (results: readonly CommandResult[]) => void,
): void {
  const existing: (T & { readonly name: PartitionName })[] = [];
  const seen = new PartitionSet();
  const errors = requested.map((target): CommandResult | null => {
    const topic = broker.image.topicByName(target.topic);
    if (topic?.slotOf(target.partition) === undefined) {
      // Quoting the name would repeat up to 32 KB for each partition.
      return { code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message: "unknown topic or partition" };
    }
    // The controller plans every entry against the metadata before the command.
    if (!seen.add(topic.id, target.partition))
      return { code: ErrorCode.INVALID_REQUEST, message: "duplicate partition in the request" };
    existing.push({ ...target, name: { topic: topic.id, partition: target.partition } });
    return null;
  });
  if (existing.length === 0) return reply(mergeResults(errors, []));
  const command = commandOf(existing);
  if (command.kind === "elect-unclean")
    return broker.partitions.unclean.elect(
      command.partitions,
      (results) => reply(mergeResults(errors, results)),
      (...proposal) => broker.clientProposals.propose(call, ...proposal),
    );
  broker.clientProposals.propose(call, command, (outcome) => {
    const results =
      outcome.kind === "rejected" ? existing.map(() => outcome.result) : outcome.partitions;
    reply(mergeResults(errors, results));
  });
}

/** Groups partitions by topic, in order of first appearance. */
export function byTopic<T extends RequestedPartition>(
  partitions: readonly T[],
): readonly (readonly [string, readonly T[]])[] {
  const topics = new Map<string, T[]>();
  for (const each of partitions) {
    const group = topics.get(each.topic);
    if (group === undefined) topics.set(each.topic, [each]);
    else group.push(each);
  }
  return [...topics];
}
