// Clients of the simulated cluster: they write to whoever leads and read from members of the rows, and
// tell the judge what they were told.

import type { PartitionEpochs } from "../../../src/base/epochs.ts";
import type { NodeId, Offset, Slot } from "../../../src/base/ids.ts";
import type { PeerMessage } from "../../../src/core/replication/messages.ts";
import { rowReader, type RowReader } from "../../../src/core/replication/copyset_reader.ts";
import type { Host } from "./host.ts";
import { type Judge, Violation } from "./judge.ts";
import type { Metadata } from "./metadata.ts";
import type { Dice } from "./strikes.ts";

export interface ClientWorld {
  readonly dice: Dice;
  readonly hosts: readonly Host[];
  readonly slots: readonly Slot[];
  readonly judge: Judge;
  readonly metadata: Metadata;
  /** Arrives after a while. */
  deliver(from: NodeId, to: NodeId, message: PeerMessage): void;
  note(text: string): void;
}

/** A batch that a life has taken and not answered. */
interface Owed {
  readonly host: Host;
  readonly life: number;
}

interface Reading {
  readonly reader: RowReader;
  readonly at: Offset;
  readonly slot: Slot;
  readonly host: Host;
}

export class Clients {
  readonly #world: ClientWorld;
  readonly #readers = new Map<number, Reading>();
  readonly #owed = new Set<Owed>();
  #requests = 0;
  #values = 0;

  constructor(world: ClientWorld) {
    this.#world = world;
  }

  /** What was asked for by this request; undefined: a client asked that keeps no account. */
  askedOf(request: number): Offset | undefined {
    return this.#readers.get(request)?.at;
  }

  /** True once everything that is owed now has been answered, or its process is gone. */
  settled(): () => boolean {
    const old = [...this.#owed];
    return () => old.every((owed) => !this.#owed.has(owed) || owed.host.life !== owed.life);
  }

  produce(): void {
    const slot = this.#world.dice.pick(this.#world.slots);
    const leading = this.#world.hosts.filter((host) => {
      const { replicator } = host;
      if (replicator === null || host.isPaused) return false;
      return replicator.leaderOf(slot) !== undefined || replicator.recoveryOf(slot) !== undefined;
    });
    if (leading.length === 0) return;
    const host = this.#world.dice.pick(leading);
    this.#values += 1;
    const count = 1 + this.#world.dice.below(3);
    const { life } = host;
    const owed = { host, life };
    let isAnswered = false;
    const answer = (): void => {
      if (isAnswered) throw new Violation("I15: a batch is answered twice");
      isAnswered = true;
      this.#owed.delete(owed);
    };
    const produced = host.replicator?.produce(
      slot,
      count,
      this.#values,
      new Uint8Array(8),
      {
        committed: (_slot, base, end) => {
          answer();
          if (host.life !== life) throw new Violation("a dead process speaks");
          const epoch = host.replicator?.leaderOf(slot)?.currentEpoch ?? 0;
          this.#world.note(`acked ${slot} ${epoch} ${base}`);
          this.#world.judge.acked(slot, epoch, base, end, host.applied);
        },
        failed: answer,
      },
      host,
    );
    if (produced === "taken" && !isAnswered) this.#owed.add(owed);
  }

  read(): void {
    const host = this.#world.dice.pick(this.#world.hosts);
    const slot = this.#world.dice.pick(this.#world.slots);
    const member = host.replicator?.member;
    const epochs = member?.epochsOf(slot);
    if (member === undefined || epochs === undefined || host.isPaused) return;
    const isLeader = host.replicator?.leaderOf(slot);
    const highWatermark = isLeader?.committedTo ?? member.highWatermarkOf(slot);
    const bases = this.#world.judge.ackedOf(slot);
    // Mostly what is new: that is where the dangers are.
    const back = this.#world.dice.below(2) === 0 ? 4 : bases.length;
    const acked = bases[Math.max(0, bases.length - 1 - this.#world.dice.below(Math.max(1, back)))];
    if (acked === undefined || acked.base >= highWatermark) return;
    if (this.#world.dice.chance(100)) this.#readAsClient(slot, acked.base as Offset);
    const reader = rowReader(epochs, acked.base as Offset, this.#world.dice.below(3));
    if (reader === null) return;
    this.#requests += 1;
    this.#readers.set(this.#requests, { reader, at: acked.base as Offset, slot, host });
    this.#ask(this.#requests, epochs, highWatermark);
  }

  /** A client names any high watermark it likes. */
  #readAsClient(slot: Slot, base: Offset): void {
    const host = this.#world.dice.pick(this.#world.hosts);
    const at = (base + this.#world.dice.below(3)) as Offset;
    const highWatermark = (base + this.#world.dice.below(20)) as Offset;
    const highWatermarkEpoch = this.#world.metadata.current(slot).epoch;
    const message = { kind: "read", request: 0, slot, offset: at, bytesMax: 1 } as const;
    const named = { ...message, highWatermark, highWatermarkEpoch };
    host.replicator?.member.read(host.node, named, false, host);
  }

  #ask(request: number, epochs: PartitionEpochs, highWatermark: Offset): void {
    const job = this.#readers.get(request);
    const to = job?.reader.next() ?? null;
    if (job === undefined || to === null) {
      this.#readers.delete(request);
      return;
    }
    const { slot, at: offset, host } = job;
    const message = { kind: "read", request, slot, offset, bytesMax: 1, highWatermark } as const;
    const highWatermarkEpoch = epochs.current;
    this.#world.deliver(host.node, to, { ...message, highWatermarkEpoch });
  }

  answered(message: Extract<PeerMessage, { kind: "read-answer" }>): void {
    const job = this.#readers.get(message.request);
    if (job === undefined) return;
    const { host, slot, at, reader } = job;
    const verdict = reader.take(message.answer);
    if (verdict !== null) {
      this.#readers.delete(message.request);
      const isExcused = this.#world.judge.powerCutsOfAll > 0 || this.#world.judge.lossyFailures > 0;
      if (verdict.kind === "lost" && !isExcused)
        throw new Violation(`I6: every member of the row denies offset ${at} of slot ${slot}`);
      return;
    }
    const member = host.replicator?.member;
    const known = member?.epochsOf(slot);
    if (member === undefined || known === undefined) this.#readers.delete(message.request);
    else this.#ask(message.request, known, member.highWatermarkOf(slot));
  }
}
