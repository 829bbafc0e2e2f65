// Shared by DescribeBacklog, DescribeTopicStats and PreviewRetention, which may visit every partition
// of a node.

import type { Slot } from "../../../base/ids.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { run, type Steps } from "../../../base/steps.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { totalBatchBytes } from "../../../contracts/log/prefix.ts";
import { countdown } from "../../coordinator/groups.ts";
import { sampleSize } from "../../partition/partition.ts";
import type { Broker } from "../broker.ts";
import type { Expiring } from "../expiring_requests.ts";

/** More lookups at once could overflow the disk's queue, which counts as a failure of the partition. */
const concurrency = 8;

export interface LogExtent {
  readonly start: number;
  /** The high watermark. */
  readonly end: number;
}

/**
 * Opens the partitions that this node leads, and runs `visit` for a few of them at a time. It skips
 * those that do not open. `canSearch` is false if a lookup would probably time out. A visit
 * that does not wait returns null.
 *
 * A client can delay its survey until a topic that it may not describe has the slot of a deleted one. So
 * a visit does not start or continue once its topic is deleted.
 */
export function surveyLogs<T extends { readonly slot: Slot }>(
  broker: Broker,
  call: Call,
  targets: readonly T[],
  visit: (target: T, extent: LogExtent, canSearch: boolean) => Steps | null,
  done: () => void,
): void {
  const { image, partitions } = broker;
  const statuses = broker.availability.statuses();
  const faults = broker.health.faults();
  const led = targets.flatMap((target) =>
    statuses.leaderOf(target.slot) === broker.settings.nodeId
      ? {
          target,
          topic: image.slotTopic(target.slot),
          canSearch: statuses.of(target.slot, faults).problem === null,
        }
      : [],
  );
  const ready: typeof led = [];
  // Each partition can wait for its own timeout, so a survey must not outlast its client.
  let isClosed = false;
  const watcher: Expiring = {
    deadline: Infinity,
    expire() {},
    connection: call.connection,
    onConnectionClosed: () => void (isClosed = true),
  };
  broker.expiring.add(watcher);
  function* work(): Steps {
    for (let next = ready.pop(); next !== undefined && !isClosed; next = ready.pop()) {
      const { target, topic, canSearch } = next;
      const { slot } = target;
      const isDeleted = (): boolean => image.slotTopic(slot) !== topic;
      if (isDeleted() || !partitions.isOpen(slot)) continue;
      const extent = { start: partitions.logStartOf(slot), end: partitions.highWatermarkOf(slot) };
      const steps = visit(target, extent, canSearch);
      if (steps === null) continue;
      yield (resume) => run<unknown>(steps, resume, () => isClosed || isDeleted() || undefined);
    }
  }
  const onOpened = countdown(led.length, () => {
    const onFinished = countdown(concurrency, () => {
      broker.expiring.delete(watcher);
      done();
    });
    for (let i = 0; i < concurrency; i += 1) run(work(), onFinished);
  });
  for (const each of led) {
    const onReady = (code: number): void => {
      if (code === ErrorCode.NONE) ready.push(each);
      onOpened();
    };
    if (each.canSearch) partitions.transactions.whenReadable(each.target.slot, onReady);
    else onReady(ErrorCode.NONE);
  }
}

/**
 * Returns the size of one full replica of an open partition, including what is only in the bucket. A
 * striped partition may have to be sampled, and the result is null if that fails or is not allowed.
 */
export function* estimateBytes(
  broker: Broker,
  call: Call,
  slot: Slot,
  canRead: boolean,
): Steps<number | null> {
  const { image, partitions } = broker;
  const localStart = image.localStartOf(slot);
  const remote = totalBatchBytes(
    image.remoteLogOf(slot).chunks.filter(({ end }) => end <= localStart),
  );
  const isStriped = image
    .placementsOf(slot)
    .some(({ table }) => table.strategy !== "per_partition");
  if (!isStriped) return partitions.bytesOf(slot) + remote;
  if (!canRead) return null;
  const { isRemote, chunks } = image.prefixOf(slot);
  const from = image.tailStartOf(slot);
  const limit = partitions.highWatermarkOf(slot);
  const tail = yield* sampleSize(
    partitions.reads,
    slot,
    from,
    limit,
    image.offsetGapsOf(slot),
    call,
  );
  if (tail.kind === "failed") return null;
  const tailBytes = tail.kind === "sampled" ? Math.round(tail.bytes) : 0;
  return remote + (isRemote ? 0 : totalBatchBytes(chunks)) + tailBytes;
}
