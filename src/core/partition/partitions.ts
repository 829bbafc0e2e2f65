// The copies of a node that is one of many: carries the replicator on the effects of the step, and
// tells the broker which partitions this node leads.
//
// A partition concerns this node while it leads it or is named in a table of its epochs. Then the
// store opens it, and only when what it holds is known does the replicator learn of the partition.
//
//   metadata -> changed(slot) -> open -> opened(slot) -> replicator.applied -> role
//   produce  -> replicator -> messages to the row (this node as well) -> committed
//
// Messages of this node to itself wait for the end of the step, as proposals do: many partitions
// that fail over together take one command.

import type { BatchCopy, CopyOutcome } from "../../base/replica_batch.ts";
import { assert } from "../../base/assert.ts";
import { hasMember, nodesetOf } from "../../base/copyset.ts";
import { concerns, type PartitionEpochs } from "../../base/epochs.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  type LeaderEpoch,
  type NodeId,
  none,
  type None,
  type Offset,
  offset,
  type Slot,
  type Ticket,
} from "../../base/ids.ts";
import { recentBytesMax, sealsPerCommandMax } from "../../base/limits.ts";
import type {
  HeadersOutcome,
  OpenedPartition,
  ReadOutcome,
  ReadPart,
  SidecarOutcome,
  SurveyOutcome,
} from "../../base/node_contract.ts";
import {
  type AnyMessage,
  decodeMessage,
  encodeMessage,
  type Leader,
  messageHeadBytes,
  type PeerMessage,
  type Producing,
  type Proposal,
  replicationLimits,
  type ReplicationEffects,
  Replicator,
  type Waiting,
} from "../replication/replication.ts";
import {
  batchBaseOffset,
  batchCrc,
  hasProducer,
  stampAppendTime,
  stampBatch,
} from "../../wire/batch.ts";
import type { Broker } from "../broker/broker.ts";
import { NearReads } from "../broker/fetch/follower_fetch.ts";
import { partitionOfMessage, stampName } from "../broker/partition_names.ts";
import { RecentBatches } from "./recent_batches.ts";
import { RemoteLookups } from "./time_lookups.ts";
import { RemoteProducers } from "./producer_loader.ts";
import { RemoteReads } from "./remote_reads.ts";

/** A batch of a client on its way to its copies. */
class Replicated implements Producing {
  readonly #replicas: Replicas;
  readonly #batch: Uint8Array;
  readonly #waiting: Waiting | null;
  constructor(replicas: Replicas, batch: Uint8Array, waiting: Waiting | null) {
    this.#replicas = replicas;
    this.#batch = batch;
    this.#waiting = waiting;
  }
  committed(slot: Slot, base: Offset, end: Offset): void {
    this.#replicas.committed(slot, base, end, this.#batch, this.#waiting);
  }
  failed(slot: Slot): void {
    this.#waiting?.failed(slot);
  }
}

/** Who waits for an offset to be committed that was handed out before. */
interface Later {
  readonly end: Offset;
  readonly waiting: Waiting;
}

const noRecords = new Uint8Array(0);

export class Replicas implements ReplicationEffects {
  readonly #broker: Broker;
  readonly reads: RemoteReads;
  readonly near: NearReads;
  readonly #producers: RemoteProducers;
  readonly #lookups: RemoteLookups;
  /** Null until this life of the node is registered. */
  #replicator: Replicator | null = null;
  /** Partitions that the store opens; with their epochs where they were there at the registration. */
  readonly #opening = new Map<Slot, PartitionEpochs | null>();
  readonly #opened = new Set<Slot>();
  /** The store could not open them: the next tick tries again. */
  readonly #unopened = new Map<Slot, PartitionEpochs | null>();
  /** What the broker knows of: an object that is another one has nothing to do with the last. */
  readonly #leaders = new Map<Slot, Leader>();
  /** The newest epoch of a partition whose possible loss was told. */
  readonly #lossTold = new Map<Slot, number>();
  /** Where the highest lost range ends that a reader was led over. */
  readonly #lostTold = new Map<Slot, number>();
  readonly #later = new Map<Slot, Later[]>();
  /** Partitions of which this life has stored a batch of an idempotent producer. */
  readonly #idempotent = new Set<Slot>();
  /** Partitions that are led here and whose records lie on other nodes only. */
  readonly #elsewhere = new Set<Slot>();
  readonly #recent = new RecentBatches(recentBytesMax);
  #own: AnyMessage[] = [];
  #proposals: Proposal[] = [];
  /** What partitions propose between two ticks goes together: one entry for many of them. */
  #proposedAt = -1;
  #written = 0 as Ticket; // proof: nothing was appended yet
  #durable = 0 as Ticket; // proof: nothing was appended yet
  readonly #head = new Uint8Array(messageHeadBytes);
  readonly #headView = new DataView(this.#head.buffer);

