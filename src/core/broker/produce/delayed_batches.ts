// What Produce does for the batch of a delay topic, besides the checks of core/delays/admission.ts.

import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import type { Broker } from "../broker.ts";
import type { PartitionResult, PendingProduce } from "./pending_produce.ts";

/** Whether the batches of this partition wait for a round with their tracked queue (ADR 400). */
export function needsRound({ delays }: Broker, slot: Slot): boolean {
  const partition = delays.led.get(slot);
  return partition?.isLoaded === true && partition.rounds.isNeeded;
}

/**
 * Holds a batch that is otherwise ready, and keeps the order of the calls. `then` must append at once, unless
 * it gets an error.
 */
export function inRound(
  broker: Broker,
  slot: Slot,
  batch: Uint8Array,
  isReady: () => boolean,
  then: (code: number) => void,
): void {
  if (!needsRound(broker, slot)) return then(ErrorCode.NONE);
  const resume = (code: number): void =>
    then(code === ErrorCode.NONE && !isReady() ? ErrorCode.NOT_LEADER_OR_FOLLOWER : code);
  broker.delays.led.get(slot)?.rounds.hold({ batch, resume });
}

/** Sets `scheduleTimes`. `batch` is the stored one, unless `isRetry`. The response may have to wait for reads. */
export function reportDueTimes(
  { delays }: Broker,
  pending: PendingProduce,
  slot: Slot,
  result: PartitionResult,
  batch: Uint8Array,
  isRetry: boolean,
): void {
  let isDone = false;
  let isAwaited = false;
  delays.findTimes(slot, batch, isRetry ? result.baseOffset : null, (times) => {
    isDone = true;
    if (!pending.isComplete && result.baseOffset >= 0) result.scheduleTimes = times;
    if (isAwaited) pending.completeBatch();
  });
  if (isDone) return;
  isAwaited = pending.hasWaiter = true;
  pending.addBatch();
}
