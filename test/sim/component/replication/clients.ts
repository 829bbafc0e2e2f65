// Clients of the replication simulation. They produce to any node that considers itself the leader,
// read from the replicas, and report every response to the checker.

import type { PartitionEpochs } from "../../../../src/contracts/log/epochs.ts";
import type { NodeId, Offset, Slot } from "../../../../src/base/ids.ts";
import type { PeerMessage } from "../../../../src/core/replication/messages.ts";
import { copysetReader, type CopysetReader } from "./copyset_reader.ts";
import type { Host } from "./node.ts";
import { Violation } from "../../violation.ts";
import type { Checker } from "./checker.ts";
import type { Metadata } from "./metadata.ts";
import type { SimRandom } from "../../random.ts";

export interface ClientEnvironment {
  readonly random: SimRandom;
  readonly hosts: readonly Host[];
  readonly slots: readonly Slot[];
  readonly checker: Checker;
  readonly metadata: Metadata;
  /** Delivers the message after a network delay. */
  deliver(from: NodeId, to: NodeId, message: PeerMessage): void;
  note(text: string): void;
}

/** A batch that a leader has accepted and not yet acknowledged or failed. */
interface PendingBatch {
  readonly host: Host;
  readonly bootCount: number;
}

interface Reading {
  readonly reader: CopysetReader;
  readonly at: Offset;
  readonly slot: Slot;
  readonly host: Host;
}

export class Clients {
  readonly #environment: ClientEnvironment;
  readonly #readers = new Map<number, Reading>();
  readonly #pending = new Set<PendingBatch>();
  #requests = 0;
  #values = 0;

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  /** The offset that a read requested, or undefined for an untracked read. */
  requestedOffset(request: number): Offset | undefined {
    return this.#readers.get(request)?.at;
  }

  /** Returns a predicate: every batch pending now has completed, or its leader has crashed. */
  watchPending(): () => boolean {
    const old = [...this.#pending];
    return () =>
      old.every(
        (pending) => !this.#pending.has(pending) || pending.host.bootCount !== pending.bootCount,
      );
  }

  produce(): void {
    const slot = this.#environment.random.pick(this.#environment.slots);
    const leaders = this.#environment.hosts.filter((host) => {
      const { replicator } = host;
      if (replicator === null || host.isPaused) return false;
      return replicator.leaderOf(slot) !== undefined || replicator.recoveryOf(slot) !== undefined;
    });
    if (leaders.length === 0) return;
    const host = this.#environment.random.pick(leaders);
    this.#values += 1;
    const count = 1 + this.#environment.random.below(3);
    // In production, the listener stops reading.
    if ((host.replicator?.member.replicaOf(slot).parked?.length ?? 0) >= 6) return;
    const { bootCount } = host;
    const pending = { host, bootCount };
    let isComplete = false;
    const complete = (): void => {
      if (isComplete) throw new Violation("I15: a batch completed twice");
      isComplete = true;
      this.#pending.delete(pending);
    };
    const produced = host.replicator?.produce(
      slot,
      count,
      this.#values,
      new Uint8Array(8),
      {
        committed: (_slot, base, end) => {
          complete();
          if (host.bootCount !== bootCount)
            throw new Violation("a crashed process acknowledged a batch");
          const epoch = host.replicator?.leaderOf(slot)?.currentEpoch ?? 0;
          this.#environment.note(`acked ${slot} ${epoch} ${base}`);
          this.#environment.checker.acked(slot, epoch, base, end, host.applied);
        },
        failed: complete,
      },
      host,
    );
    if (produced === "accepted" && !isComplete) this.#pending.add(pending);
  }

  read(): void {
    const host = this.#environment.random.pick(this.#environment.hosts);
    const slot = this.#environment.random.pick(this.#environment.slots);
    const member = host.replicator?.member;
    const epochs = member?.epochsOf(slot);
    if (member === undefined || epochs === undefined || host.isPaused) return;
    const isLeader = host.replicator?.leaderOf(slot);
    const highWatermark = isLeader?.committedTo ?? member.highWatermarkOf(slot);
    const bases = this.#environment.checker.ackedOf(slot);
    // Favor recent batches, which a failover is most likely to affect.
    const back = this.#environment.random.below(2) === 0 ? 4 : bases.length;
    const acked =
      bases[Math.max(0, bases.length - 1 - this.#environment.random.below(Math.max(1, back)))];
    if (acked === undefined || acked.base >= highWatermark) return;
    if (this.#environment.random.chance(100)) this.#readAsClient(slot, acked.base as Offset);
    const reader = copysetReader(epochs, acked.base as Offset, this.#environment.random.below(3));
    if (reader === null) return;
    this.#requests += 1;
    this.#readers.set(this.#requests, { reader, at: acked.base as Offset, slot, host });
    this.#requestNext(this.#requests, epochs, highWatermark);
  }

  /** An untrusted client can claim any high watermark. */
  #readAsClient(slot: Slot, base: Offset): void {
    const host = this.#environment.random.pick(this.#environment.hosts);
    const at = (base + this.#environment.random.below(3)) as Offset;
    const highWatermark = (base + this.#environment.random.below(20)) as Offset;
    const highWatermarkEpoch = this.#environment.metadata.current(slot).epoch;
    const message = { kind: "read", request: 0, slot, offset: at, bytesMax: 1 } as const;
    const request = { ...message, highWatermark, highWatermarkEpoch };
    host.replicator?.reads.read(host.node, request, false, host);
  }

  #requestNext(request: number, epochs: PartitionEpochs, highWatermark: Offset): void {
    const job = this.#readers.get(request);
    const to = job?.reader.next() ?? null;
    if (job === undefined || to === null) {
      this.#readers.delete(request);
      return;
    }
    const { slot, at: offset, host } = job;
    const message = { kind: "read", request, slot, offset, bytesMax: 1, highWatermark } as const;
    const highWatermarkEpoch = epochs.current;
    this.#environment.deliver(host.node, to, { ...message, highWatermarkEpoch });
  }

  onReadResponse(message: Extract<PeerMessage, { kind: "read-response" }>): void {
    const job = this.#readers.get(message.request);
    if (job === undefined) return;
    const { host, slot, at, reader } = job;
    const result = reader.onResponse(message.result);
    if (result !== null) {
      this.#readers.delete(message.request);
      const isLossAllowed =
        this.#environment.checker.clusterPowerCuts > 0 ||
        this.#environment.checker.lossyFailures > 0;
      if (result.kind === "lost" && !isLossAllowed)
        throw new Violation(`I6: every replica reports offset ${at} of slot ${slot} as absent`);
      return;
    }
    const member = host.replicator?.member;
    const known = member?.epochsOf(slot);
    if (member === undefined || known === undefined) this.#readers.delete(message.request);
    else this.#requestNext(message.request, known, member.highWatermarkOf(slot));
  }
}
