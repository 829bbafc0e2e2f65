// The broker: what a Kafka request means. Each API has a file `NN_name.ts` with a `plan` function;
// this class is what they stand on: the committed metadata, the partitions, the effects of the
// current step, and the continuations that wait for an input.
//
// Continuations are closures, one per administrative request or partition open. The paths of produce
// and fetch wait on objects of their own (Waiting, parked fetches) and allocate none.

import { assert } from "../../base/assert.ts";
import type { Command, Outcome, OutcomeOf } from "../../base/commands.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { frameOverheadBytes, openWaitMsMax, sidecarOverheadBytes } from "../../base/limits.ts";
import {
  type NodeId,
  none,
  type Offset,
  offset,
  offsetAdd,
  type PartitionIndex,
  type Slot,
  type Ticket,
  type TopicId,
} from "../../base/ids.ts";
import type {
  Call,
  Effects,
  Input,
  LookupBy,
  OpenedPartition,
  ReadOutcome,
  ReadPart,
} from "../../base/node_contract.ts";
import { Random } from "../../base/random.ts";
import type { Settings } from "../../base/settings.ts";
import type { ApiName } from "../../wire/apis.ts";
import { ClusterImage, type MetadataChange } from "../metadata/metadata.ts";
import {
  CommitQueue,
  Partitions,
  PartitionState,
  type Waiting,
} from "../replication/replication.ts";
import { type PartitionCounts, partitionCounts } from "./api/admin.ts";
import { Fetches } from "./fetch/fetches.ts";
import { Groups } from "../coordinator/groups.ts";
import { ProducerStates } from "../partition/producer_state.ts";
import { LostLeaders } from "./lost_leaders.ts";
import { MetadataNow } from "./metadata_now.ts";
import { Replicas } from "../partition/partitions.ts";
import { TopicCounts } from "./topic_counts.ts";
import { readMetadata } from "../../wire/metadata_records.ts";

/** One Kafka API: registered in apis.ts, which is what ApiVersions advertises. */
export interface ApiEntry {
  /** Name of the table in proto/kafka; key and versions come from there. */
  readonly name: ApiName;
  plan(broker: Broker, call: Call): void;
}

/** Ties the types of request and response to the name of a table. */
export function entry<Q, R>(
  name: ApiName,
  plan: (broker: Broker, call: Call<Q, R>) => void,
): ApiEntry {
  return { name, plan: (broker, call) => plan(broker, call as Call<Q, R>) }; // proof: the server decodes by this name
}

/** One line of ApiVersions. */
export interface ApiRange {
  readonly apiKey: number;
  readonly minVersion: number;
  readonly maxVersion: number;
}

/** How often idle producers are looked for. */
const producerScanMs = 600_000;
/** Partitions opened in the background per tick, so that retention reaches all of them. */
const opensPerTick = 64;
/** Epochs opened by one metadata entry. */
const sealsPerCommand = 4096;

/** Who waits for a partition to open. */
interface Opening {
  readonly since: number;
  readonly waiting: ((code: number) => void)[];
}

type Seal = Extract<Command, { kind: "commit-seals" }>["seals"][number];

function isKept(slot: Slot | undefined, replicas: Replicas | null): boolean {
  return slot !== undefined && (replicas === null || replicas.concerns(slot));
}

/** A request that is answered by then, whatever became of it. */
export interface Expiring {
  /** In the milliseconds of `now`. */
  readonly deadline: number;
  expire(): void;
}

/** Tells one continuation that its batch is committed. */
class OwnAppend implements Waiting {
  readonly #done: (code: number) => void;
  constructor(done: (code: number) => void) {
    this.#done = done;
  }
  committed(): void {
    this.#done(ErrorCode.NONE);
  }
  failed(): void {
    this.#done(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  }
}

export class Broker {
  readonly settings: Settings;
  readonly image: ClusterImage;
  readonly partitions = new Partitions();
  readonly fetches: Fetches;
  readonly groups: Groups;
  readonly producers: ProducerStates;
  readonly metadataNow = new MetadataNow(this);
  readonly topicCounts = new TopicCounts(this);
  /** Null: this node has no others, and keeps its records without a message. */
  readonly replicas: Replicas | null;
  readonly random: Random;
  /** What ApiVersions answers. */
  readonly ranges: readonly ApiRange[];
  /** Monotonic milliseconds of the newest tick. */
  now = 0;
  /** Unix milliseconds of the newest tick. */
  wall = 0;
  /** False while the disk is full or failed: nothing is appended. */
  takesWrites = true;
  /** False while no leader of the metadata is heard: topics cannot change, and nobody takes over. */
  hasController = true;
  /** Bytes that this process has appended to the log of the node, frames included. */
  appendedBytes = 0;

