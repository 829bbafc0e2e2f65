// ElectLeaders (43), v0-2: partitions go to their preferred leader, which is the first of their nodes.
// The next epoch opens when that node has found the end of the last one, some milliseconds later.
// Nobody ever leads without what was acknowledged, so an unclean election is a preferred one.
//
// Refusals per partition: 3 unknown, 7 the cluster did not take it in time, 80 the preferred leader is
// away, 84 it leads already. The answer to a request for all partitions leaves the last ones out.

import type {
  ElectLeadersRequest,
  ElectLeadersResponse,
} from "../../../../proto/kafka/43_elect_leaders.ts";
import type { Verdict } from "../../../base/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import type { Call } from "../../../base/node_contract.ts";
import { type Broker, entry } from "../broker.ts";
import { type AskedPartition, byTopic, proposeFor } from "./partition_commands.ts";

function plan(broker: Broker, call: Call<ElectLeadersRequest, ElectLeadersResponse>): void {
  const { topicPartitions } = call.request;
  const asked =
    topicPartitions?.flatMap(({ topic, partitions }) =>
      partitions.map((partition) => ({ topic, partition })),
    ) ?? all(broker);
  const reply = (verdicts: readonly Verdict[]): void => {
    const results = asked.map((of, i) => ({
      ...of,
      partitionId: of.partition,
      errorCode: verdicts[i]?.code ?? ErrorCode.NONE,
      errorMessage: verdicts[i]?.message ?? null,
    }));
    const told =
      topicPartitions === null
        ? results.filter(({ errorCode }) => errorCode !== ErrorCode.ELECTION_NOT_NEEDED)
        : results;
    broker.reply(call, {
      throttleTimeMs: 0,
      errorCode: ErrorCode.NONE,
      replicaElectionResults: byTopic(told).map(([topic, partitionResult]) => ({
        topic,
        partitionResult,
      })),
    });
  };
  proposeFor(
    broker,
    asked,
    (known) => ({
      kind: "transfer",
      partitions: known.map(({ name }) => ({ ...name, leader: null })),
    }),
    reply,
  );
}

function all({ image }: Broker): readonly AskedPartition[] {
  const asked: AskedPartition[] = [];
  for (const topic of image.topics())
    for (const each of topic.slots) {
      const slot = each as Slot; // proof: slots of the image
      asked.push({ topic: topic.name, partition: image.slotPartition(slot) });
    }
  return asked;
}

export const electLeaders = entry("ElectLeaders", plan);
