// Idempotent producers of partitions that are copied to other nodes. The leader writes their state as
// sidecars to the members of the row that it has reached, and a new leader takes the newest sidecar
// and the headers of the batches behind it from whoever has them, its own disk included.
//
// Where a partition's sealed epochs are gathered, the newest sidecar goes with them: it knows producers
// whose batches are trimmed.
//
// A sidecar counts only up to where its epoch ended: behind that it speaks of batches that nobody kept.

import { assert } from "../../base/assert.ts";
import { memberAt, rowOf } from "../../base/copyset.ts";
import type { EpochRecord } from "../../base/epochs.ts";
import {
  leaderEpoch,
  type LeaderEpoch,
  type NodeId,
  type Offset,
  offset,
  type Slot,
} from "../../base/ids.ts";
import { askAgainMs } from "../../base/limits.ts";
import type { HeadersOutcome, SidecarOutcome } from "../../base/node_contract.ts";
import type { ProducerMessage } from "../replication/replication.ts";
import { batchBaseOffset, batchHeaderBytes } from "../../wire/batch.ts";
import type { Broker } from "../broker/broker.ts";
import { epochsBetween, isCovered, isKept, membersOf } from "../broker/coverage.ts";

type Ask = Extract<ProducerMessage, { kind: "sidecar-ask" | "headers-ask" }>;

export interface FoundSidecar {
  readonly epoch: LeaderEpoch;
  readonly at: Offset;
  readonly state: Uint8Array;
}

/** One partition whose producers are asked for. */
interface Load {
  readonly slot: Slot;
  readonly request: number;
  readonly limit: Offset;
  /** False: the sidecar is all that is wanted. */
  readonly wantsHeaders: boolean;
  readonly done: (sidecar: FoundSidecar | null, headers: Uint8Array) => void;
  state: "sidecars" | "headers";
  sidecar: FoundSidecar | null;
  /** Where each node's next page begins; one that has told all stands at the limit. */
  readonly reached: Map<NodeId, Offset>;
  /** Nodes that could not tell all: what they had is damaged or may be lost. */
  readonly unsure: Set<NodeId>;
  readonly headers: Map<number, Uint8Array>;
  askedAt: number;
}

/** The state of a sidecar in the store begins with the epoch of its leader. */
const epochBytes = 4;
const noBytes = new Uint8Array(0);

export class RemoteProducers {
  readonly #broker: Broker;
  readonly #send: (to: NodeId, message: ProducerMessage) => void;
  readonly #loads = new Map<Slot, Load>();
  /** Since which index partitions are gathered whose sidecar is here. */
  readonly #followed = new Map<Slot, number>();
  /** Questions to the own disk, the first of each partition under way. */
  readonly #asks = new Map<Slot, { readonly from: NodeId; readonly ask: Ask }[]>();
  #requests = 0;

  constructor(broker: Broker, send: (to: NodeId, message: ProducerMessage) => void) {
    this.#broker = broker;
    this.#send = send;
  }

