// Produce, Fetch and ListOffsets requests for broker tests.

import type { FetchRequest, FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import type { ListOffsetsResponse } from "../../../proto/kafka/02_list_offsets.ts";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { noTopicId, type Slot, offset as toOffset } from "../../../src/base/ids.ts";
import { batchBaseOffset, batchBytes } from "../../../src/wire/batch.ts";
import { type BatchOptions, buildBatch, type NewRecord } from "../../../src/wire/records.ts";
import { type ScriptedNode, startNode } from "../scripted.ts";

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

export function record(
  value: string,
  timestamp = 1_700_000_000_000,
  key: string | null = "k",
): NewRecord {
  return { key: key === null ? null : text(key), value: text(value), timestamp };
}

export function batchOf(
  values: readonly string[],
  options: BatchOptions = {},
  timestamp?: number,
): Uint8Array {
  return new Uint8Array(
    buildBatch(
      values.map((value) => record(value, timestamp)),
      options,
    ),
  );
}

export function withTopic(
  kafka: Record<string, string> = {},
  configs: readonly { name: string; value: string }[] = [],
): ScriptedNode {
  const node = startNode(kafka);
  createTopic(node, "t", 2, configs);
  return node;
}

export function createTopic(
  node: ScriptedNode,
  name: string,
  partitions: number,
  configs: readonly { name: string; value: string }[] = [],
): void {
  node.request("CreateTopics", 7, {
    topics: [{ name, numPartitions: partitions, replicationFactor: -1, assignments: [], configs }],
    timeoutMs: 1000,
    validateOnly: false,
  });
  node.runUntilIdle();
}

export function produceRequest(
  records: Uint8Array | null,
  overrides: { name?: string; index?: number; acks?: number; transactionalId?: string | null } = {},
) {
  const { name = "t", index = 0, acks = -1, transactionalId = null } = overrides;
  return {
    transactionalId,
    acks,
    timeoutMs: 1000,
    topics: [{ name, topicId: noTopicId, partitions: [{ index, records }] }],
    conditions: [],
    trackedJobs: [],
  };
}

export function produceBatch(
  node: ScriptedNode,
  records: Uint8Array | null,
  overrides: Parameters<typeof produceRequest>[1] & { version?: number } = {},
) {
  const response = node.request<ProduceResponse>(
    "Produce",
    overrides.version ?? 9,
    produceRequest(records, overrides),
  );
  return response?.topics[0]?.partitions[0];
}

export function fetchRequest(
  offset: number,
  overrides: Partial<FetchRequest> & { index?: number; epoch?: number; name?: string } = {},
) {
  const { index = 0, epoch = -1, name = "t", ...rest } = overrides;
  return {
    clusterId: null,
    replicaId: -1,
    replicaState: { replicaId: -1, replicaEpoch: -1 },
    maxWaitMs: 0,
    minBytes: 1,
    maxBytes: 1 << 20,
    isolationLevel: 0,
    sessionId: 0,
    sessionEpoch: -1,
    topics: [
      {
        topic: name,
        topicId: noTopicId,
        partitions: [
          {
            partition: index,
            currentLeaderEpoch: epoch,
            fetchOffset: offset,
            lastFetchedEpoch: -1,
            logStartOffset: -1,
            partitionMaxBytes: 1 << 20,
            replicaDirectoryId: noTopicId,
            highWatermark: null,
          },
        ],
      },
    ],
    forgottenTopicsData: [],
    rackId: "",
    key: null,
    keys: [],
    keyLast: 0,
    ...rest,
  };
}

export function fetchPartition(
  node: ScriptedNode,
  offset: number,
  overrides: Parameters<typeof fetchRequest>[1] = {},
) {
  return node.request<FetchResponse>("Fetch", 12, fetchRequest(offset, overrides))?.responses[0]
    ?.partitions[0];
}

export function baseOffsets(records: Uint8Array | null | undefined): number[] {
  const found: number[] = [];
  if (records === null || records === undefined) return found;
  const view = new DataView(records.buffer, records.byteOffset, records.byteLength);
  for (let at = 0; at < records.byteLength; at += batchBytes(view, at))
    found.push(batchBaseOffset(view, at));
  return found;
}

/** Has the node propose a log start offset, as retention does. */
export function expire(node: ScriptedNode, slot: Slot, logStart: number): void {
  const { broker } = node.node;
  broker.begin(node);
  broker.partitions.expire(slot, toOffset(logStart), { ms: Number.MAX_SAFE_INTEGER, bytes: -1 });
  broker.end();
}

/** ListOffsets of one partition of "t". */
export function listOffset(node: ScriptedNode, timestamp: number, version = 9) {
  return node.request<ListOffsetsResponse>("ListOffsets", version, {
    replicaId: -1,
    isolationLevel: 0,
    topics: [{ name: "t", partitions: [{ partitionIndex: 0, currentLeaderEpoch: -1, timestamp }] }],
    timeoutMs: 0,
  })?.topics[0]?.partitions[0];
}