  #effects: Effects | null = null;
  #credit = 0;
  #lastTicket = 0 as Ticket; // proof: nothing was appended yet
  readonly #synced = new CommitQueue();
  readonly #unsynced = new CommitQueue();
  readonly expiring = new Set<Expiring>();
  readonly lostLeaders = new LostLeaders((leader, slot, request) => {
    this.replicas?.send(leader, { kind: "word-ask", slot, request });
  });
  readonly #opening = new Map<Slot, Opening>();
  #seals: Seal[] = [];
  /** The metadata took them not: the next tick asks again. A seal that is taken twice changes nothing. */
  #refusedSeals: Seal[] = [];
  #request = 0;
  readonly #proposals = new Map<number, (outcome: Outcome) => void>();
  readonly #reads = new Map<number, (parts: readonly ReadOutcome[]) => void>();
  readonly #lookups = new Map<number, (outcome: ReadOutcome) => void>();
  #openCursor = 0;
  #expireAt = 0;

  constructor(settings: Settings, ranges: readonly ApiRange[]) {
    this.settings = settings;
    this.ranges = ranges;
    this.image = new ClusterImage(settings);
    this.random = new Random(settings.seed, 1);
    this.fetches = new Fetches(this);
    this.groups = new Groups(this);
    this.producers = new ProducerStates(this);
    this.replicas = settings.isClustered ? new Replicas(this) : null;
  }

  /** Every node passes on what is for the leader of the metadata, so each says that it is the one. */
  get controller(): NodeId | typeof none {
    return this.hasController ? this.settings.nodeId : none;
  }