  /** Sends the state that all batches below `at` amount to, to the nodes that keep what follows. */
  write(slot: Slot, at: Offset, state: Uint8Array): void {
    const { placement } = this.#broker.image.epochsOf(slot);
    const row = rowOf(placement, at);
    const epoch = this.#broker.partitions.epochOf(slot);
    for (let position = 0; position < placement.table.width; position += 1)
      this.#send(memberAt(placement.table, row, position), {
        kind: "sidecar",
        slot,
        epoch,
        at,
        state,
      });
  }

  /**
   * Finds what there is to know of the producers of all batches below `limit`: the newest sidecar and
   * the headers behind it, in the order of offsets. `done` runs in a later step, unless the partition
   * is given up before.
   */
  load(slot: Slot, limit: Offset, done: Load["done"]): void {
    assert(this.#loads.get(slot)?.wantsHeaders !== true, "producers are loaded once at a time");
    this.#begin(slot, limit, true, done);
  }

  /** In the place of one that wanted less: that begins again. */
  #begin(slot: Slot, limit: Offset, wantsHeaders: boolean, done: Load["done"]): void {
    this.#requests += 1;
    const found = {
      sidecar: null,
      reached: new Map(),
      unsure: new Set<NodeId>(),
      headers: new Map(),
    };
    const load: Load = {
      ...{
        slot,
        request: this.#requests,
        limit,
        done,
        wantsHeaders,
        state: "sidecars",
        askedAt: 0,
      },
      ...found,
    };
    this.#loads.set(slot, load);
    this.#ask(load);
  }

  /** True when the newest sidecar of what is gathered is here; else it is asked for. */
  follow(slot: Slot, since: number): boolean {
    if (this.#followed.get(slot) !== since && !this.#loads.has(slot))
      this.#begin(slot, this.#broker.image.targetStartOf(slot), false, (sidecar) => {
        if (sidecar !== null) this.#keep({ kind: "sidecar", slot, ...sidecar });
        this.#followed.set(slot, since);
      });
    return this.#followed.get(slot) === since;
  }

  /** The store keeps nothing of the partition any more. */
  removed(slot: Slot): void {
    this.#asks.delete(slot);
    this.#followed.delete(slot);
    this.#loads.delete(slot);
  }

  ceased(slot: Slot): void {
    this.#loads.delete(slot);
  }

  tick(now: number): void {
    for (const load of this.#loads.values()) if (now - load.askedAt >= askAgainMs) this.#ask(load);
  }

  received(from: NodeId, message: ProducerMessage): void {
    switch (message.kind) {
      case "sidecar":
        return this.#keep(message);
      case "sidecar-ask":
      case "headers-ask":
        return this.#queue(from, message);
      case "sidecar-told":
        return this.#sidecarTold(from, message);
      case "headers-told":
        return this.#headersTold(from, message);
    }
  }

  #keep({ slot, epoch, at, state }: Extract<ProducerMessage, { kind: "sidecar" }>): void {
    const bytes = new Uint8Array(epochBytes + state.byteLength);
    new DataView(bytes.buffer).setUint32(0, epoch, true);
    bytes.set(state, epochBytes);
    if (!this.#broker.hasCredit(bytes.byteLength)) return;
    this.#broker.spend(bytes.byteLength);
    this.#broker.effects.sidecar(slot, at, bytes);
  }

  /** One question to the disk at a time for each partition. */
  #queue(from: NodeId, ask: Ask): void {
    const asks = this.#asks.get(ask.slot);
    if (asks === undefined) {
      this.#asks.set(ask.slot, [{ from, ask }]);
      this.#read(ask);
    } else if (!asks.some((each) => each.from === from)) asks.push({ from, ask });
  }

  #read(ask: Ask): void {
    const { effects } = this.#broker;
    if (ask.kind === "sidecar-ask") effects.readSidecar(ask.slot);
    else effects.readHeaders(ask.slot, ask.from, ask.limit);
  }

  #answered(slot: Slot): { readonly from: NodeId; readonly ask: Ask } | undefined {
    const asks = this.#asks.get(slot);
    const answered = asks?.shift();
    const [next] = asks ?? [];
    if (next === undefined) this.#asks.delete(slot);
    else this.#read(next.ask);
    return answered;
  }

  /** The own disk has answered. `isWhole`: this node has lost nothing of the partition. */
  sidecarRead(slot: Slot, outcome: SidecarOutcome, isWhole: boolean): void {
    const asked = this.#answered(slot);
    if (asked === undefined) return; // the topic is gone
    const { status, at, state } = outcome;
    const isOk = status === "ok" && state.byteLength >= epochBytes;
    const view = new DataView(state.buffer, state.byteOffset, state.byteLength);
    this.#send(asked.from, {
      kind: "sidecar-told",
      slot,
      request: asked.ask.request,
      isCertain: isWhole && (isOk || status === "absent"),
      epoch: leaderEpoch(isOk ? view.getUint32(0, true) & 0x7fffffff : 0),
      at: isOk ? at : offset(0),
      state: isOk ? state.subarray(epochBytes) : noBytes,
    });
  }

  headersRead(slot: Slot, outcome: HeadersOutcome, isWhole: boolean): void {
    const asked = this.#answered(slot);
    if (asked === undefined) return; // the topic is gone
    const { status, headers, nextOffset } = outcome;
    const isTrimmed = status === "out-of-range";
    this.#send(asked.from, {
      kind: "headers-told",
      slot,
      request: asked.ask.request,
      isCertain: isWhole && (status === "ok" || isTrimmed),
      next: isTrimmed ? this.#broker.image.copiesStartOf(slot) : nextOffset,
      headers: status === "ok" ? headers : noBytes,
    });
  }

  #epochsOf({ slot, sidecar, limit }: Load): readonly EpochRecord[] {
    return epochsBetween(this.#broker.image, slot, sidecar?.at ?? 0, limit);
  }

  #ask(load: Load): void {
    const { slot, request, limit, state } = load;
    load.askedAt = this.#broker.now;
    const nodes = membersOf(this.#epochsOf(load));
    // All batches are trimmed or covered by the sidecar.
    if (nodes.size === 0) return this.#finish(load);
    // Who has told may be enough by now: since the last one did, epochs have moved or were trimmed.
    if (load.reached.size > 0 && this.#isEnough(load)) return this.#goOn(load);
    // They may have got back meanwhile what they lacked.
    for (const node of load.unsure) load.reached.delete(node);
    load.unsure.clear();
    for (const to of nodes) {
      const from = load.reached.get(to) ?? this.#startOf(load);
      if (state === "sidecars" && !load.reached.has(to))
        this.#send(to, { kind: "sidecar-ask", slot, request });
      if (state === "headers" && from < limit)
        this.#send(to, { kind: "headers-ask", slot, request, from, limit });
    }
  }

  #startOf({ slot, sidecar }: Load): Offset {
    return offset(Math.max(this.#broker.image.copiesStartOf(slot), sidecar?.at ?? 0));
  }

  #isEnough(load: Load): boolean {
    const epochs = this.#epochsOf(load);
    const hasTold = (node: NodeId): boolean => (load.reached.get(node) ?? -1) >= load.limit;
    if (isCovered(epochs, (node) => hasTold(node) && !load.unsure.has(node))) return true;
    // Nobody is left who could know more. Its producers are known by their other batches, or not at
    // all; refusing all batches would not bring it back.
    if (![...membersOf(epochs)].every(hasTold)) return false;
    const { image, effects } = this.#broker;
    effects.log("error", "producers-incomplete", {
      topic: image.slotTopic(load.slot)?.name ?? "",
      partition: image.slotPartition(load.slot),
      because: "copies are damaged or lost on several nodes",
    });
    return true;
  }

  #loadOf({ slot, request }: { readonly slot: Slot; readonly request: number }): Load | undefined {
    const load = this.#loads.get(slot);
    return load?.request === request ? load : undefined;
  }

  #sidecarTold(from: NodeId, message: Extract<ProducerMessage, { kind: "sidecar-told" }>): void {
    const load = this.#loadOf(message);
    if (load?.state !== "sidecars") return;
    const { slot, epoch, at, state, isCertain } = message;
    const { end } = this.#broker.image.epochEnd(slot, epoch, load.limit);
    if (state.byteLength > 0 && at <= Math.min(end, load.limit) && at > (load.sidecar?.at ?? 0))
      load.sidecar = { epoch, at, state: new Uint8Array(state) };
    load.reached.set(from, load.limit);
    if (!isCertain) load.unsure.add(from);
    if (this.#isEnough(load)) this.#goOn(load);
  }

  /** Behind the newest sidecar come the headers, and behind them nothing. */
  #goOn(load: Load): void {
    if (load.state === "headers" || !load.wantsHeaders) return this.#finish(load);
    load.state = "headers";
    load.reached.clear();
    load.unsure.clear();
    this.#ask(load);
  }

  #headersTold(from: NodeId, message: Extract<ProducerMessage, { kind: "headers-told" }>): void {
    const load = this.#loadOf(message);
    if (load?.state !== "headers") return;
    const headers = new Uint8Array(message.headers);
    const view = new DataView(headers.buffer);
    for (let at = 0; at + batchHeaderBytes <= headers.byteLength; at += batchHeaderBytes) {
      const base = batchBaseOffset(view, at);
      // Who has not learned the end of an epoch tells of batches that nobody kept.
      if (!isKept(this.#broker.image, load.slot, view, at)) continue;
      load.headers.set(base, headers.subarray(at, at + batchHeaderBytes));
    }
    // What it cannot tell, others may; it is asked again when time has passed.
    if (!message.isCertain) load.unsure.add(from);
    const before = load.reached.get(from) ?? this.#startOf(load);
    if (message.next <= before && before < load.limit) return;
    load.reached.set(from, message.next);
    if (message.next < load.limit) {
      const { slot, request, limit } = load;
      this.#send(from, { kind: "headers-ask", slot, request, from: message.next, limit });
    } else if (this.#isEnough(load)) this.#finish(load);
  }

  #finish(load: Load): void {
    this.#loads.delete(load.slot);
    const from = this.#startOf(load);
    const bases = [...load.headers.keys()].filter((base) => base >= from && base < load.limit);
    const headers = new Uint8Array(bases.length * batchHeaderBytes);
    for (const [i, base] of bases.sort((a, b) => a - b).entries())
      headers.set(load.headers.get(base) ?? noBytes, i * batchHeaderBytes);
    load.done(load.sidecar, headers);
  }
}
