// Serves the leader of a tracked queue (ADR 400): checks its new jobs against the delayed ones, and looks up
// and cancels delayed jobs for its clients. src/core/queue/README.md has the rules that the comments refer to.

import { ErrorCode } from "../../base/error_code.ts";
import type { Slot } from "../../base/ids.ts";
import { type Steps, waitFor } from "../../base/steps.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import type { JobOrderMessage } from "../../wire/job_order_messages.ts";
import { buildBatch, readPayload } from "../../wire/records.ts";
import { cancelByIds, cancelByKey } from "./cancels.ts";
import { type DelayHost, whenEndCommitted } from "./delay_host.ts";
import type { DelayPartition } from "./delay_partition.ts";
import { idText } from "./open_transactions.ts";
import { findRecords } from "./record_reads.ts";
import { confirm, type Done, type LedDelays, servePartition } from "./requests.ts";

type Response = JobOrderMessage<"checked" | "looked-up" | "canceled">;

/** A check stops before the job that would need one more record from the log. */
const readsPerCheckMax = 256;
const responseBytesMax = 1024 * 1024;

/** Returns the response, or an error code. */
export function serveQueue(
  host: DelayHost,
  delays: LedDelays,
  slot: Slot,
  message: JobOrderMessage,
): Steps<Response | number> {
  const work = (partition: DelayPartition, done: Done<Response>, isPending: () => boolean) => {
    // Until this node has the queue's metadata, it stores records without a sync.
    if (partition.rounds.link === null) return done(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    const finish = (result: Response | number | null): void =>
      done(result ?? ErrorCode.NOT_LEADER_OR_FOLLOWER);
    if (message.kind === "check") partition.run(check(partition, message), finish, isPending);
    else if (message.kind === "look-up")
      partition.run(lookUp(partition, message, isPending), finish, isPending);
    else if (message.kind === "cancel") cancel(partition, message, done, isPending);
    else done(ErrorCode.INVALID_REQUEST);
  };
  return waitFor((done) => servePartition(host, delays, slot, work, done));
}

/** Order rule 4. */
function* check(
  partition: DelayPartition,
  { lastSync, jobs }: JobOrderMessage<"check">,
): Steps<Response | number> {
  const { log, state, rounds } = partition;
  const { ids, schedules, transactions, window } = state;
  yield* rounds.awaitWritesOf(lastSync);
  const known = [];
  let stoppedAt = -1;
  let readCount = 0;
  for (const job of jobs) {
    const at = ids.select(job.id);
    if (at < 0 ? !hasOpenRecord(partition, job.id) : schedules.get(at) !== undefined) continue;
    if (window.payloadAt(at) === undefined && (readCount += 1) > readsPerCheckMax) {
      stoppedAt = job.offset;
      break;
    }
    known.push(job);
  }
  const places = yield* findRecords(
    log,
    state,
    known.map(({ id }) => id),
    (payload, at) => (schedules.get(at) ? Infinity : rounds.placeOf(readPayload(payload).headers)),
  );
  const duplicates: number[] = [];
  const reported = new Set<string>();
  const replaced: Uint8Array[] = [];
  let isBlocked = false;
  for (const { id, offset, replaces } of known) {
    const text = idText(id);
    if ((places.get(text) ?? Infinity) > offset) continue;
    if (!replaces) {
      duplicates.push(offset);
      reported.add(text);
      continue;
    }
    // A tombstone would also end the record of that transaction, which may be newer than the job. And after
    // the tombstone, a repeated check would not find a duplicate that the queue has not stored yet.
    isBlocked = transactions.has(text);
    if (isBlocked || reported.has(text)) {
      stoppedAt = offset;
      break;
    }
    replaced.push(id);
    places.delete(text);
  }
  if (replaced.length > 0) {
    const batch = buildBatch(
      replaced.map((key) => ({ key, value: null, timestamp: log.host.wall })),
    );
    const code = log.host.partitions.checkAppend(log.slot, batch.length);
    if (code !== ErrorCode.NONE) return code;
    log.append(batch, nodeOwner);
  }
  const checked = { epoch: rounds.epoch, duplicates, stoppedAt, isBlocked };
  return yield* settle(partition, { kind: "checked", ...checked }, known.length > 0);
}

/** Order rule 9. If an ID has no delayed job, the queue's log then has the jobs that have left this topic. */
function* lookUp(
  partition: DelayPartition,
  { lastSync, ids }: JobOrderMessage<"look-up">,
  isPending: () => boolean,
): Steps<Response | number> {
  const { log, state, rounds, deliveries } = partition;
  yield* rounds.awaitWritesOf(lastSync);
  let room = responseBytesMax;
  const found = yield* findRecords(log, state, ids, (payload, at) => {
    const isFirst = ids[0] !== undefined && state.ids.select(ids[0]) === at;
    return (room -= payload.length) >= 0 || isFirst ? payload : null;
  });
  const payloads = ids.map((id) => (found.size === 0 ? undefined : found.get(idText(id))));
  const count = payloads.includes(null) ? payloads.indexOf(null) : ids.length;
  const records = payloads.slice(0, count).map((payload) => ({ payload: payload ?? null }));
  const isFound = found.size > 0 || ids.some((id) => hasOpenRecord(partition, id));
  const isSingle = (id: Uint8Array) => {
    const at = state.ids.select(id);
    return at >= 0 && state.schedules.get(at) === undefined;
  };
  if (!ids.every(isSingle)) yield (resume) => deliveries.whenDelivered(resume, isPending);
  return yield* settle(partition, { kind: "looked-up", epoch: rounds.epoch, records }, isFound);
}

function hasOpenRecord({ state: { transactions } }: DelayPartition, id: Uint8Array): boolean {
  return !transactions.isEmpty && transactions.has(idText(id));
}

/**
 * A later leader stores no record before the queue has fenced this one, so only a response that depends on a
 * record needs the controller (order rule 7).
 */
function settle(
  partition: DelayPartition,
  response: Response,
  isFound: boolean,
): Steps<Response | number> {
  const { host, slot } = partition.log;
  return waitFor((done) => {
    if (isFound) confirm(host, partition, response, done);
    else whenEndCommitted(host, slot, (code) => done(code || response));
  });
}

/** It responds once the queue's log has the jobs that were due too early to be canceled here. */
function cancel(
  partition: DelayPartition,
  { ids, key, fromOffset, ...request }: JobOrderMessage<"cancel">,
  done: Done<Response>,
  isPending: () => boolean,
): void {
  const respond = (counts: number[], nextOffset: number): void =>
    partition.deliveries.whenDelivered(
      () => done({ kind: "canceled", counts, nextOffset }),
      isPending,
    );
  if (key === null)
    return cancelByIds(partition, ids, request, (results) =>
      typeof results === "number" ? done(results) : respond(results.map(Number), -1),
    );
  cancelByKey(
    partition,
    { keys: [key], fromOffset },
    request,
    (result) =>
      typeof result === "number"
        ? done(result)
        : respond([result.canceledCount], result.nextOffset),
    isPending,
  );
}
