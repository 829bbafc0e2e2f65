// ElectLeaders (43), v0-2: moves partitions to their preferred leader, the first replica, which
// opens a new epoch once it has recovered the previous one. An unclean election instead lets the
// leader continue without the records of offline replicas (ADR 63).
//
// Errors per partition: UNKNOWN_TOPIC_OR_PARTITION, REQUEST_TIMED_OUT, INVALID_REQUEST (repeated),
// PREFERRED_LEADER_NOT_AVAILABLE, ELIGIBLE_LEADERS_NOT_AVAILABLE, ELECTION_NOT_NEEDED (omitted when
// all partitions were requested).

import type {
  ElectLeadersRequest,
  ElectLeadersResponse,
} from "../../../../proto/kafka/43_elect_leaders.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { type RequestedPartition, byTopic, proposeFor } from "./partition_commands.ts";
import { conflictingReplicas } from "../../metadata/metadata.ts";

const uncleanType = 1;

function handle(broker: Broker, call: Call<ElectLeadersRequest, ElectLeadersResponse>): void {
  const { electionType, topicPartitions } = call.request;
  const requested =
    topicPartitions?.flatMap(({ topic, partitions }) =>
      partitions.map((partition) => ({ topic, partition })),
    ) ?? allPartitions(broker, electionType === uncleanType);
  const reply = (commandResults: readonly CommandResult[]): void => {
    const results = requested.map((target, i) => ({
      ...target,
      partitionId: target.partition,
      errorCode: commandResults[i]?.code ?? ErrorCode.NONE,
      errorMessage: commandResults[i]?.message ?? null,
    }));
    const reported =
      topicPartitions === null
        ? results.filter(({ errorCode }) => errorCode !== ErrorCode.ELECTION_NOT_NEEDED)
        : results;
    broker.reply(call, {
      throttleTimeMs: 0,
      errorCode: ErrorCode.NONE,
      replicaElectionResults: byTopic(reported).map(([topic, partitionResult]) => ({
        topic,
        partitionResult,
      })),
    });
  };
  proposeFor(
    broker,
    call,
    requested,
    (existing) =>
      electionType === uncleanType
        ? { kind: "elect-unclean", partitions: existing.map(({ name }) => name) }
        : { kind: "transfer", partitions: existing.map(({ name }) => ({ ...name, leader: null })) },
    reply,
  );
}

function allPartitions({ image }: Broker, isUnclean: boolean): readonly RequestedPartition[] {
  const requested: RequestedPartition[] = [];
  for (const topic of image.topics())
    for (const each of topic.slots) {
      const slot = each as Slot; // proof: the image stores only valid slots
      // Its election would discard records that may exist nowhere else, so it has to be named.
      if (isUnclean && conflictingReplicas(image, slot).length > 0) continue;
      requested.push({ topic: topic.name, partition: image.slotPartition(slot) });
    }
  return requested;
}

export const electLeaders = defineHandler("ElectLeaders", handle);