  constructor(broker: Broker) {
    this.#broker = broker;
    this.reads = new RemoteReads(broker, (to, message) => this.send(to, message));
    this.near = new NearReads(broker, this);
    this.#producers = new RemoteProducers(broker, (to, message) => this.send(to, message));
    this.#lookups = new RemoteLookups(broker, (to, message) => this.send(to, message));
  }

  nodeChanged(node: NodeId): void {
    const { image, settings } = this.#broker;
    const known = image.nodeOf(node);
    if (known === undefined) return this.#replicator?.nodeGone(node);
    if (this.#replicator !== null) return this.#replicator.nodeApplied(known, this);
    if (node !== settings.nodeId || known.life !== settings.life) return;
    const replicator = new Replicator(known, replicationLimits, []);
    this.#replicator = replicator;
    replicator.appended(this.#written, this.#durable, this);
    for (const each of image.nodes()) replicator.nodeApplied(each, this);
    for (let at = 0; at < image.slotCount; at += 1) {
      const slot = at as Slot; // proof: below slotCount
      if (image.slotTopic(slot) === undefined) continue;
      if (this.concerns(slot)) this.#open(slot, image.epochsOf(slot));
    }
    replicator.tick(this.#broker.now, this);
  }

  partitionChanged(slot: Slot): void {
    if (this.#replicator === null || this.#opening.has(slot) || this.#unopened.has(slot)) return;
    if (!this.concerns(slot)) return this.#leave(slot);
    if (!this.#opened.has(slot)) return this.#open(slot, null);
    this.#apply(this.#replicator, slot, this.#broker.image.epochsOf(slot));
    this.near.changed(slot);
  }

  /** No epoch that is remembered has a copy here any more. */
  #leave(slot: Slot): void {
    if (!this.#opened.has(slot)) return;
    this.removed(slot);
    this.#broker.notLed(slot);
    this.#broker.effects.remove(slot);
  }

  removed(slot: Slot): void {
    this.#opening.delete(slot);
    this.#unopened.delete(slot);
    this.#opened.delete(slot);
    this.#replicator?.removed(slot);
    this.#idempotent.delete(slot);
    this.near.removed(slot);
    this.reads.ceased(slot);
    // Who reads near his rack looks for batches where nobody leads.
    this.#lookups.ceased(slot);
    this.#cease(slot);
    this.#producers.removed(slot);
  }

  /** This node leads the partition, or a table of an epoch that is remembered names it. */
  concerns(slot: Slot): boolean {
    const { image, settings } = this.#broker;
    return concerns(image.epochsOf(slot), settings.nodeId);
  }

  /** The store has it open. */
  keeps(slot: Slot): boolean {
    return this.#opened.has(slot);
  }

  /** Where a reader in this rack should read what this node leads; -1 = here. */
  nearest(slot: Slot, rack: string, turn: number): NodeId | None {
    const leader = this.#leaders.get(slot);
    if (leader === undefined) return none;
    return this.near.nearest(slot, rack, turn, (node) => leader.keepsUp(node));
  }

  committedTo(slot: Slot): Offset {
    return this.#replicator?.member.highWatermarkOf(slot) ?? offset(0);
  }

  /** Which part of the partition's records lies on each of its nodes. */
  shareOf(slot: Slot): number {
    const { table } = this.#broker.image.placementOf(slot);
    return table.width / nodesetOf(table).length;
  }

  #open(slot: Slot, registered: PartitionEpochs | null): void {
    const { image, effects } = this.#broker;
    const topic = image.slotTopic(slot);
    assert(topic !== undefined, "a partition that is opened has a topic");
    this.#opening.set(slot, registered);
    effects.open(slot, topic.id, image.slotPartition(slot));
  }

  opened(slot: Slot, found: OpenedPartition | null): void {
    const registered = this.#opening.get(slot);
    if (registered === undefined) return; // the topic is gone
    this.#opening.delete(slot);
    if (found === null) {
      this.#unopened.set(slot, registered);
      return;
    }
    assert(this.#replicator !== null, "partitions are opened for a replicator");
    this.#opened.add(slot);
    // Its copies have gone elsewhere while the store opened it.
    if (!this.concerns(slot)) return this.#leave(slot);
    const { fence, highWatermark, isDamaged } = found;
    const epoch = Math.max(found.epoch, 0);
    this.#replicator.member.recovered({ slot, fence, epoch, highWatermark });
    if (isDamaged) this.#replicator.member.fenceLost(slot, this.#broker.image.epochOf(slot));
    if (registered !== null) this.#replicator.registered(slot, registered, this);
    this.#broker.retain(slot);
    this.#apply(this.#replicator, slot, this.#broker.image.epochsOf(slot));
  }

  #apply(replicator: Replicator, slot: Slot, epochs: PartitionEpochs): void {
    replicator.applied(slot, epochs, this);
    this.#tellLoss(slot, epochs);
    const { partitions, settings, image } = this.#broker;
    const logStart = image.logStartOf(slot);
    const leader = replicator.leaderOf(slot);
    if (leader !== this.#leaders.get(slot)) this.#cease(slot);
    if (leader === undefined) {
      if (image.leaderOf(slot) !== settings.nodeId) this.#broker.notLed(slot);
      return;
    }
    if (this.#leaders.has(slot)) {
      this.#place(slot, epochs);
      partitions.bumped(slot, epochs.current);
      partitions.trimmed(slot, logStart);
      return;
    }
    this.#leaders.set(slot, leader);
    this.#place(slot, epochs);
    partitions.leads(slot, epochs.current, logStart, leader.end);
    this.#broker.led(slot);
    if (this.#idempotent.has(slot)) this.#broker.producers.expect(slot);
  }

  /** A recovery gave up offsets that no node holds any more: its leader says which partition it was. */
  #tellLoss(slot: Slot, { epochs }: PartitionEpochs): void {
    const [ended, current] = epochs.slice(-2);
    if (ended?.lossPossible !== true || current?.leader !== this.#broker.settings.nodeId) return;
    if (ended.epoch <= (this.#lossTold.get(slot) ?? 0)) return;
    this.#lossTold.set(slot, ended.epoch);
    const { image, effects } = this.#broker;
    effects.log("error", "records-may-be-lost", {
      topic: image.slotTopic(slot)?.name ?? "",
      partition: image.slotPartition(slot),
      fromOffset: ended.end,
      epoch: ended.epoch,
      because: "all nodes that held them have lost what was not synced",
    });
  }

  #place(slot: Slot, epochs: PartitionEpochs): void {
    const { table } = epochs.epochs.at(-1)?.placement ?? epochs.placement;
    if (!hasMember(table, this.#broker.settings.nodeId)) this.#elsewhere.add(slot);
    else if (this.#elsewhere.delete(slot)) this.#recent.drop(slot);
  }

  #cease(slot: Slot): void {
    if (!this.#leaders.delete(slot)) return;
    this.#elsewhere.delete(slot);
    this.#recent.drop(slot);
    this.#broker.partitions.ceased(slot);
    const later = this.#later.get(slot) ?? [];
    this.#later.delete(slot);
    for (const { waiting } of later) waiting.failed(slot);
    this.reads.ceased(slot);
    this.#producers.ceased(slot);
    this.#lookups.ceased(slot);
    this.#broker.ceased(slot);
  }

  /** Kafka's code for a batch that cannot be taken now, or 0. */
  refusal(slot: Slot, bytes: number): number {
    switch (this.#replicator?.takes(slot, bytes) ?? "not-leader") {
      case "taken":
        return ErrorCode.NONE;
      case "full":
        return ErrorCode.NOT_ENOUGH_REPLICAS;
      case "not-leader":
        return ErrorCode.NOT_LEADER_OR_FOLLOWER;
    }
  }

  /** A checked batch, where `refusal` has none. Its offsets are those behind all that came before. */
  produce(
    slot: Slot,
    batch: Uint8Array,
    count: number,
    logAppendTime: number,
    waiting: Waiting | null,
  ): void {
    assert(this.#replicator !== null, "only a registered node leads");
    // Kept until every member has it; what was received is valid during the step only.
    const own = new Uint8Array(batch);
    const view = new DataView(own.buffer);
    if (logAppendTime !== -1) stampAppendTime(own, view, 0, logAppendTime);
    const producing = new Replicated(this, own, waiting);
    const produced = this.#replicator.produce(slot, count, batchCrc(view, 0), own, producing, this);
    assert(produced === "taken", "a batch is produced where it is taken");
  }

  committed(
    slot: Slot,
    base: Offset,
    end: Offset,
    batch: Uint8Array,
    waiting: Waiting | null,
  ): void {
    if (this.#elsewhere.has(slot)) {
      stampBatch(new DataView(batch.buffer), 0, base, this.#broker.partitions.epochOf(slot));
      this.#recent.add(slot, base, end, batch);
    }
    this.#broker.committed(slot, end, batch.byteLength, waiting);
    const later = this.#later.get(slot);
    if (later === undefined) return;
    const done = later.filter((each) => each.end <= end);
    if (done.length === 0) return;
    if (done.length === later.length) this.#later.delete(slot);
    else
      this.#later.set(
        slot,
        later.filter((each) => each.end > end),
      );
    for (const each of done) each.waiting.committed(slot, each.end);
  }

  /** Tells `waiting` when everything below `end` is committed. */
  whenCommitted(slot: Slot, end: Offset, waiting: Waiting): void {
    const later = this.#later.get(slot);
    if (later === undefined) this.#later.set(slot, [{ end, waiting }]);
    else later.push({ end, waiting });
  }

  /**
   * Fills in what the disk of this node does not hold, as far as `bytesMax` reaches. Records that were
   * found are valid during the step only, so they are copied while others are fetched.
   */
  complete(
    parts: readonly ReadPart[],
    bytesMax: number,
    outcomes: readonly ReadOutcome[],
    done: (outcomes: readonly ReadOutcome[]) => void,
  ): void {
    const isHere = ({ status }: ReadOutcome): boolean =>
      status === "ok" || status === "out-of-range";
    if (outcomes.every(isHere)) return done(outcomes);
    const whole: ReadOutcome[] = outcomes.map((each) => ({
      ...each,
      records: new Uint8Array(each.records),
    }));
    let missing = 1;
    const finished = (): void => {
      missing -= 1;
      if (missing === 0) done(whole);
    };
    let left = bytesMax;
    let isFirst = true;
    for (const [i, asked] of parts.entries()) {
      const own = outcomes[i];
      assert(own !== undefined, "a read brings an outcome for each part");
      if (isHere(own)) {
        left -= own.records.byteLength;
        isFirst &&= own.records.byteLength === 0;
        continue;
      }
      if (left <= 0 && !isFirst) {
        whole[i] = { status: "ok", records: noRecords, nextOffset: asked.offset };
        continue;
      }
      isFirst = false;
      const part = { ...asked, bytesMax: Math.max(0, Math.min(asked.bytesMax, left)) };
      const recent = this.#recent.read(part.slot, part.offset, part.limit, part.bytesMax);
      if (recent !== null) {
        const { records, next } = recent;
        whole[i] = { status: "ok", records, nextOffset: offset(next) };
        left -= records.byteLength;
        continue;
      }
      // Each brings one batch at least, which may be more.
      left -= Math.max(1, part.bytesMax);
      missing += 1;
      this.#readElsewhere(part, own, (outcome) => {
        whole[i] = { ...outcome, records: new Uint8Array(outcome.records) };
        finished();
      });
    }
    finished();
  }

  /**
   * Where no node has a record that was committed, a topic at durability "os" goes on with the next one
   * that there is: after a power cut of all nodes that is what it has promised. Any other topic says
   * that records are missing.
   */
  #readElsewhere(part: ReadPart, own: ReadOutcome, done: (outcome: ReadOutcome) => void): void {
    this.reads.read(part, own, (outcome) => {
      const { slot, offset: from, limit } = part;
      const isLost = outcome.status === "absent" && !this.#broker.syncs(slot);
      if (!isLost) return done(outcome);
      this.lookup(slot, "timestamp", Number.MIN_SAFE_INTEGER, from, limit, (next) => {
        if (next.status !== "ok") return done({ ...outcome, status: "failed" });
        if (next.records.byteLength === 0) return done({ ...outcome, status: "ok" });
        const { buffer, byteOffset } = next.records;
        const to = offset(batchBaseOffset(new DataView(buffer, byteOffset), 0));
        this.#tellLost(slot, from, to);
        const rest = { ...part, offset: to };
        this.#broker.readOwn([rest], part.bytesMax, ([found]) => {
          assert(found !== undefined, "a read brings an outcome for each part");
          if (found.status === "ok") done(found);
          else this.reads.read(rest, found, done);
        });
      });
    });
  }

  /** Once for each place, whoever reads there. */
  #tellLost(slot: Slot, from: Offset, to: Offset): void {
    if ((this.#lostTold.get(slot) ?? -1) >= to) return;
    this.#lostTold.set(slot, to);
    const { image, effects } = this.#broker;
    effects.log("error", "records-lost", {
      topic: image.slotTopic(slot)?.name ?? "",
      partition: image.slotPartition(slot),
      fromOffset: from,
      toOffset: to,
      because: "no node had synced them when the power was cut",
    });
  }

  tick(now: number, intervalMs?: number): void {
    for (const [slot, registered] of this.#unopened) this.#open(slot, registered);
    this.#unopened.clear();
    this.reads.tick(now);
    this.#producers.tick(now);
    this.#lookups.tick(now);
    this.near.tick(now);
    this.#replicator?.tick(now, this, intervalMs);
  }

  appended(written: Ticket, durable: Ticket): void {
    this.#written = written;
    this.#durable = durable;
    this.#replicator?.appended(written, durable, this);
  }

  damaged(slot: Slot): void {
    this.#replicator?.damaged(slot);
  }

  surveyed(request: number, { digest, isCertain }: SurveyOutcome): void {
    this.#replicator?.surveyed(request, digest, isCertain, this);
  }

  copyRead(request: number, outcome: CopyOutcome): void {
    this.#replicator?.copyRead(request, outcome, this);
  }

  /** From another node; the bytes are valid during the step. */
  received(from: NodeId, bytes: Uint8Array): void {
    const slot = partitionOfMessage(this.#broker.image, bytes);
    // A topic that is not known here yet: whoever waits for an answer asks again.
    if (slot === null) return;
    const message = decodeMessage(bytes, slot);
    if (message === null) {
      this.#broker.effects.log("error", "peer-message-malformed", {
        from,
        bytes: bytes.byteLength,
      });
      return;
    }
    this.#receive(from, message);
  }

  #receive(from: NodeId, message: AnyMessage): void {
    switch (message.kind) {
      case "read-answer":
        return this.reads.answered(from, message.request, message.answer);
      case "sidecar":
      case "sidecar-ask":
      case "headers-ask":
        // What the store has not opened yet is asked for again.
        if (!this.#opened.has(message.slot)) return;
        return this.#producers.received(from, message);
      case "sidecar-told":
      case "headers-told":
        return this.#producers.received(from, message);
      case "lookup-ask":
        if (!this.#opened.has(message.slot)) return;
        return this.#lookups.received(from, message);
      case "lookup-told":
        return this.#lookups.received(from, message);
      case "word-ask":
        return this.send(from, { ...message, kind: "word" });
      case "word":
        return this.#broker.lostLeaders.heard(from, message.request);
      case "copied":
        return this.#replicator?.receive(from, ownCopy(message), this);
      case "release":
        if (this.near.answered(from, message)) return;
        this.#replicator?.receive(from, message, this);
        return this.near.heard(message.slot, 0);
      case "store":
        this.#replicator?.receive(from, message, this);
        return this.near.heard(message.slot, message.batch.byteLength);
      case "seal":
      case "recovery-store":
      case "copy-out":
      case "list":
      case "read":
        // They need the store at once. Who asks may know older or newer metadata than this node.
        if (!this.#opened.has(message.slot)) return;
        return this.#replicator?.receive(from, message, this);
      default:
        return this.#replicator?.receive(from, message, this);
    }
  }

  lookup(...of: Parameters<RemoteLookups["find"]>): void {
    this.#lookups.find(...of);
  }

  loadProducers(...of: Parameters<RemoteProducers["load"]>): void {
    this.#producers.load(...of);
  }

  writeProducers(slot: Slot, state: Uint8Array): void {
    const at = this.#broker.partitions.endOf(slot);
    const committed = (): void => this.#producers.write(slot, at, state);
    this.whenCommitted(slot, at, { committed, failed: () => {} });
  }

  sidecarRead(slot: Slot, outcome: SidecarOutcome): void {
    this.#producers.sidecarRead(slot, outcome, this.#isWhole(slot));
  }

  headersRead(slot: Slot, outcome: HeadersOutcome): void {
    this.#producers.headersRead(slot, outcome, this.#isWhole(slot));
  }

  /** What this node does not hold of the partition it has not lost. */
  #isWhole(slot: Slot): boolean {
    return this.#replicator?.member.inLimbo(slot) === 0;
  }

  /** What the step has left to do: messages of this node to itself, then its proposals. */
  end(): void {
    while (this.#own.length > 0) {
      const own = this.#own;
      this.#own = [];
      for (const message of own) this.#receive(this.#broker.settings.nodeId, message);
    }
    if (this.#proposals.length > 0 && this.#broker.now > this.#proposedAt) this.#propose();
  }

  #propose(): void {
    const { image } = this.#broker;
    const proposals = this.#proposals;
    this.#proposals = [];
    this.#proposedAt = this.#broker.now;
    const name = (slot: Slot) => {
      const topic = image.slotTopic(slot)?.id;
      return topic === undefined ? null : { topic, partition: image.slotPartition(slot) };
    };
    for (let from = 0; from < proposals.length; from += sealsPerCommandMax) {
      const some = proposals.slice(from, from + sealsPerCommandMax);
      const seals = [];
      const bumps = [];
      const resigns = [];
      const gathered = [];
      for (const each of some) {
        if (each.kind === "repaired") {
          this.#broker.propose(each, () => {});
          continue;
        }
        const named = name(each.slot);
        if (named === null) continue;
        if (each.kind === "commit-seal") seals.push({ ...named, ...each, epoch: each.by });
        else if (each.kind === "soft-bump") bumps.push({ ...named, ...each });
        else if (each.kind === "gathered") gathered.push({ ...named, ...each });
        else resigns.push({ ...named, epoch: each.epoch });
      }
      if (seals.length > 0) this.#broker.propose({ kind: "commit-seals", seals }, () => {});
      if (bumps.length > 0) this.#broker.propose({ kind: "soft-bumps", bumps }, () => {});
      if (resigns.length > 0) this.#broker.propose({ kind: "resigns", resigns }, () => {});
      const [first] = gathered;
      if (first !== undefined) this.#broker.propose({ ...first, partitions: gathered }, () => {});
    }
  }

  send(to: NodeId, message: AnyMessage): void {
    if (to === this.#broker.settings.nodeId) {
      this.#own.push(message);
      return;
    }
    const payload = encodeMessage(message, this.#headView);
    stampName(this.#broker.image, message.slot, this.#head);
    this.#broker.effects.transmit(to, this.#head, payload);
  }

  append(slot: Slot, epoch: LeaderEpoch, highWatermark: Offset, copy: BatchCopy): Ticket | null {
    const { base, count, checksum, batch } = copy;
    const { effects } = this.#broker;
    if (!this.#broker.hasCredit(batch.byteLength)) return null;
    if (hasProducer(batch)) this.#idempotent.add(slot);
    const sync = this.#broker.syncs(slot);
    this.#broker.spend(batch.byteLength);
    return effects.appendCopy(slot, epoch, base, count, highWatermark, checksum, sync, batch);
  }

  fence(slot: Slot, epoch: LeaderEpoch): Ticket | null {
    return this.#broker.effects.fence(slot, epoch);
  }

  survey(request: number, slot: Slot, epoch: LeaderEpoch, from: Offset, to: Offset): void {
    const level = this.#broker.syncs(slot) ? "fsync" : "os";
    this.#broker.effects.survey(request, slot, epoch, from, to, level);
  }

  readCopy(request: number, slot: Slot, epoch: LeaderEpoch, base: Offset): void {
    this.#broker.effects.readCopy(request, slot, epoch, base);
  }

  readRun(request: number, slot: Slot, at: Offset, limit: Offset, bytesMax: number): void {
    this.#broker.effects.readRun(request, slot, at, limit, bytesMax);
  }

  drop(slot: Slot, epoch: LeaderEpoch, from: Offset): void {
    this.#broker.effects.drop(slot, epoch, from);
  }

  trim(slot: Slot, logStart: Offset): void {
    this.#broker.effects.trim(slot, logStart);
  }

  propose(proposal: Proposal): void {
    // What is too early is said again until the metadata has it.
    if (proposal.kind === "repaired" && this.#opening.size + this.#unopened.size > 0) return;
    if (proposal.kind === "gathered" && !this.#producers.follow(proposal.slot, proposal.since))
      return;
    this.#proposals.push(proposal);
  }

  /** The leader of the metadata log sends what it commits at once: there is nothing to ask for. */
  pullMetadata(): void {}
}

/** A recovery keeps what it was sent, and the bytes are valid during the step only. */
function ownCopy(message: Extract<PeerMessage, { kind: "copied" }>): PeerMessage {
  const { copy } = message;
  return copy === null
    ? message
    : { ...message, copy: { ...copy, batch: new Uint8Array(copy.batch) } };
}