  /** Effects of the current step. */
  get effects(): Effects {
    assert(this.#effects !== null, "effects exist during a step only");
    return this.#effects;
  }

  /** Bytes that the disk will take now. */
  get credit(): number {
    return this.#credit;
  }

  begin(effects: Effects): void {
    this.#effects = effects;
  }

  /** Everything but requests, which go to their API's file. */
  take(input: Exclude<Input, { kind: "request" }>): void {
    switch (input.kind) {
      case "tick":
        return this.#tick(input.now, input.wall, input.intervalMs);
      case "closed":
        return this.fetches.closed(input.connection);
      case "appended":
        return this.#appended(input.written, input.durable, input.credit);
      case "opened":
        if (this.replicas !== null) return this.replicas.opened(input.slot, input.partition);
        return this.#opened(input.slot, input.partition);
      case "read-done":
        return this.#readDone(input.request, input.parts);
      case "looked-up":
        return this.#lookedUp(input.request, input.outcome);
      case "sidecar-read":
        if (this.replicas !== null) return this.replicas.sidecarRead(input.slot, input.outcome);
        return this.producers.sidecarRead(input.slot, input.outcome);
      case "headers-read":
        if (this.replicas !== null) return this.replicas.headersRead(input.slot, input.outcome);
        return this.producers.headersRead(input.slot, input.outcome);
      case "disk-state":
        this.takesWrites = input.takesWrites;
        return;
      case "controller-state":
        this.hasController = input.hasController;
        return;
      case "configured":
        return this.image.configs.restate(input.texts);
      case "damaged":
        return this.replicas?.damaged(input.slot);
      case "trim-due":
        return this.#trimDue(input.slot, input.offset);
      case "proposed":
        return this.#proposed(input.request, input.outcome);
      case "metadata":
        return this.#metadata(input.batches);
      case "peer":
        return this.replicas?.received(input.from, input.message);
      case "surveyed":
        return this.replicas?.surveyed(input.request, input.outcome);
      case "copy-read":
        return this.replicas?.copyRead(input.request, input.outcome);
    }
  }

  /** Sends what the step gathered. */
  end(): void {
    this.replicas?.end();
    while (this.#seals.length > 0) {
      const seals = this.#seals.splice(0, sealsPerCommand);
      this.propose({ kind: "commit-seals", seals }, ({ kind }) => {
        if (kind === "refused") for (const seal of seals) this.#refusedSeals.push(seal);
      });
    }
    this.#effects = null;
  }

  reply<Q, R>(call: Call<Q, R>, response: R, waited = false): void {
    this.effects.reply(call, response, waited);
  }

  /** Proposes a metadata command; `done` runs in a later step, after its metadata is applied here. */
  propose<C extends Command>(command: C, done: (outcome: OutcomeOf<C>) => void): void {
    this.#request += 1;
    this.#proposals.set(this.#request, done as (outcome: Outcome) => void); // proof: outcomes come back by request
    this.effects.propose(this.#request, command);
  }

  /**
   * Runs `then` with 0 once the partition is open here (at once when it is), or with Kafka's code
   * when it cannot be opened or another node leads it.
   */
  whenOpen(slot: Slot, then: (code: number) => void): void {
    const state = this.partitions.stateOf(slot);
    if (state === PartitionState.open) return then(ErrorCode.NONE);
    if (state === PartitionState.removed) return then(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
    if (!this.leads(slot)) return then(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    const opening = this.#opening.get(slot);
    if (opening === undefined) this.#opening.set(slot, { since: this.now, waiting: [then] });
    else opening.waiting.push(then);
    if (state === PartitionState.closed && this.replicas === null) this.#open(slot);
  }

  /** The metadata names this node as the leader; its epoch may still recover. */
  leads(slot: Slot): boolean {
    return this.replicas === null || this.image.leaderOf(slot) === this.settings.nodeId;
  }

  /** This node leads the partition from now on, and its epoch is open. */
  led(slot: Slot): void {
    this.#finishOpen(slot, ErrorCode.NONE);
    this.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
  }

  /** Another node leads it. */
  notLed(slot: Slot): void {
    this.#finishOpen(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
  }

  /** This node led it until now. */
  ceased(slot: Slot): void {
    this.producers.removed(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
    this.groups.ceased(slot);
    this.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
  }

  /** True when the disk takes a batch of this size now. */
  hasCredit(bytes: number): boolean {
    return this.takesWrites && this.#credit >= bytes + frameOverheadBytes;
  }

  /** A frame with so many bytes was handed to the disk. */
  spend(bytes: number): void {
    this.#credit -= bytes + frameOverheadBytes;
    this.appendedBytes += bytes + frameOverheadBytes;
  }

  /** Kafka's code when a batch of this size cannot be appended now, or 0. */
  refusalOf(slot: Slot, bytes: number): number {
    if (this.replicas !== null) return this.replicas.refusal(slot, bytes);
    return this.hasCredit(bytes) ? ErrorCode.NONE : ErrorCode.KAFKA_STORAGE_ERROR;
  }

  /**
   * Appends one checked batch to an open partition and queues it for commit. The caller has asked
   * `refusalOf`. Returns the first offset.
   */
  append(
    slot: Slot,
    batch: Uint8Array,
    count: number,
    maxTimestamp: number,
    logAppendTime: number,
    sync: boolean,
    waiting: Waiting | null,
  ): Offset {
    const partitions = this.partitions;
    const base = partitions.assign(slot, count, maxTimestamp);
    this.topicCounts.produced(slot, count, batch.byteLength);
    if (this.replicas !== null) {
      this.replicas.produce(slot, batch, count, logAppendTime, waiting);
      return base;
    }
    assert(this.hasCredit(batch.byteLength), "an append stays within the credit");
    this.spend(batch.byteLength);
    const ticket = this.effects.append(
      slot,
      partitions.epochOf(slot),
      base,
      count,
      partitions.highWatermarkOf(slot),
      logAppendTime,
      sync,
      batch,
    );
    assert(ticket > this.#lastTicket, "every append gets a higher ticket");
    this.#lastTicket = ticket;
    const queue = sync ? this.#synced : this.#unsynced;
    queue.push(slot, offsetAdd(base, count), ticket, batch.byteLength, waiting);
    return base;
  }

  /**
   * Tells `waiting` once everything that is staged now is committed: for a duplicate of a batch that
   * may still be on its way.
   */
  afterStaged(slot: Slot, end: Offset, sync: boolean, waiting: Waiting): void {
    if (this.replicas !== null) return this.replicas.whenCommitted(slot, end, waiting);
    const queue = sync ? this.#synced : this.#unsynced;
    queue.push(slot, end, this.#lastTicket, 0, waiting);
  }

  /**
   * Appends one batch of our own (built by wire, base offset 0) to an open partition. `done` runs
   * with 0 once it is committed; calls complete in order. False when the disk takes nothing now:
   * nothing was appended and `done` will not run.
   */
  appendOwn(slot: Slot, batch: Uint8Array, count: number, done: (code: number) => void): boolean {
    if (this.refusalOf(slot, batch.byteLength) !== ErrorCode.NONE) return false;
    this.append(slot, batch, count, this.wall, -1, this.syncs(slot), new OwnAppend(done));
    return true;
  }

  /**
   * Puts the state of a partition's producers behind everything that was appended to it. False when
   * the disk does not take `bytesMax` now: nothing was appended.
   */
  appendSidecar(slot: Slot, bytesMax: number, state: () => Uint8Array): boolean {
    if (this.replicas !== null) {
      this.replicas.writeProducers(slot, state());
      return true;
    }
    if (!this.hasCredit(bytesMax + sidecarOverheadBytes)) return false;
    const bytes = state();
    assert(bytes.byteLength <= bytesMax, "a state stays within its bound");
    this.spend(bytes.byteLength + sidecarOverheadBytes);
    this.effects.sidecar(slot, this.partitions.endOf(slot), bytes);
    return true;
  }

  /** True when the partition's topic wants its batches on stable storage before the answer. */
  syncs(slot: Slot): boolean {
    const topic = this.image.slotTopic(slot);
    return (topic?.durability ?? this.settings.durability) === "fsync";
  }

  /** What of the cluster's partitions is led and copied, as this node knows it. */
  partitionCounts(): PartitionCounts {
    return partitionCounts(this);
  }

  /**
   * One read, from this node's disk or from whoever has the records. `done` runs in a later step, and
   * the records are valid only while it runs. `connection` = who will be sent them; 0 = nobody.
   */
  read(
    parts: readonly ReadPart[],
    bytesMax: number,
    done: (parts: readonly ReadOutcome[]) => void,
    connection = 0,
  ): void {
    const { replicas } = this;
    if (replicas === null) return this.readOwn(parts, bytesMax, done, connection);
    const complete = (outcomes: readonly ReadOutcome[]): void =>
      replicas.complete(parts, bytesMax, outcomes, done);
    this.readOwn(parts, bytesMax, complete, connection);
  }

  /** The same from this node's disk alone. */
  readOwn(
    parts: readonly ReadPart[],
    bytesMax: number,
    done: (parts: readonly ReadOutcome[]) => void,
    connection = 0,
  ): void {
    this.#request += 1;
    this.#reads.set(this.#request, done);
    this.effects.read(this.#request, parts, bytesMax, connection);
  }

  /** Finds one batch by time from an offset on; the records are one whole, uncompressed batch or empty. */
  lookup(...of: Parameters<Broker["lookupOwn"]>): void {
    if (this.replicas === null) this.lookupOwn(...of);
    else this.replicas.lookup(...of);
  }

  /** The same on this node's disk alone. */
  lookupOwn(
    slot: Slot,
    by: LookupBy,
    value: number,
    from: Offset,
    limit: Offset,
    done: (outcome: ReadOutcome) => void,
  ): void {
    this.#request += 1;
    this.#lookups.set(this.#request, done);
    this.effects.lookup(this.#request, slot, by, value, from, limit);
  }

  #tick(now: number, wall: number, intervalMs: number | undefined): void {
    assert(now >= this.now, "monotonic time does not fall");
    this.now = now;
    this.wall = wall;
    for (const seal of this.#refusedSeals.splice(0)) this.#seals.push(seal);
    this.replicas?.tick(now, intervalMs);
    this.lostLeaders.tick(now);
    this.#expireOpenings(now);
    for (const request of this.expiring) if (request.deadline <= now) request.expire();
    this.fetches.tick(now);
    this.groups.tick(now);
    if (now >= this.#expireAt) {
      this.#expireAt = now + producerScanMs;
      this.partitions.expireProducers(
        wall - this.image.configs.brokerNumber("producer.id.expiration.ms"),
      );
    }
    // Until this life of the node is registered the metadata names the epochs of the life before,
    // and topics that may be gone or still to come.
    if (this.image.nodeOf(this.settings.nodeId)?.life !== this.settings.life) return;
    if (this.replicas === null) this.#openSome();
    this.effects.sweep(this.#owns);
  }

  readonly #owns = (topic: TopicId, partition: PartitionIndex): boolean =>
    isKept(this.image.topicById(topic)?.slotOf(partition), this.replicas);

  /** True while partitions are left that nobody has touched and that ticks will open. */
  get opensInBackground(): boolean {
    if (this.replicas !== null) return false;
    return this.partitions.nextClosed(this.#openCursor, this.image.slotCount) >= 0;
  }

  /** Opens a few partitions in the background. */
  #openSome(): void {
    for (let i = 0; i < opensPerTick; i += 1) {
      const next = this.partitions.nextClosed(this.#openCursor, this.image.slotCount);
      if (next < 0) break;
      this.#openCursor = next + 1;
      this.whenOpen(next as Slot, () => {}); // proof: below slotCount
    }
  }

  #appended(written: Ticket, durable: Ticket, credit: number): void {
    this.#credit = credit;
    if (this.replicas !== null) return this.replicas.appended(written, durable);
    this.#synced.release(durable, this.committed);
    this.#unsynced.release(written, this.committed);
  }

  /** A field, so that a progress report allocates no closure. */
  readonly committed = (slot: Slot, end: Offset, bytes: number, waiting: Waiting | null): void => {
    if (
      this.partitions.stateOf(slot) === PartitionState.open &&
      this.partitions.committed(slot, end)
    ) {
      this.fetches.wake(slot, bytes);
    }
    if (waiting !== null) waiting.committed(slot, end);
  };

  #open(slot: Slot): void {
    const topic = this.image.slotTopic(slot);
    if (topic === undefined) return this.#finishOpen(slot, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
    this.partitions.opening(slot);
    this.effects.open(slot, topic.id, this.image.slotPartition(slot));
  }

  #opened(slot: Slot, found: OpenedPartition | null): void {
    if (this.partitions.stateOf(slot) === PartitionState.removed) return;
    const topic = this.image.slotTopic(slot);
    if (found === null || topic === undefined) {
      this.partitions.openFailed(slot);
      return this.#finishOpen(slot, ErrorCode.KAFKA_STORAGE_ERROR);
    }
    const logStart = offset(Math.max(found.logStart, this.image.logStartOf(slot)));
    const end = offset(Math.max(found.end, logStart));
    this.partitions.recovered(slot, logStart, end, found.maxTimestamp);
    const copiesStart = this.image.copiesStartOf(slot);
    if (copiesStart > found.logStart) this.effects.trim(slot, copiesStart);
    this.retain(slot);
    this.#openEpoch(slot);
  }

  /** Opens the epoch that the metadata has opened, or asks for it. */
  #openEpoch(slot: Slot): void {
    if (this.image.epochStateOf(slot) === "open") {
      this.partitions.opened(slot, this.image.epochOf(slot));
      return this.#finishOpen(slot, ErrorCode.NONE);
    }
    const topic = this.image.slotTopic(slot);
    assert(topic !== undefined, "a sealing partition has a topic");
    this.#seals.push({
      topic: topic.id,
      partition: this.image.slotPartition(slot),
      target: this.image.targetOf(slot),
      epoch: this.image.epochOf(slot),
      end: this.partitions.endOf(slot),
      lossPossible: false,
    });
  }

  #finishOpen(slot: Slot, code: number): void {
    const opening = this.#opening.get(slot);
    if (opening === undefined) return;
    this.#opening.delete(slot);
    for (const then of opening.waiting) then(code);
  }

  /** A recovery may wait for a node for hours: clients look for another leader, or come again. */
  #expireOpenings(now: number): void {
    if (this.replicas === null) return;
    for (const [slot, { since }] of this.#opening)
      if (now - since >= openWaitMsMax) this.#finishOpen(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
  }

  #readDone(request: number, parts: readonly ReadOutcome[]): void {
    const done = this.#reads.get(request);
    assert(done !== undefined, "a read is answered once");
    this.#reads.delete(request);
    done(parts);
  }

  #lookedUp(request: number, outcome: ReadOutcome): void {
    const done = this.#lookups.get(request);
    assert(done !== undefined, "a look-up is answered once");
    this.#lookups.delete(request);
    done(outcome);
  }

  #proposed(request: number, outcome: Outcome): void {
    const done = this.#proposals.get(request);
    assert(done !== undefined, "a proposal is answered once");
    this.#proposals.delete(request);
    done(outcome);
  }

  /** Retention goes through the metadata, so that every copy trims alike. */
  #trimDue(slot: Slot, due: Offset): void {
    const topic = this.image.slotTopic(slot);
    if (topic === undefined || !topic.deletes) return;
    const committed = this.replicas?.committedTo(slot) ?? this.partitions.highWatermarkOf(slot);
    const trimTo = offset(Math.min(due, committed));
    if (trimTo <= this.image.logStartOf(slot)) return;
    const partition = this.image.slotPartition(slot);
    const trim = { topic: topic.id, partition, offset: trimTo, intoBatch: 0 };
    this.propose({ kind: "trim", trims: [trim] }, () => {});
  }

