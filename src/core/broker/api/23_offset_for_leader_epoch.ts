// OffsetForLeaderEpoch (23), v2-4: consumers use it to detect truncation after a leader change
// (KIP-320). Returns the highest epoch that is not above the requested one and its end offset, from
// the metadata's epoch chain, or -1 for both if the epoch is unknown. A repeated partition is returned
// once, because each search can visit the whole chain.
//
// Errors per partition: UNKNOWN_TOPIC_OR_PARTITION, KAFKA_STORAGE_ERROR, FENCED_LEADER_EPOCH,
// UNKNOWN_LEADER_EPOCH.

import type {
  OffsetForLeaderEpochRequest,
  OffsetForLeaderEpochResponse,
} from "../../../../proto/kafka/23_offset_for_leader_epoch.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type LeaderEpoch, none, type None, type Offset } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { PartitionSet } from "./partition_set.ts";

type RequestPartition = OffsetForLeaderEpochRequest["topics"][number]["partitions"][number];
type PartitionResponse = OffsetForLeaderEpochResponse["topics"][number]["partitions"][number];

function handle(
  broker: Broker,
  call: Call<OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse>,
): void {
  const seen = new PartitionSet();
  const requested = call.request.topics.map(({ topic, partitions }) => ({
    topic,
    partitions: partitions.filter(({ partition }) => seen.add(topic, partition)),
  }));
  const topics = requested.map(({ topic, partitions }) => ({
    topic,
    partitions: new Array<PartitionResponse>(partitions.length),
  }));
  let pending = 1;
  const finishOne = (): void => {
    pending -= 1;
    if (pending === 0) broker.reply(call, { throttleTimeMs: 0, topics });
  };
  for (const [t, { topic, partitions }] of requested.entries()) {
    for (const [p, query] of partitions.entries()) {
      pending += 1;
      findEpochEnd(broker, call, topic, query, (response) => {
        const responses = topics[t]?.partitions;
        if (responses !== undefined) responses[p] = response;
        finishOne();
      });
    }
  }
  finishOne();
}

function findEpochEnd(
  broker: Broker,
  call: Call,
  topic: string,
  query: RequestPartition,
  done: (response: PartitionResponse) => void,
): void {
  const respond = (
    errorCode: number,
    leaderEpoch: LeaderEpoch | None,
    endOffset: Offset | None,
  ): void => {
    done({ errorCode, partition: query.partition, leaderEpoch, endOffset });
  };
  const reject = (code: number): void => respond(code, none, none);
  const denial = broker.access.check(call, "Topic", topic);
  if (denial !== null) return reject(denial.code);
  const slot = broker.image.topicByName(topic)?.slotOf(query.partition);
  if (slot === undefined) return reject(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
  broker.partitions.whenOpen(slot, (code) => {
    if (code !== ErrorCode.NONE) return reject(code);
    const { image, partitions } = broker;
    const clientEpoch = query.currentLeaderEpoch;
    if (clientEpoch > partitions.epochOf(slot)) return reject(ErrorCode.UNKNOWN_LEADER_EPOCH);
    if (clientEpoch >= 0 && clientEpoch < image.leaderSinceOf(slot))
      return reject(ErrorCode.FENCED_LEADER_EPOCH);
    const { epoch, end } = image.epochEnd(slot, query.leaderEpoch, partitions.endOf(slot));
    respond(ErrorCode.NONE, epoch, end);
  });
}

export const offsetForLeaderEpoch = defineHandler("OffsetForLeaderEpoch", handle);
