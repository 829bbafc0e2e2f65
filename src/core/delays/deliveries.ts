// Moves committed outbox entries from the leader of a delay partition to the leaders of their targets.
//
// Each target partition has one request in flight, with its oldest entries. The request is repeated
// until it succeeds, by this leader or the next, so the target must recognize what it already has:
//
// 1. Leader A commits an entry with sequence 7, and sends it. The target appends it.
// 2. A crashes before it has written the entry's tombstone.
// 3. Leader B loads the entry and sends the same bytes. The target's producer state is at 7 or beyond.
//
// A deposed leader can only send entries that it has committed, which are duplicates of the same kind.

import { concatBytes, viewOf } from "../../base/arrays.ts";
import { diskLowMessage, ErrorCode, errorNameOf } from "../../base/error_code.ts";
import { none, type Slot } from "../../base/ids.ts";
import { type Steps, waitFor } from "../../base/steps.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import {
  batchBaseSequence,
  batchesOf,
  batchMaxTimestamp,
  batchProducerId,
  batchRecordsCount,
} from "../../wire/batch.ts";
import type { Topic } from "../metadata/metadata.ts";
import type { MessageOf, PeerRequest } from "../partition/partition.ts";
import { type DelayHost, whenEndCommitted } from "./delay_host.ts";
import type { Outbox, OutboxEntry } from "./outbox.ts";

const requestBytesTarget = 1024 * 1024;
const resendMs = 500;
const retryMs = 100;
/** A request that takes longer is reported. */
const slowMs = 2000;

export class Deliveries {
  /** The keys of the entries that their targets have committed, until a step writes their tombstones. */
  readonly delivered: Uint8Array[] = [];
  /** Records since this leadership began. */
  deliveredCount = 0;
  readonly #host: DelayHost;
  readonly #outbox: Outbox;
  readonly #onDelivered: () => void;
  /** By target partition. `code` is that of the last response. */
  readonly #requests = new Map<number, { readonly request: PeerRequest; code: number }>();
  /** Oldest first. Each waits for the entries up to an offset. */
  readonly #waits: { readonly last: number; done: () => void; isPending: () => boolean }[] = [];

  constructor(host: DelayHost, outbox: Outbox, onDelivered: () => void) {
    this.#host = host;
    this.#outbox = outbox;
    this.#onDelivered = onDelivered;
  }

  /** Calls `done` once the targets have committed the entries that are in the outbox now. */
  whenDelivered(done: () => void, isPending: () => boolean): void {
    const entries = this.#outbox.lanes.values().flatMap((lane) => lane.values());
    const last = entries.reduce((max, { offset }) => Math.max(max, offset), -1);
    if (last < 0) return done();
    this.#waits.push({ last, done, isPending });
    this.#endWaits();
  }

