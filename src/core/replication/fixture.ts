// One replicator whose effects are recorded. The test acts as its peers, disk and metadata.

import { elementAt } from "../../base/arrays.ts";
import type { Placement } from "../../contracts/log/copyset.ts";
import {
  epochContaining,
  type EpochRecord,
  type Gap,
  type PartitionEpochs,
  type VerifiedOffset,
  packEpochs,
} from "../../contracts/log/epochs.ts";
import {
  leaderEpoch,
  type NodeId,
  nodeId,
  offset,
  type Slot,
  slot as slotOf,
  toLogPosition,
} from "../../base/ids.ts";
import type { PeerWait } from "../../base/link_progress.ts";
import type { BatchOutcome, ReplicaBatch } from "../../contracts/log/replica_batch.ts";
import type { Proposal, ReplicationEffects } from "./effects.ts";
import type { PeerMessage } from "./messages.ts";
import { placementHashOf } from "./repair_window.ts";
import { Replicator } from "./replicator.ts";
import { type ReplicationLimits, replicationLimits } from "./settings.ts";

export const slot = slotOf(0);
export const e1 = leaderEpoch(1);
export const e2 = leaderEpoch(2);
export const e3 = leaderEpoch(3);

/** With several copysets, consecutive offsets go to consecutive copysets. */
export function placementOf(copysets: readonly (readonly number[])[], writeQuorum = 2): Placement {
  const width = elementAt(copysets, 0).length;
  const members = Int32Array.from(copysets.flat());
  const id = Number(members.join(""));
  const table = { id, strategy: "per_record_coordinator", width, members } as const;
  return { table, salt: 0, shift: 0, writeQuorum };
}

interface EpochsOptions {
  /** The end offsets of the sealed epochs. An open epoch follows them. */
  readonly ends?: readonly number[];
  readonly placement?: Placement;
  readonly leader?: number;
  readonly logStart?: number;
  /** Adds a last epoch, in which this node recovers the open one. */
  readonly recoveredBy?: number;
}

export function epochsOf(options: EpochsOptions = {}): PartitionEpochs {
  const { ends = [], placement = placementOf([[0, 1, 2]]), leader = 1, recoveredBy } = options;
  const shared = { leader: nodeId(leader), leaderIncarnation: 1, placement, lossPossible: false };
  const epochs = [0, ...ends].map((start, index): EpochRecord => {
    const record = { ...shared, epoch: leaderEpoch(index + 1), start: offset(start) };
    if (index === ends.length) return { ...record, state: "open", end: -1 };
    return { ...record, state: "sealed", end: offset(elementAt(ends, index)) };
  });
  if (recoveredBy !== undefined) {
    const record = {
      ...shared,
      epoch: leaderEpoch(epochs.length + 1),
      leader: nodeId(recoveredBy),
    };
    epochs.push({ ...record, state: "recovering", start: -1, end: -1 });
  }
  const current = leaderEpoch(epochs.length);
  const logStart = offset(options.logStart ?? 0);
  return {
    current,
    logStart,
    durability: "fsync",
    placement,
    reassignment: null,
    ...packEpochs(epochs),
  };
}

/** A batch of one record. */
export function batchAt(base: number, bytes = 10): ReplicaBatch {
  return { base: offset(base), count: 1, checksum: 7, batch: new Uint8Array(bytes) };
}

/** Lists `batchAt(base)` for each base offset. */
export function digestOf(...bases: number[]): Float64Array {
  return Float64Array.from(bases.flatMap((base) => [base, 1, 7]));
}

/** Node 0 of a cluster of six. */
export class Fixture {
  readonly replicator: Replicator;
  readonly proposals: Proposal[] = [];
  readonly gaps: Gap[] = [];
  /** The base offset of each staged batch. */
  readonly appended: number[] = [];
  /** Disk reads in flight, oldest first. */
  readonly reads: {
    readonly request: number;
    readonly from: number;
    readonly to: number;
    readonly shift?: number;
  }[] = [];
  verified: VerifiedOffset = { offset: 0, hash: 0 };
  isDiskFull = false;
  sendBufferRoom = Infinity;
  metadataPulls = 0;
  /** What follows each message from now on; see `inTransit`. */
  wait: PeerWait | null = null;
  readonly #sent: (PeerMessage & { readonly node: NodeId })[] = [];
  readonly #epochs = new Map<Slot, PartitionEpochs>();
  #staged = 0;
  #now = 0;

