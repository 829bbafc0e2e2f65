// Consumer lag. A group's coordinator reports it, and requests the end offsets from the partition
// leaders during the scrape, with one ListOffsets per node.

import { Gauge } from "prom-client";
import type {
  ListOffsetsRequest,
  ListOffsetsResponse,
} from "../../../proto/kafka/02_list_offsets.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type NodeId, none, type Slot } from "../../base/ids.ts";
import { type Caller, internalCaller } from "../../contracts/host/node_contract.ts";
import type { Broker } from "../../core/broker/broker.ts";
import type { ClusterImage } from "../../core/metadata/metadata.ts";
import { IsolationLevel } from "../../wire/markers.ts";

/** Sends a request to this node or a peer. The result has no body if the request failed. */
export type ListOffsetsAt = (
  node: NodeId,
  request: { api: "ListOffsets"; body: ListOffsetsRequest; caller: Caller; signal: AbortSignal },
) => Promise<{ readonly kind: string; readonly body?: ListOffsetsResponse }>;

/** Bound the size and the duration of a scrape. */
const seriesMax = 2000;
const offsetsMax = 20_000;
const timeoutMs = 1000;
const latestTimestamp = -1;

export function consumerLagMetrics({
  broker,
  request,
}: {
  readonly broker: Broker;
  readonly request: ListOffsetsAt;
}): Gauge[] {
  const { image } = broker;
  const lag = new Gauge({
    name: "pyralog_consumer_group_lag",
    help: "Retained offsets after a group's committed offsets, summed over a topic. Absent while a leader does not respond.",
    labelNames: ["group", "topic"],
    registers: [],
    async collect() {
      const series = committedOffsets(broker);
      const ends = await endOffsets(
        image,
        new Set(series.flatMap(({ offsets }) => [...offsets.keys()])),
        request,
      );
      this.reset();
      for (const { group, topic, offsets } of series) {
        let sum = 0;
        for (const [slot, committed] of offsets)
          sum += Math.max(0, (ends.get(slot) ?? Number.NaN) - committed);
        if (!Number.isNaN(sum)) this.set({ group, topic }, sum);
      }
    },
  });
  return [lag];
}

function committedOffsets({ groups, image }: Broker) {
  const series: { group: string; topic: string; offsets: ReadonlyMap<Slot, number> }[] = [];
  let count = 0;
  for (const shard of groups.loadedShards)
    for (const group of shard.groupIds())
      for (const [topic, partitions] of shard.allCommitted(group)) {
        if (series.length === seriesMax || count >= offsetsMax) return series;
        count += partitions.size;
        const offsets = new Map<Slot, number>();
        for (const [partition, { offset }] of partitions) {
          const slot = image.topicByName(topic)?.slotOf(partition);
          if (slot !== undefined && offset >= 0)
            offsets.set(slot, Math.max(offset, image.logStartOf(slot)));
        }
        if (offsets.size > 0) series.push({ group, topic, offsets });
      }
  return series;
}

async function endOffsets(
  image: ClusterImage,
  slots: Iterable<Slot>,
  request: ListOffsetsAt,
): Promise<ReadonlyMap<Slot, number>> {
  const ends = new Map<Slot, number>();
  const requests = Array.from(
    Map.groupBy(slots, (slot) => image.leaderOf(slot)),
    async ([leader, led]) => {
      const topics = Array.from(
        Map.groupBy(led, (slot) => image.slotTopic(slot)?.name ?? ""),
        ([name, ofTopic]) => ({
          name,
          partitions: ofTopic.map(
            (slot) =>
              ({
                partitionIndex: image.slotPartition(slot),
                currentLeaderEpoch: none,
                timestamp: latestTimestamp,
              }) as const,
          ),
        }),
      );
      const result = await request(leader, {
        api: "ListOffsets",
        body: {
          replicaId: none,
          isolationLevel: IsolationLevel.read_uncommitted,
          topics,
          timeoutMs,
        },
        caller: internalCaller,
        signal: AbortSignal.timeout(timeoutMs),
      });
      for (const { name, partitions } of result.body?.topics ?? [])
        for (const { partitionIndex, errorCode, offset } of partitions) {
          const slot = image.topicByName(name)?.slotOf(partitionIndex);
          if (slot !== undefined && errorCode === ErrorCode.NONE) ends.set(slot, offset);
        }
    },
  );
  await Promise.all(requests);
  return ends;
}
