// How a queue's leader looks up and cancels the delayed jobs of its topic, so that a client needs only this
// leader (ADR 400). README.md has the order rules.

import { ErrorCode } from "../../../base/error_code.ts";
import type { TopicId } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import { truncateGroupId } from "../../coordinator/groups.ts";
import type { DelayLink } from "../../metadata/metadata.ts";
import { callLeader } from "../../partition/partition.ts";
import { timeoutMs } from "../share_host.ts";
import { isJobsError, type JobsError, type OpenedQueue } from "./job_requests.ts";

export interface DelayedLookup {
  /** Its scan has every job that has left the delay topic. The caller must read it at once. */
  readonly queue: OpenedQueue;
  /** For the first IDs: the key, value and headers of the waiting record, or null. */
  readonly payloads: readonly (Uint8Array | null)[];
}

/** Order rule 9. */
export function* lookUpDelayed(
  queue: OpenedQueue,
  ids: readonly Uint8Array[],
): Steps<DelayedLookup | JobsError> {
  const order = queue.tracked?.order;
  const link = order?.link;
  if (!order || !link || ids.length === 0) return { queue, payloads: ids.map(() => null) };
  const slotOf = routeTo(queue, link);
  const watch = { ids, hasCancel: false };
  order.watches.add(watch);
  // If the request is interrupted, the order is gone too.
  try {
    for (; ; watch.hasCancel = false) {
      const found = yield* callLeader<"look-up">(queue.supplies.host, {
        slotOf,
        messageOf: () => ({ kind: "look-up", lastSync: order.lastSync, ids }),
        isCurrent: (response) => order.isCurrent(response),
      });
      if (found === null) return unavailable(queue);
      const scanned = yield* queue.awaitScan();
      if (isJobsError(scanned)) return scanned;
      // The tombstone of that cancel can still be lost.
      if (watch.hasCancel) continue;
      return { queue: scanned, payloads: found.records.map(({ payload }) => payload) };
    }
  } finally {
    order.watches.delete(watch);
  }
}

export interface DelayedCancel {
  /** As in a lookup. */
  readonly queue: OpenedQueue;
  /** For each ID, or one for the key. */
  readonly counts: readonly number[];
  /** Where the next request for the key continues in the delay topic, or -1. */
  readonly nextOffset: number;
}

/** It comes before the cancel of the queued jobs, because a job moves to the queue and never back. */
export function* cancelDelayed(
  queue: OpenedQueue,
  selection: {
    readonly ids: readonly Uint8Array[];
    readonly key: Uint8Array | null;
    readonly fromOffset: number;
    readonly token: TopicId;
  },
): Steps<DelayedCancel | JobsError> {
  const link = queue.tracked?.order.link;
  if (!link) return { queue, counts: [], nextOffset: -1 };
  let code: number = ErrorCode.REQUEST_TIMED_OUT;
  const canceled = yield* callLeader<"cancel">(queue.supplies.host, {
    slotOf: routeTo(queue, link),
    messageOf: () => ({ kind: "cancel", ...selection, owner: queue.owner }),
    onError: (each) => void (code = each),
  });
  if (canceled === null) return unavailable(queue, code);
  const scanned = yield* queue.awaitScan();
  return isJobsError(scanned) ? scanned : { ...canceled, queue: scanned };
}

/** The result gives up after the timeout. */
function routeTo({ supplies: { host }, tracked }: OpenedQueue, link: DelayLink) {
  const deadline = host.now + timeoutMs;
  const isLinked = (): boolean =>
    tracked?.order.isClosed === false && tracked.order.link?.delayTopic === link.delayTopic;
  return () => (host.now < deadline && isLinked() ? link.delaySlot : undefined);
}

function unavailable(
  { loaded }: OpenedQueue,
  code: number = ErrorCode.REQUEST_TIMED_OUT,
): JobsError {
  const problem = code === ErrorCode.KAFKA_STORAGE_ERROR ? "cannot write" : "is not available";
  const errorMessage = `queue ${truncateGroupId(loaded.group)} cannot find a job now: the leader of its delayed jobs ${problem}; check "pyralog health"`;
  return { errorCode: ErrorCode.REQUEST_TIMED_OUT, errorMessage };
}
