// Shared by DescribeBacklog and PreviewRetention, which may search every partition of a node.

import type { Slot } from "../../../base/ids.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { run, type Steps } from "../../../base/steps.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { storedFraction } from "../../../contracts/log/copyset.ts";
import { totalBytes } from "../../../contracts/log/prefix.ts";
import { countdown } from "../../coordinator/groups.ts";
import type { Broker, Expiring } from "../broker.ts";

/** More lookups at once could overflow the disk's queue, which counts as a failure of the partition. */
const concurrency = 8;

export interface LogExtent {
  readonly start: number;
  /** The high watermark. */
  readonly end: number;
  /** The estimated size of one full replica, including what is only in the bucket. */
  readonly bytes: number;
}

/**
 * Opens the partitions that this node leads, and runs `visit` for a few of them at a time. It skips
 * those that do not open. `canSearch` is false if a lookup would probably time out.
 */
export function surveyLogs<T extends { readonly slot: Slot }>(
  broker: Broker,
  call: Call,
  targets: readonly T[],
  visit: (target: T, extent: LogExtent, canSearch: boolean) => Steps,
  done: () => void,
): void {
  const { partitions } = broker;
  const [statuses, faults] = [broker.availability.statuses(), broker.health.faults()];
  const led = targets.flatMap((target) =>
    statuses.leaderOf(target.slot) === broker.settings.nodeId
      ? { target, canSearch: statuses.of(target.slot, faults).problem === null }
      : [],
  );
  const ready: typeof led = [];
  // Each partition can wait for its own timeout, so a survey must not outlast its client.
  const watcher: Expiring = {
    deadline: Infinity,
    expire() {},
    onConnectionClosed: (connection) => void (connection === call.connection && (ready.length = 0)),
  };
  broker.expiring.add(watcher);
  function* work(): Steps {
    for (let next = ready.pop(); next !== undefined; next = ready.pop()) {
      const { target, canSearch } = next;
      if (partitions.isOpen(target.slot))
        yield* visit(target, extentOf(broker, target.slot), canSearch);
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

function extentOf({ image, partitions }: Broker, slot: Slot): LogExtent {
  const localStart = image.localStartOf(slot);
  const remote = image.remoteLogOf(slot).chunks.filter(({ end }) => end <= localStart);
  const local = partitions.bytesOf(slot) / storedFraction(image.placementOf(slot).table);
  return {
    start: partitions.logStartOf(slot),
    end: partitions.highWatermarkOf(slot),
    bytes: Math.round(local) + totalBytes(remote),
  };
}
