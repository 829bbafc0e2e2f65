// One pass over all surviving data. Without a target it only reports, so that the report that the
// operator confirms comes from the same code as the copy.

import type { PartitionName } from "../../base/commands.ts";
import { type Slot, slot as slotOf } from "../../base/ids.ts";
import { compareIds, totalBytes } from "../../base/prefix.ts";
import type { PartitionReport } from "../../base/recovery_report.ts";
import type { ClusterImage, Topic } from "../../core/metadata/metadata.ts";
import {
  CommittedTransactions,
  GroupOffsets,
  LogRebuilder,
  type RecoveredLog,
} from "../../core/recovery/recovery.ts";
import type { OfflineDirectory } from "./offline_directory.ts";
import type { SurvivingChunk, Survivors } from "./survivors.ts";

const transactionsTopic = "__transaction_state";
const offsetsTopic = "__consumer_offsets";

export class CopyPass {
  readonly logs = new Map<Slot, RecoveredLog>();
  readonly partitions: PartitionReport[] = [];
  readonly warnings: string[] = [];
  readonly #image: ClusterImage;
  readonly #survivors: Survivors;
  readonly #target: OfflineDirectory | null;
  readonly #onProgress: (message: string) => void;
  readonly #committed = new CommittedTransactions();
  readonly #wall = Date.now();
  #bytes = 0;

  constructor(
    image: ClusterImage,
    survivors: Survivors,
    target: OfflineDirectory | null,
    onProgress: (message: string) => void,
  ) {
    this.#image = image;
    this.#survivors = survivors;
    this.#target = target;
    this.#onProgress = onProgress;
  }

  /** Partitions need the transaction outcomes, and group offsets need the ends of the partitions. */
  async run(): Promise<this> {
    const rank = ({ name }: Topic): number =>
      Number(name === offsetsTopic) - Number(name === transactionsTopic);
    for (const topic of [...this.#image.topics()].sort((a, b) => rank(a) - rank(b)))
      for (const slot of Array.from(topic.slots, slotOf)) {
        const name = { topic: topic.id, partition: this.#image.slotPartition(slot) };
        this.#reportProgress();
        if (topic.name === transactionsTopic) await this.#readTransactions(slot, name);
        else await this.#copy(topic, slot, name);
      }
    return this;
  }

  #reportProgress(): void {
    const verb = this.#target === null ? "reading" : "copying";
    this.#onProgress(
      `${verb} partition ${this.logs.size + 1} of ${this.#image.partitionCount}, ${Math.round(this.#bytes / 1e6)} MB so far`,
    );
  }

  /**
   * The new cluster starts without transactional IDs. That fences the old producers, which could
   * otherwise commit a transaction that has lost some of its records.
   */
  async #readTransactions(slot: Slot, name: PartitionName): Promise<void> {
    const start = this.#image.logStartOf(slot);
    const log = new LogRebuilder(this.#image.epochsOf(slot), start, this.#committed, this.#wall);
    for await (const { bytes } of this.#survivors.batchesOf(
      name,
      start,
      this.#survivors.chunksOf(name),
    )) {
      log.add(bytes);
      for (const batch of log.take()) this.#committed.add(batch);
    }
    this.logs.set(slot, { logStart: 0, intoBatch: 0, prefix: null, end: 0 });
  }

  async #copy(topic: Topic, slot: Slot, name: PartitionName): Promise<void> {
    const image = this.#image;
    const { logStart, intoBatch, prefix, targetStart } = image.partitionStateOf(slot);
    const { chunks } = image.prefixOf(slot);
    const files = this.#survivors.chunksOf(name);
    const intact = chunks.flatMap(
      (chunk) => files.find((file) => compareIds(file.name, chunk) === 0) ?? [],
    );
    // The chunk of a remote prefix has no records.
    const keepsPrefix = intact.length === chunks.length || prefix?.isRemote === true;
    const keptPrefix = prefix && { ...prefix, chunks: chunks.slice(0, intact.length) };
    const start = keepsPrefix ? image.tailStartOf(slot) : logStart - intoBatch;
    const log = new LogRebuilder(image.epochsOf(slot), start, this.#committed, this.#wall);
    const offsets = topic.name === offsetsTopic ? new GroupOffsets() : null;
    const flush = async (): Promise<void> => {
      const batches = log.take();
      for (const batch of batches) {
        offsets?.add(batch, false);
        this.#bytes += batch.byteLength;
      }
      await this.#target?.log.append(name.topic, name.partition, batches);
      this.#reportProgress();
    };

    if (keepsPrefix) {
      this.#copyChunks(intact, log, offsets);
      log.report.bytes += totalBytes(chunks);
    } else
      this.warnings.push(
        `${topic.name}/${name.partition} lacks ${chunks.length - intact.length} of ${chunks.length} chunks. It is rebuilt from older data, so keys below offset ${image.tailStartOf(slot)} may be missing, outdated or no longer deleted.`,
      );
    // In the compacted range, a missing offset does not mean that a record was lost.
    const tailStart = image.tailStartOf(slot);
    for await (const { bytes, base, isCompacted } of this.#survivors.batchesOf(
      name,
      start,
      keepsPrefix ? [] : files,
    )) {
      log.skip(Math.min(base, tailStart));
      if (isCompacted) log.addCompacted(bytes);
      else log.add(bytes);
      await flush();
    }
    log.skip(tailStart);
    log.skipLost(Math.max(logStart, targetStart, this.#survivors.knownEndOf(name)));
    const { end } = log;
    log.endTransactions();
    await flush();
    if (offsets !== null) this.#clampOffsets(offsets, log);
    await flush();
    const hasReplica = this.#survivors.hasReplica(image, slot);
    this.partitions.push({
      topic: topic.name,
      partition: name.partition,
      end,
      hasReplica,
      ...log.report,
    });
    this.logs.set(slot, {
      logStart,
      intoBatch,
      prefix: keepsPrefix ? keptPrefix : null,
      end: log.end,
    });
  }

  #copyChunks(
    chunks: readonly SurvivingChunk[],
    log: LogRebuilder,
    offsets: GroupOffsets | null,
  ): void {
    for (const chunk of chunks) {
      if (this.#target !== null) chunk.copyTo(this.#target.chunks);
      if (offsets !== null) for (const batch of chunk.batches(0)) offsets.add(batch, true);
      if (chunk === chunks.at(-1)) log.resume(chunk.reader.producers());
      this.#reportProgress();
    }
  }

  #clampOffsets(offsets: GroupOffsets, log: LogRebuilder): void {
    const endOf = (topic: string, partition: number): number | undefined => {
      const slot = this.#image.topicByName(topic)?.slotOf(partition);
      return slot === undefined ? undefined : this.logs.get(slot)?.end;
    };
    for (const { group, topic, partition, from, to, batch } of offsets.clamp(endOf, this.#wall)) {
      log.append(batch);
      this.warnings.push(
        `Group ${group} moves back from offset ${from} to ${to}, the end of ${topic}/${partition}.`,
      );
    }
  }
}
