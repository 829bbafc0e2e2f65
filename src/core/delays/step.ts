// Builds a step: the one batch with which a delay partition hands due records over to its outbox. It has
// a tombstone for each of them, or its next occurrence if it is a schedule, and an outbox record for each
// target partition. A batch commits whole, so a record is always either waiting or in the outbox.

import { outboxProducerIdMin } from "../../base/ids.ts";
import type { Random } from "../../base/random.ts";
import type { Effects } from "../../contracts/host/node_contract.ts";
import { DelayHeader, stepBytesOf } from "../../contracts/log/delays.ts";
import { nextTimeOf } from "../../contracts/log/schedule_rules.ts";
import { textHeader, unwrap } from "../../wire/delayed_records.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";
import { BatchBuilder, readPayload } from "../../wire/records.ts";
import type { Topic } from "../metadata/metadata.ts";
import type { DelayState } from "./delay_state.ts";
import { withoutOrder } from "./moves.ts";
import { idText } from "./open_transactions.ts";
import { outboxKey } from "./outbox.ts";
import type { Rounds } from "./rounds.ts";
import { rearmed } from "./schedules.ts";

/** The runs of a schedule lack these headers of W3C Trace Context, so that each starts a trace of its own. */
const traceHeaders: ReadonlySet<string> = new Set(["traceparent", "tracestate"]);

const outboxTombstoneBytes = 40;
/** A queue's worker takes whole batches, so records without a key move on after this many bytes. */
const stickyBytes = 32 * 1024;
/** A lane gets a new producer before its sequence could wrap. */
const sequenceMax = 2 ** 30;

export interface StepScope {
  readonly effects: Effects;
  readonly target: Topic;
  /** Unix ms. Records are due up to this time, and get it as their timestamp. */
  readonly time: number;
  readonly bytesMax: number;
}

export class StepBuilder {
  /** How many more schedules may fire. The caller renews it. */
  firingsLeft = 0;
  readonly #state: DelayState;
  readonly #rounds: Rounds;
  readonly #random: Random;
  /** By target partition. They are new in each leadership, so no sequence has to be recovered. */
  readonly #producers = new Map<number, { readonly id: number; sequence: number }>();
  /** Counts the bytes of the records without a key. Each step starts in the next partition. */
  #unkeyedBytes = 0;

  constructor(state: DelayState, rounds: Rounds, random: Random) {
    this.#state = state;
    this.#rounds = rounds;
    this.#random = random;
  }

  /**
   * Returns null if there is nothing to write, or else a batch that the caller must append at once. It
   * takes the keys of delivered outbox entries from `delivered`, as many as fit.
   */
  build(scope: StepScope, delivered: Uint8Array[], takesRecords: boolean): Uint8Array | null {
    const { effects, time: timestamp, bytesMax } = scope;
    const checksum = effects.crc32c.bind(effects);
    const step = new BatchBuilder();
    for (const key of delivered.splice(0, Math.ceil(bytesMax / 2 / outboxTombstoneBytes)))
      step.add({ key, value: null, timestamp });
    const lanes = takesRecords ? this.#takeDue(scope, step) : [];
    for (const [partition, { due, builder }] of lanes) {
      const producer = this.#producerOf(partition);
      const { id: producerId, sequence: baseSequence } = producer;
      producer.sequence += builder.count;
      const value = builder.finish({ producerId, producerEpoch: 0, baseSequence }, checksum);
      step.add({ key: outboxKey(partition, due, producerId, baseSequence), value, timestamp });
    }
    return step.count === 0 ? null : step.finish({}, checksum);
  }

  /** Ends the due records in `step`, and returns them by target partition. */
  #takeDue({ effects, target, time, bytesMax }: StepScope, step: BatchBuilder) {
    const state = this.#state;
    const lanes = new Map<number, { readonly due: number; readonly builder: BatchBuilder }>();
    const timestamp = time;
    const { firingEnd } = this.#rounds;
    let bytes = step.count * outboxTombstoneBytes;
    this.#unkeyedBytes = stickyBytes * Math.ceil(this.#unkeyedBytes / stickyBytes);
    for (let next = state.window.peek(time); next !== undefined; next = state.window.peek(time)) {
      const { due, payload } = next;
      if (next.offset >= firingEnd) break;
      const stored = readPayload(payload);
      const id = stored.key ?? payload.subarray(0, 0);
      const { key, headers: own, partition: chosen, schedule } = unwrap(stored);
      bytes += stepBytesOf(payload.length, id.length, schedule !== null);
      if (bytes > bytesMax && step.count > 0) break;
      if (schedule !== null && (this.firingsLeft -= 1) < 0) break;
      state.window.take();
      // Our tombstone would have a higher offset than that transaction's record, and would cancel it.
      if (!state.transactions.isEmpty && state.transactions.has(idText(id))) {
        state.window.hold(next, idText(id));
        continue;
      }
      const again = schedule === null ? null : nextTimeOf(effects, schedule, due, time);
      if (schedule !== null && typeof again === "number") {
        const next = rearmed(effects, withoutOrder(stored.headers), schedule, again);
        step.add({ ...stored, headers: next, timestamp });
      } else step.add({ key: id, value: null, timestamp });
      const partition = this.#partitionOf(target, key, chosen, payload.length);
      let lane = lanes.get(partition);
      if (lane === undefined) lanes.set(partition, (lane = { due, builder: new BatchBuilder() }));
      const headers = schedule === null ? own : own.filter((each) => !traceHeaders.has(each.key));
      headers.push({ key: DelayHeader.id, value: id }, textHeader(DelayHeader.deliverAt, due));
      const place = schedule === null ? this.#rounds.dueHeaderOf(stored.headers) : null;
      if (place !== null) headers.push(place);
      lane.builder.add({ key, value: stored.value, headers, timestamp });
    }
    return lanes;
  }

  /** A key goes where a producer would send it now. The target may have changed since the send. */
  #partitionOf(target: Topic, key: Uint8Array | null, chosen: number | null, size: number): number {
    const count = target.slots.length;
    if (chosen !== null && chosen < count && (key === null || !target.isKeyed)) return chosen;
    if (key !== null) return partitionOfKey(key, count);
    const partition = Math.floor(this.#unkeyedBytes / stickyBytes) % count;
    this.#unkeyedBytes += Math.min(size, stickyBytes);
    return partition;
  }

  /**
   * An ID is random, from 2^51 to 2^52, which InitProducerId never reaches. An allocated one could belong
   * to a client in the cluster that a mirror or a restore takes the outbox to.
   */
  #producerOf(partition: number): { readonly id: number; sequence: number } {
    const known = this.#producers.get(partition);
    if (known !== undefined && known.sequence < sequenceMax) return known;
    const id = outboxProducerIdMin + this.#random.below(2 ** 19) * 2 ** 32 + this.#random.uint32();
    const producer = { id, sequence: 0 };
    this.#producers.set(partition, producer);
    return producer;
  }
}
