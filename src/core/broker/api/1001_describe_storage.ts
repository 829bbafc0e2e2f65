// DescribeStorage (1001), v0, a Pyralog extension: disk usage, compaction state and availability. Only
// a partition's leader knows its backlog, so a client sends the request to every node.
//
// Errors: UNKNOWN_TOPIC_OR_PARTITION.

import type {
  DescribeStorageRequest,
  DescribeStorageResponse,
} from "../../../../proto/kafka/1001_describe_storage.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { totalBytes } from "../../../contracts/log/prefix.ts";
import { chunkCount } from "../../../contracts/log/remote_log.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<DescribeStorageRequest, DescribeStorageResponse>): void {
  const { image, effects } = broker;
  const { chunks, cleaner } = broker.partitions;
  const topic = image.topicByName(call.request.topic);
  const partitions: DescribeStorageResponse["partitions"][number][] = [];
  const remote: DescribeStorageResponse["remote"][number][] = [];
  const keyIndex: DescribeStorageResponse["keyIndex"][number][] = [];
  let topicBytes = 0;
  for (const each of topic?.slots ?? []) {
    const slot = each as Slot; // proof: a topic has slots of the image
    if (broker.partitions.isStored(slot))
      topicBytes += effects.disk.bytesOf(slot) + chunks.bytesOf(slot);
    const status = cleaner.describe(slot);
    const upload = describeUpload(broker, slot);
    if (upload !== null) remote.push(upload);
    const index = broker.partitions.keyIndexes.describe(slot);
    if (index !== null) keyIndex.push({ partition: image.slotPartition(slot), ...index });
    if (status === null) continue;
    const prefix = image.prefixOf(slot);
    partitions.push({
      partition: image.slotPartition(slot),
      firstDirtyOffset: status.firstDirtyOffset,
      cleanBytes: totalBytes(prefix.chunks),
      dirtyBytes: status.dirtyBytes,
      cleanedAt: prefix.cleanedAt === 0 ? -1 : prefix.cleanedAt,
      progressPercent: status.progress === null ? -1 : Math.floor(100 * status.progress),
      error: status.error,
    });
  }
  const errorCode = topic === undefined ? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION : ErrorCode.NONE;
  broker.reply(call, {
    errorCode,
    topicBytes,
    ...effects.disk.segmentUsage(),
    partitions,
    remote,
    keyIndex,
    problems: describeProblems(broker, topic?.partitionSlots() ?? []),
    isWithoutController: !broker.hasController,
  });
}

export function describeProblems(
  { image, availability, health }: Broker,
  slots: Iterable<Slot>,
  faults = health.faults(),
) {
  const statuses = availability.statuses();
  return [...Map.groupBy(slots, (slot) => statuses.of(slot, faults).problem)].flatMap(
    ([problem, affected]) =>
      problem === null
        ? []
        : { ...problem, partitions: affected.map((slot) => image.slotPartition(slot)) },
  );
}

function describeUpload({ image, partitions }: Broker, slot: Slot) {
  const status = partitions.remote.uploader.describe(slot);
  if (status === null) return null;
  const chunks = partitions.remote.uploader.retainedChunks(slot);
  const { backlogRecords, backlogBytes, error } = status;
  return {
    partition: image.slotPartition(slot),
    logStartOffset: image.logStartOf(slot),
    localStartOffset: image.localStartOf(slot),
    remoteEndOffset: image.remoteEndOf(slot),
    remoteBytes: totalBytes(chunks),
    objects: chunkCount(chunks),
    backlogRecords,
    backlogBytes,
    error,
  };
}

export const describeStorage = defineHandler("DescribeStorage", handle);
