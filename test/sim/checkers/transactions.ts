// Invariants of transactions. They hold in both durability modes, whatever power is cut.
//
//   T1  A transaction has one outcome in all partitions and group offsets, the acknowledged one.
//   T2  read_committed delivers exactly the committed records below the last stable offset (LSO).
//   T3  The LSO never falls from one leader to the next.
//   T4  A leader's transaction state equals a full replay of the log.
//   T5  After the faults, every transaction ends.

import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { viewOf } from "../../../src/base/arrays.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { epochContaining } from "../../../src/contracts/log/epochs.ts";
import type { Slot } from "../../../src/base/ids.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchEndOffset,
  batchesOf,
  batchProducerId,
} from "../../../src/wire/batch.ts";
import { BatchFilter, readMarker } from "../../../src/wire/markers.ts";
import { readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import type { Cluster } from "../cluster.ts";
import { fail } from "../violation.ts";
import type { PartitionModel } from "./topic_model.ts";

type Outcome = "committed" | "aborted";

export class TransactionModel {
  readonly id: number;
  /** The producer has sent EndTxn with commit. */
  mayCommit = false;
  outcome: Outcome | null = null;
  #witness = "";

  constructor(id: number) {
    this.id = id;
  }

  observe(outcome: Outcome, witness: string): void {
    if (outcome === "committed" && !this.mayCommit)
      fail(`T2: ${witness} exposed transaction ${this.id}, which was never committed`);
    if ((this.outcome ?? outcome) !== outcome)
      fail(
        `T1: transaction ${this.id} is ${this.outcome} for ${this.#witness}, but ${outcome} for ${witness}`,
      );
    this.outcome = outcome;
    this.#witness ||= witness;
  }
}

interface Write {
  readonly transaction: TransactionModel;
  readonly key: string;
  /** -1 until the record is acknowledged or fetched. */
  offset: number;
}

export const transactionalLogs = new WeakMap<PartitionModel, TransactionalLog>();

/** What transactional producers have written to one partition. */
export class TransactionalLog {
  readonly partition: PartitionModel;
  readonly slot: Slot;
  /** By record value. */
  readonly writes = new Map<string, Write>();
  /** The LSO of the latest leader, and whether it has reached that leader's log end. */
  lastStable = 0;
  isSettled = false;
  readonly #cluster: Cluster;
  #checkedState = "";

  constructor(cluster: Cluster, partition: PartitionModel) {
    this.#cluster = cluster;
    this.partition = partition;
    transactionalLogs.set(partition, this);
    this.slot =
      cluster.image.topicByName(partition.topic.name)?.slotOf(partition.index) ??
      fail("a topic disappeared");
  }

  onStored(value: string, offset: number): Write {
    const { name, forgottenTo } = this.partition;
    const write = this.writes.get(value) ?? fail(`T2: ${name}: "${value}" was never sent`);
    if (write.offset !== offset && Math.min(write.offset, offset) >= forgottenTo)
      fail(`T2: ${name}: "${value}" is at offsets ${write.offset} and ${offset}`);
    write.offset = Math.max(write.offset, offset);
    this.partition.highWatermark = Math.max(this.partition.highWatermark, offset + 1);
    return write;
  }

  /** Checks a read_committed response, adds its values to `delivered`, and returns the next offset. */
  onFetch(
    from: number,
    response: FetchResponse["responses"][number]["partitions"][number],
    delivered = new Set<string>(),
    localStart = this.#cluster.image.localStartOf(this.slot),
  ): number {
    const { name, topic } = this.partition;
    const { lastStableOffset, highWatermark } = response;
    if (lastStableOffset > highWatermark) fail(`T2: ${name}: the LSO exceeds the high watermark`);
    const filter = new BatchFilter(response.abortedTransactions);
    let next = from;
    for (const batch of batchesOf(response.records ?? new Uint8Array(0))) {
      const records = readBatch(batch);
      if (isRejected(records)) fail(`${name}: fetched a malformed batch`);
      // Aborted batches in the bucket are left out. `verify` checks that no others are.
      if (
        !topic.isCompacted &&
        batchBaseOffset(viewOf(batch), 0) > Math.max(next, topic.isTiered ? localStart : 0)
      )
        fail(`T2: ${name}: offset ${next} was skipped`);
      next = batchEndOffset(viewOf(batch), 0);
      if (next > lastStableOffset) fail(`T2: ${name}: fetched offset ${next - 1} above the LSO`);
      const isVisible = filter.accept(viewOf(batch), 0);
      for (const { offset, value } of readMarker(batch, 0) === null ? records : []) {
        const text = Buffer.from(value ?? []).toString();
        this.onStored(text, offset).transaction.observe(
          isVisible ? "committed" : "aborted",
          `${name}@${offset}`,
        );
        if (isVisible) delivered.add(text);
      }
    }
    return next;
  }

  /** Checks a complete read. Compaction may keep only the last committed record of each key. */
  verify(
    delivered: ReadonlySet<string>,
    start: number = this.#cluster.image.logStartOf(this.slot),
    end = Infinity,
  ): void {
    const { name, topic } = this.partition;

    const replacedKeys = new Set<string>();
    for (const [value, { transaction, key, offset }] of [...this.writes].sort(
      ([, a], [, b]) => b.offset - a.offset,
    )) {
      if (offset < start || offset >= end || replacedKeys.has(key)) continue;
      if (!delivered.has(value)) transaction.observe("aborted", `the missing ${name}@${offset}`);
      else if (topic.isCompacted) replacedKeys.add(key);
    }
  }

  /** Compares the current leader's state with its predecessor's and with the disks. */
  checkLeader(): void {
    const { image } = this.#cluster;
    const { name, topic, index } = this.partition;
    const broker = this.#cluster.node(image.leaderOf(this.slot)).process?.data.node.broker;
    const slot = broker?.image.topicByName(topic.name)?.slotOf(index);
    this.isSettled = !image.isTransactional(this.slot);
    if (slot === undefined || broker?.image.index !== image.index) return;
    const { partitions } = broker;
    if (!partitions.transactions.isReady(slot)) return;
    const lastStable = partitions.transactions.lastStableOf(slot);
    const end = partitions.highWatermarkOf(slot);
    this.isSettled = lastStable === partitions.endOf(slot);
    const state = `${partitions.epochOf(slot)} ${lastStable} ${end}`;
    if (state === this.#checkedState) return;
    this.#checkedState = state;

    const expected = this.#replay(end);
    const { aborted, abortedFrom } = partitions.producers.tableOf(slot).transactions;
    for (const [marker, first] of expected.aborted)
      if (
        marker >= abortedFrom &&
        !aborted.some((each) => each.lastOffset === marker && each.firstOffset <= first)
      )
        fail(
          `T4: ${name}: the leader does not know that offsets ${first} to ${marker} are aborted`,
        );
    // Only a leader with a recent snapshot knows the deleted records of an open transaction.
    if (lastStable > 0 && lastStable === image.logStartOf(this.slot)) return;
    if (lastStable < this.lastStable)
      fail(`T3: ${name}: the LSO fell from ${this.lastStable} to ${lastStable}`);
    if (lastStable !== expected.lastStable)
      fail(`T4: ${name}: the LSO is ${lastStable} instead of ${expected.lastStable}`);
    this.lastStable = lastStable;
  }

  #replay(end: number): { lastStable: number; aborted: Map<number, number> } {
    const { image, nodes } = this.#cluster;
    const epochs = image.epochsOf(this.slot);
    const key = `${image.slotTopic(this.slot)?.id}/${this.partition.index}`;
    const batches = nodes
      .flatMap(({ drive }) => drive.log.streams.get(key)?.batches ?? [])
      .filter(
        ({ base, epoch }) =>
          base >= epochs.logStart && base < end && epochContaining(epochs, base)?.epoch === epoch,
      )
      .sort((a, b) => a.base - b.base);
    const open = new Map<number, number>();
    const aborted = new Map<number, number>();
    for (const { base, view, bytes } of batches) {
      const producerId = batchProducerId(view, 0);
      const first = open.get(producerId);
      if ((batchAttributes(view, 0) & Attribute.control) === 0) open.set(producerId, first ?? base);
      else if (first !== undefined) {
        open.delete(producerId);
        if (readMarker(bytes, 0)?.isCommit === false) aborted.set(base, first);
      }
    }
    return { lastStable: Math.min(end, ...open.values()), aborted };
  }
}