  readonly effects: ReplicationEffects = {
    machineOf: (node) => node,
    send: (node, message) => this.#sent.push({ ...message, node }),
    canSend: (_, bytes) => bytes <= this.sendBufferRoom,
    watch: () => this.wait,
    append: (_slot, _epoch, _highWatermark, { base }) => {
      if (this.isDiskFull) return null;
      this.appended.push(base);
      return toLogPosition(++this.#staged);
    },
    fence: () => (this.isDiskFull ? null : toLogPosition(++this.#staged)),
    readDigest: (request, _slot, _epoch, from, to, shift) =>
      this.reads.push({ request, from, to, shift }),
    readBatch: (request, _slot, _epoch, from) => this.reads.push({ request, from, to: from + 1 }),
    readBatches: (request, _slot, from, to) => this.reads.push({ request, from, to }),
    splitBatches: (_slot, run) => [run],
    setVerified: (_slot, _epoch, verified) => (this.verified = verified),
    truncate: () => {},
    trim: () => {},
    propose: (proposal) => this.proposals.push(proposal),
    reportGap: (_slot, gap) => this.gaps.push(gap),
    isGapRecorded: (_slot, node) => this.gaps.some((gap) => gap.node === node),
    pullMetadata: () => (this.metadataPulls += 1),
  };

  constructor(epochs: PartitionEpochs | null, limits: Partial<ReplicationLimits> = {}) {
    const self = { node: nodeId(0), incarnation: 1, state: "active", isLimbo: false } as const;
    this.replicator = new Replicator(self, { ...replicationLimits, ...limits }, []);
    for (let node = 0; node < 6; node += 1) this.register(node, 1);
    if (epochs !== null) this.apply(epochs);
  }

  /** The partitions that have repair left. */
  get pendingCount(): number {
    return this.replicator.repair.backlog().partitions;
  }

  register(node: number, incarnation: number, state: "active" | "fenced" = "active"): void {
    const record = { node: nodeId(node), incarnation, state, isLimbo: false } as const;
    this.replicator.applyNode(record, this.effects);
  }

  apply(epochs: PartitionEpochs, to: Slot = slot): void {
    this.#epochs.set(to, epochs);
    this.replicator.applyEpochs(to, epochs, this.effects);
  }

  /** A `placementHash` of 0 stands for that of the placement which this node knows. */
  receive(from: number, message: PeerMessage): void {
    if ("placementHash" in message && message.placementHash === 0) {
      const epochs = this.#epochs.get(message.slot);
      const placement = epochs && epochContaining(epochs, message.to - 1)?.placement;
      if (placement) message = { ...message, placementHash: placementHashOf(placement) };
    }
    this.replicator.receive(nodeId(from), message, this.effects);
  }

  tick(ms = replicationLimits.retryIntervalMs): void {
    this.#now += ms;
    this.replicator.tick(this.#now, this.effects);
  }

  /** The messages from now on make progress on their links, until the returned function is called. */
  inTransit(): () => void {
    const sentAt = this.#now;
    let arrivedAt = Infinity;
    this.wait = {
      idleMs: () => Math.max(0, this.#now - arrivedAt),
      delayMs: () => Math.min(this.#now, arrivedAt) - sentAt,
    };
    return () => {
      arrivedAt = this.#now;
      this.wait = null;
    };
  }

  sync(): void {
    const position = toLogPosition(this.#staged);
    this.replicator.onDiskProgress(position, position, this.effects);
  }

  /** Completes the oldest disk read. */
  finishDigest(
    digest: Float64Array | null,
    isConclusive = digest !== null,
    hasReadError = false,
  ): void {
    const { request } = elementAt(this.reads.splice(0, 1), 0);
    this.replicator.onDigest(request, digest, isConclusive, this.effects, hasReadError);
  }

  /** Completes the oldest disk read. */
  finishBatch(outcome: BatchOutcome): void {
    const { request } = elementAt(this.reads.splice(0, 1), 0);
    this.replicator.onBatchRead(request, outcome, this.effects);
  }

  /** Takes the sent messages, and responds to each probe like a member that has nothing pending. */
  updateWindows(): void {
    for (const message of this.takeSent())
      if (message.kind === "window-probe")
        this.receive(message.node, { ...message, kind: "window-update" });
  }

  /** Returns the messages sent since the last call, each with the `node` that it went to. */
  takeSent(kind?: PeerMessage["kind"]) {
    return this.#sent.splice(0).filter((message) => kind === undefined || message.kind === kind);
  }
}