  #endWaits(): void {
    if (this.#waits.length === 0) return;
    const lanes = this.#outbox.lanes.values();
    const first = Math.min(...lanes.flatMap((lane) => lane.values().take(1)).map((e) => e.offset));
    const kept = this.#waits.findIndex((each) => each.last >= first && each.isPending());
    for (const { done } of this.#waits.splice(0, kept < 0 ? Infinity : kept)) done();
  }

  /** Starts the requests that are possible for the entries below `highWatermark`. */
  send(target: Topic, highWatermark: number): void {
    for (const [partition, lane] of this.#outbox.lanes) {
      if (this.#requests.has(partition)) continue;
      const entries: OutboxEntry[] = [];
      let bytes = 0;
      for (const entry of lane.values()) {
        if (entry.offset >= highWatermark || bytes >= requestBytesTarget) break;
        entries.push(entry);
        bytes += entry.batch.length;
      }
      if (entries.length > 0) this.#start(target, partition, entries);
    }
  }

  #start(target: Topic, partition: number, entries: readonly OutboxEntry[]): void {
    const { image, partitions } = this.#host;
    // A restore can bring back a target from before it grew.
    const slotOf = () => image.topicById(target.id)?.slotOf(partition % target.slots.length);
    const request = partitions.peers.requests.open({
      responses: ["due-appended"],
      resendMs,
      route: () => {
        const slot = slotOf();
        return slot === undefined ? none : image.epochOf(slot);
      },
      send: () => {
        const slot = slotOf();
        if (slot === undefined) return;
        const batches = concatBytes(entries.map(({ batch }) => batch));
        const message = { kind: "due-batches", slot, request: request.id, batches } as const;
        partitions.peers.send(image.leaderOf(slot), message);
        request.watch(image.leaderOf(slot));
      },
      onResponse: (_, { code }: MessageOf<"due-appended">) => {
        pending.code = code;
        if (code !== ErrorCode.NONE) {
          request.resendAt = Math.min(request.resendAt, this.#host.now + retryMs);
          return;
        }
        request.end();
        this.#requests.delete(partition);
        for (const { key, count } of entries) {
          this.#outbox.remove(key);
          this.delivered.push(key);
          this.deliveredCount += count;
        }
        this.#endWaits();
        this.#onDelivered();
      },
    });
    const pending = { request, code: Number(ErrorCode.REQUEST_TIMED_OUT) };
    this.#requests.set(partition, pending);
    request.send();
  }

  /** Why a target partition has not taken its records, or null. */
  problemOf(target: string): string | null {
    for (const [partition, { request, code }] of this.#requests) {
      if (this.#host.now < request.startedAt + slowMs) continue;
      const reason = code === ErrorCode.KAFKA_STORAGE_ERROR ? diskLowMessage : errorNameOf(code);
      return `${target}/${partition} does not accept the due records: ${reason}`;
    }
    return null;
  }

  stop(): void {
    for (const { request } of this.#requests.values()) request.end();
    this.#requests.clear();
  }
}

/** On the target's leader: appends the batches that it lacks, and responds once all are committed. */
export function* appendDue(
  host: DelayHost,
  { slot, request, batches }: MessageOf<"due-batches">,
): Steps<MessageOf<"due-appended">> {
  const copy = new Uint8Array(batches);
  let code = yield* waitFor<number>((done) =>
    host.partitions.producers.whenReady(slot, true, done),
  );
  for (const batch of batchesOf(copy))
    if (code === ErrorCode.NONE) code = append(host, slot, batch);
  if (code === ErrorCode.NONE)
    code = yield* waitFor<number>((done) => whenEndCommitted(host, slot, done));
  return { kind: "due-appended", slot, request, code };
}

const ignoreOutcome = { committed: () => {}, failed: () => {} };

function append(host: DelayHost, slot: Slot, batch: Uint8Array): number {
  const { image, partitions, settings, budgets, wall } = host;
  const topic = image.slotTopic(slot);
  if (topic === undefined || !partitions.isOpen(slot)) return ErrorCode.NOT_LEADER_OR_FOLLOWER;
  const { producers } = partitions;
  const view = viewOf(batch);
  const id = batchProducerId(view, 0);
  const sequence = batchBaseSequence(view, 0);
  const count = batchRecordsCount(view, 0);
  if (sequence <= producers.tableOf(slot).lastSequenceOf(id)) return ErrorCode.NONE;
  if (topic.isMirrored || image.isRestoring) return ErrorCode.POLICY_VIOLATION;
  // As for a client: a backlog that retention cannot delete must leave room for its workers.
  if (topic.isHeld && partitions.disk.isNearlyFull(settings.segmentBytes))
    return ErrorCode.KAFKA_STORAGE_ERROR;
  if (budgets.replication.isExhausted(nodeOwner)) return ErrorCode.NOT_ENOUGH_REPLICAS;
  const code = partitions.checkAppend(slot, batch.length);
  if (code !== ErrorCode.NONE) return code;
  const appendTime = topic.logAppendTime ? partitions.clock.stamp : none;
  const base = partitions.append(slot, batch, count, appendTime, ignoreOutcome);
  const timestamp = Math.max(appendTime, batchMaxTimestamp(view, 0));
  producers.tableOf(slot).recordBatch(id, 0, sequence, count, base, timestamp, wall);
  producers.onAppended(slot, batch.length);
  return ErrorCode.NONE;
}