  #metadata(batches: Uint8Array): void {
    const refusal = readMetadata(batches, (record, position) =>
      this.image.apply(record, position, this.#changed),
    );
    assert(refusal === null, "committed metadata can be read");
    this.lostLeaders.changed();
  }

  readonly #changed = (change: MetadataChange): void => {
    switch (change.kind) {
      case "topic-deleted":
        this.groups.topicDeleted(change.topic);
        this.topicCounts.deleted(change.topic);
        return this.#removeSlots(change.slots);
      case "configs-changed":
        return this.#reconfigure(change.slots);
      case "node-changed":
        this.lostLeaders.nodeChanged(
          change.node,
          this.image.nodeOf(change.node)?.state === "fenced",
          this.now,
        );
        return this.replicas?.nodeChanged(change.node);
      case "epochs-changed":
        if (this.replicas !== null) return this.replicas.partitionChanged(change.slot);
        if (this.partitions.stateOf(change.slot) === PartitionState.sealing)
          this.#openEpoch(change.slot);
        return;
      case "trimmed":
        if (this.replicas !== null) return this.replicas.partitionChanged(change.slot);
        if (!this.#isStored(change.slot)) return;
        if (this.partitions.trimmed(change.slot, change.offset))
          this.effects.trim(change.slot, this.image.copiesStartOf(change.slot));
        return;
    }
  };

