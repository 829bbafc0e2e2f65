// Copies one partition back to its source, which chooses the offsets. One batch is in flight, and the
// destination stores a checkpoint that describes it before it is sent. After an interruption:
//
// 1. If the source has a batch with the checkpoint's producer and sequence, the copy continues after it.
// 2. Otherwise it is sent again with the same sequence, so a delayed original counts as a duplicate.

import { checkResult, keyOf, type PartitionId } from "../admin/admin.ts";
import { elementAt, viewOf } from "../base/arrays.ts";
import { none, noTopicId, partitionIndex } from "../base/ids.ts";
import { type ConsumedRecord, Time } from "../client/client.ts";
import {
  atLeader,
  commitOffsets,
  compressBatch,
  recordBytes,
  recordsOf,
} from "../client/internal.ts";
import { Attribute, Codec } from "../contracts/log/batch_summary.ts";
import {
  batchBaseOffset,
  batchBaseSequence,
  batchCodec,
  batchHeaderBytes,
  batchProducerId,
} from "../wire/batch.ts";
import { withPortableHeaders } from "../wire/redriven_jobs.ts";
import { buildBatch } from "../wire/records.ts";
import type { Clusters, OffsetRange } from "./cluster.ts";
import { isOutboxKey, targetOf } from "../contracts/log/delays.ts";
import type { OffsetMapping } from "./queue_states.ts";

/** Its commits have offset -1, and a `Checkpoint` as their metadata. */
export const rollbackGroup = "pyralog-mirror-rollback";

/** A queue's backlog has one range for each transaction. Finished jobs after these many run again. */
const mappedRangesMax = 10_000;

/** The same position in both clusters. */
type Pair = readonly [destination: number, source: number];

interface Checkpoint {
  readonly producerId: number;
  readonly sequence: number;
  /** Where the batch starts and ends, unless another producer appends first. */
  readonly from: Pair;
  readonly to: Pair;
  /** The positions of groups. Compaction could make it impossible to find them again. */
  readonly pairs: readonly Pair[];
}

/** These fit the 4,096 characters of a commit's metadata. */
const storedPairsMax = 100;
const batchBytesTarget = 1024 * 1024;

interface Setup {
  /** The end offset at the promotion. */
  readonly promotedAt: number;
  readonly sourceStart: number;
  /** In the destination. */
  readonly range: OffsetRange;
  /** The source's max.message.bytes. */
  readonly batchBytesMax: number;
  readonly checkpoint: string | undefined;
}

export class PartitionReturn implements PartitionId {
  readonly topic: string;
  readonly partition: number;
  /** The destination's offset up to which the partition is copied. */
  readonly end: number;
  /** The offset that the next batch gets in the source. */
  sourceEnd: number;
  /** The source's offset of the first record from another producer, since the last checkpoint. */
  strayFrom: number | null = null;
  readonly #clusters: Clusters;
  readonly #setup: Setup;
  readonly #positions: number[] = [];
  readonly #pairs = new Map<number, number>();
  /** The destination's offset at which the next batch starts. */
  #next: number;
  #producerId = -1;
  #sequence = 0;

  constructor(clusters: Clusters, { topic, partition }: PartitionId, setup: Setup) {
    [this.topic, this.partition, this.end] = [topic, partition, setup.range.end];
    this.#clusters = clusters;
    this.#setup = setup;
    this.#next = this.sourceEnd = setup.promotedAt;
  }

  /** Registers a group's offset. Returns false if only the destination still has older records for it. */
  addPosition(offset: number): boolean {
    const { promotedAt, sourceStart, range } = this.#setup;
    this.#positions.push(offset);
    return offset < 0 || Math.max(offset, range.start) >= Math.min(sourceStart, promotedAt);
  }

