// Finds the delay partition that a request about a topic's waiting records is for.

import type { Deadlines } from "../../base/deadlines.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { Slot } from "../../base/ids.ts";
import { delayTopicOf } from "../../contracts/log/delays.ts";
import { lookupWaitMsMax } from "../../limits/limits.ts";
import { type DelayHost, whenEndCommitted } from "./delay_host.ts";
import type { DelayPartition } from "./delay_partition.ts";

/** Takes a result or an error code. */
export type Done<T> = (result: T | number) => void;

/** The part of `Delays` that requests use. */
export interface LedDelays {
  readonly led: ReadonlyMap<Slot, DelayPartition>;
  readonly timeouts: Deadlines<(code: number) => void>;
}

type Work<T> = (partition: DelayPartition, done: Done<T>, isPending: () => boolean) => void;

/**
 * Responds with the result of `work` on the topic's loaded delay partition. After an error, and for a
 * topic that has never had a waiting record, the result is `empty`.
 */
export function serveDelays<T extends object | null>(
  host: DelayHost & { readonly delays: LedDelays },
  { topic, empty }: { readonly topic: string; readonly empty: T },
  work: Work<T>,
  respond: (errorCode: number, result: T) => void,
): void {
  const { image } = host;
  const done: Done<T> = (result) =>
    typeof result === "number" ? respond(result, empty) : respond(ErrorCode.NONE, result);
  const slotOf = () => image.topicByName(delayTopicOf(topic))?.slotOf(0);
  const slot = slotOf();
  if (slot !== undefined) return servePartition(host, host.delays, slot, work, done);
  host.metadataBarrier.wait((isCurrent) => {
    if (!isCurrent || slotOf() !== undefined) return done(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    done(image.topicByName(topic) === undefined ? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION : empty);
  });
}

/** Calls `respond` once, with the result of `work` or an error code. */
export function servePartition<T extends object | null>(
  host: DelayHost,
  { led, timeouts }: LedDelays,
  slot: Slot,
  work: Work<T>,
  respond: Done<T>,
): void {
  let isAnswered = false;
  const done: Done<T> = (result) => {
    if (isAnswered) return;
    isAnswered = true;
    timeouts.cancel(done);
    respond(result);
  };
  const partition = led.get(slot);
  if (partition?.isLoaded !== true || !partition.log.isCurrent)
    return done(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  // A leader that is cut off commits nothing, and does not learn that it has been replaced.
  timeouts.set(done, host.now + lookupWaitMsMax);
  work(partition, done, () => !isAnswered);
}

/** Passes on what was read from the state, once that is committed and no later leader can have changed it. */
export function confirm<T>(
  host: DelayHost,
  partition: DelayPartition,
  read: T,
  done: Done<T>,
): void {
  if (!partition.log.isCurrent) return done(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  whenEndCommitted(host, partition.log.slot, (code) => {
    if (code !== ErrorCode.NONE) return done(code);
    host.metadataBarrier.wait((isCurrent) =>
      done(isCurrent && partition.log.isCurrent ? read : ErrorCode.NOT_LEADER_OR_FOLLOWER),
    );
  });
}