  #removeSlots(slots: Int32Array): void {
    for (const each of slots) {
      const slot = each as Slot; // proof: slots of the image
      this.producers.removed(slot, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
      this.replicas?.removed(slot);
      this.partitions.removed(slot);
      this.effects.remove(slot);
      this.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
      this.#finishOpen(slot, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
    }
  }

  /** The store of this node has it open. */
  stores(slot: Slot): boolean {
    return this.replicas?.keeps(slot) ?? this.#isStored(slot);
  }

  /** Of a node alone: from before its epoch opens. */
  #isStored(slot: Slot): boolean {
    const state = this.partitions.stateOf(slot);
    return state === PartitionState.sealing || state === PartitionState.open;
  }

  #reconfigure(slots: Int32Array): void {
    for (const each of slots) {
      const slot = each as Slot; // proof: slots of the image
      const topic = this.image.slotTopic(slot);
      if (topic !== undefined && this.stores(slot)) this.retain(slot);
    }
  }

  /** Tells the store the limits of the partition's topic. */
  retain(slot: Slot): void {
    const topic = this.image.slotTopic(slot);
    assert(topic !== undefined, "a partition that is kept has a topic");
    const { retentionMs, retentionBytes } = topic;
    const share = this.replicas?.shareOf(slot) ?? 1;
    const bytes = retentionBytes < 0 ? none : Math.ceil(retentionBytes * share);
    this.effects.retain(slot, retentionMs, bytes);
  }
}