  async resume(): Promise<void> {
    const end = elementAt(await this.#clusters.source.offsets([this], Time.latest), 0);
    if (this.#setup.checkpoint) {
      const checkpoint = JSON.parse(this.#setup.checkpoint) as Checkpoint; // proof: from `#send`
      const { producerId, sequence, from, to, pairs } = checkpoint;
      const base = await this.#findBatch(checkpoint);
      [this.#next, this.sourceEnd] = base === null ? from : to;
      if (base === null) [this.#producerId, this.#sequence] = [producerId, sequence];
      else if (base > from[1]) this.strayFrom = from[1];
      for (const [ours, theirs] of pairs)
        if (ours < from[0]) this.#pairs.set(ours, theirs);
        else if (base !== null) this.#pairs.set(ours, theirs + base - from[1]);
    }
    if (end < this.sourceEnd)
      throw new Error(`${keyOf(this)} has lost its records from offset ${end} in the source`);
    if (end > this.sourceEnd) this.strayFrom ??= this.sourceEnd;
    this.sourceEnd = end;
    this.#pairs.set(this.#next, end);
  }

  /** Returns the batch's base offset in the source, or null if it was not appended. */
  async #findBatch({ producerId, sequence, from, to }: Checkpoint): Promise<number | null> {
    for await (const { batch } of this.#clusters.source.batchesFrom(
      this,
      from[1],
      "read_uncommitted",
    )) {
      const view = viewOf(batch);
      if (batchProducerId(view, 0) === producerId && batchBaseSequence(view, 0) === sequence)
        return batchBaseOffset(view, 0);
    }
    // Retention has deleted it.
    return this.#setup.sourceStart >= to[1] ? from[1] : null;
  }

  async copy(onCopied: (records: number) => void): Promise<void> {
    const room = Math.min(batchBytesTarget, this.#setup.batchBytesMax) - batchHeaderBytes;
    let records = new Array<ConsumedRecord>();
    let bytes = 0;
    let isCompressed = false;
    const flush = async (): Promise<void> => {
      if (records.length === 0) return;
      await this.#send(records, isCompressed);
      onCopied(records.length);
      [records, bytes, isCompressed] = [[], 0, false];
    };
    if (this.#next >= this.end) return;
    for await (const fetched of this.#clusters.destination.batchesFrom(this, this.#next))
      for (const record of recordsOf(fetched)) {
        // Their records go back with the target.
        if (targetOf(this.topic) !== null && isOutboxKey(record.key)) continue;
        const size = recordBytes(record);
        // A bit in the header of their batch makes records erasure markers, or one record a dead job's copy.
        const isAlone = record.redriven ?? records[0]?.redriven;
        if (bytes + size > room || record.erased !== records[0]?.erased || isAlone) await flush();
        records.push(record.redriven ? withPortableHeaders(record) : record);
        bytes += size;
        isCompressed ||= batchCodec(fetched.batch) !== Codec.none;
      }
    await flush();
  }

  async #send(records: readonly ConsumedRecord[], isCompressed: boolean): Promise<void> {
    const { source, destination } = this.#clusters;
    const { topic, partition } = this;
    if (this.#producerId < 0) this.#producerId = await this.#createProducer();
    const producerId = this.#producerId;
    const sequence = this.#sequence;
    const from: Pair = [this.#next, this.sourceEnd];
    const to: Pair = [elementAt(records, records.length - 1).offset + 1, from[1] + records.length];
    for (const position of this.#positions.filter((each) => each >= from[0] && each < to[0]))
      this.#pairs.set(position, from[1] + records.findIndex(({ offset }) => offset >= position));
    const pairs = [...this.#pairs].slice(0, storedPairsMax);
    const metadata = JSON.stringify({ producerId, sequence, from, to, pairs } satisfies Checkpoint);
    const commit = { topic, partition, offset: -1, metadata };
    await commitOffsets(destination.network, rollbackGroup, [commit], { id: "", epoch: -1 });

    const { erased, redriven } = elementAt(records, 0);
    const attributes = (erased ? Attribute.erases : 0) | (redriven ? Attribute.redriven : 0);
    const plain = buildBatch(records, {
      producerId,
      producerEpoch: 0,
      baseSequence: sequence,
      attributes,
    });
    // Every client reads gzip, but zstd compresses better.
    let batch = compressBatch(plain, isCompressed ? "gzip" : "none");
    if (batch.length > this.#setup.batchBytesMax && !erased) batch = compressBatch(plain, "zstd");
    const partitions = [{ index: partitionIndex(partition), records: batch }];
    const topics = [{ name: topic, topicId: noTopicId, partitions }];
    const { baseOffset } = await atLeader(source.network, this, async (node) => {
      const request = {
        transactionalId: null,
        conditions: [],
        trackedJobs: [],
        acks: -1,
        timeoutMs: node.timeoutMs,
        topics,
      };
      const response = await node.call("Produce", request, 12);
      const subject = `the source, for ${keyOf(this)} from offset ${elementAt(records, 0).offset}`;
      return checkResult(node, response.topics[0]?.partitions[0], subject);
    });
    if (baseOffset !== from[1])
      throw new Error(`another producer is writing to ${keyOf(this)} in the source; stop it`);
    [this.#next, this.sourceEnd] = to;
    this.#sequence = (sequence + records.length) % 2 ** 31;
  }

  #createProducer(): Promise<number> {
    const request = {
      transactionalId: null,
      transactionTimeoutMs: 60_000,
      producerId: none,
      producerEpoch: -1,
    } as const;
    return this.#clusters.source.atAnyNode(
      async (node) =>
        checkResult(node, await node.call("InitProducerId", request), "the source").producerId,
    );
  }

  /**
   * After `copy`, returns the source's offset for a registered position. One that an earlier run has
   * passed without storing it is counted from the previous pair, which can repeat records but skips none.
   */
  async translate(position: number): Promise<number> {
    if (position <= this.#setup.promotedAt) return position;
    if (position >= this.#next) return this.sourceEnd;
    const earlier = [...this.#pairs].filter(([ours]) => ours <= position);
    const [from, base] = elementAt(
      earlier.sort(([a], [b]) => b - a),
      0,
    );
    if (from === position) return base;
    let count = 0;
    for await (const fetched of this.#clusters.destination.batchesFrom(this, from)) {
      if (fetched.from >= position) break;
      count += recordsOf(fetched).filter(({ offset }) => offset < position).length;
    }
    return base + count;
  }

  /** After `copy`, for a partition whose offsets all have records: how far those from `from` on have moved. */
  get shift(): { readonly from: number; readonly by: number } {
    return { from: this.#setup.promotedAt, by: this.sourceEnd - this.end };
  }

  /**
   * After `copy`, returns where the records from a registered position on are in the source. It leaves
   * out those after the promotion unless the source has exactly these records there.
   */
  async mapFrom(position: number): Promise<OffsetMapping> {
    const { promotedAt } = this.#setup;
    const from = Math.max(position, promotedAt);
    const base = await this.translate(from);
    const ranges: { from: number; to: number }[] = [];
    let count = 0;
    for await (const fetched of from < this.end
      ? this.#clusters.destination.batchesFrom(this, from)
      : [])
      for (const { offset } of recordsOf(fetched)) {
        const last = ranges.at(-1);
        if (last?.to === offset) last.to += 1;
        else if (ranges.length <= mappedRangesMax) ranges.push({ from: offset, to: offset + 1 });
        count += 1;
      }
    // The last range tells the source that it lacks no record up to the end.
    const end = Math.max(from, this.end);
    if (ranges.length <= mappedRangesMax) ranges.push({ from: end, to: end });
    const isFinal = base + count === this.sourceEnd;
    const later = isFinal ? ranges : [];
    return position > promotedAt
      ? { baseOffset: base, ranges: later, isFinal }
      : { baseOffset: 0, ranges: [{ from: 0, to: promotedAt }, ...later], isFinal };
  }
}
