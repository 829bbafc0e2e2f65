// One pass over all surviving data. Without a target it only reports, so that the report that the
// operator confirms comes from the same code as the copy.

import type { PartitionName } from "../../contracts/host/commands.ts";
import { type Slot, slot as slotOf } from "../../base/ids.ts";
import {
  type Chunk,
  compareIds,
  emptyPrefix,
  type Prefix,
  restoredPrefix,
  totalBytes,
  withLocalPart,
} from "../../contracts/log/prefix.ts";
import type { PartitionReport } from "../../contracts/operations/disaster_recovery.ts";
import type { ClusterImage, Topic } from "../../core/metadata/metadata.ts";
import {
  CommittedTransactions,
  type Conflict,
  GroupOffsets,
  LogRebuilder,
  type RecoveredLog,
} from "../../core/disaster_recovery/disaster_recovery.ts";
import { ExitCode, FatalError } from "../process/exit.ts";
import type { ChunkFiles } from "../background/chunks/chunk_files.ts";
import type { OfflineStore } from "./offline_store.ts";
import type { SurvivingChunk, Survivors } from "./survivors.ts";

const transactionsTopic = "__transaction_state";
const offsetsTopic = "__consumer_offsets";

/** The new data directory. */
interface Target {
  readonly log: Pick<OfflineStore, "append">;
  readonly chunks: ChunkFiles;
}

export class CopyPass {
  readonly logs = new Map<Slot, RecoveredLog>();
  readonly partitions: PartitionReport[] = [];
  readonly warnings: string[] = [];
  readonly #image: ClusterImage;
  readonly #survivors: Survivors;
  readonly #missingUploads: ReadonlyMap<Slot, number> | null;
  readonly #target: Target | null;
  readonly #onProgress: (message: string) => void;
  readonly #committed = new CommittedTransactions();
  readonly #wall = Date.now();
  #bytes = 0;

  /** `missingUploads` is the result of `findMissingUploads`, or null if the bucket was not checked. */
  constructor(
    image: ClusterImage,
    survivors: Survivors,
    missingUploads: ReadonlyMap<Slot, number> | null,
    target: Target | null,
    onProgress: (message: string) => void,
  ) {
    this.#image = image;
    this.#survivors = survivors;
    this.#missingUploads = missingUploads;
    this.#target = target;
    this.#onProgress = onProgress;
  }

  /** `plan` is the pass that the operator confirmed. */
  async run(plan?: CopyPass): Promise<this> {
    // Partitions need the transaction outcomes, and group offsets need the ends of the partitions.
    const rank = ({ name }: Topic): number =>
      Number(name === offsetsTopic) - Number(name === transactionsTopic);
    for (const topic of [...this.#image.topics()].sort((a, b) => rank(a) - rank(b)))
      for (const slot of Array.from(topic.slots, slotOf)) {
        const name = { topic: topic.id, partition: this.#image.slotPartition(slot) };
        this.#reportProgress();
        if (topic.name === transactionsTopic) await this.#readTransactions(slot, name);
        else await this.#copy(topic, slot, name, plan);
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
    const epochs = this.#chooseConflict(slot, name)?.epochs ?? this.#image.epochsOf(slot);
    const log = new LogRebuilder(epochs, start, this.#committed, this.#wall);
    for await (const { bytes } of this.#survivors.batchesOf(
      name,
      start,
      this.#survivors.chunksOf(name),
    )) {
      log.add(bytes);
      for (const batch of log.take()) this.#committed.add(batch);
    }
    this.logs.set(slot, { logStart: 0, intoBatch: 0, prefix: null, end: 0, unchangedTo: 0 });
  }

  /** Two histories cannot be merged, so a replica's own wins only if it is the sole survivor. */
  #chooseConflict(slot: Slot, name: PartitionName): Conflict | undefined {
    const conflicts = this.#survivors.conflictsOf(this.#image, slot, name);
    const isAlone = this.#survivors.count === 1;
    const outcome = isAlone
      ? "They are recovered instead of the cluster's records at those offsets."
      : "They are left out. To read them, recover that directory alone.";
    for (const { path, from } of conflicts)
      this.warnings.push(
        `${path} has committed records of ${this.#image.slotTopic(slot)?.name}/${name.partition}, at or after offset ${from}, that the cluster had lost. ${outcome}`,
      );
    return isAlone ? conflicts[0] : undefined;
  }

  /** Ignores the trims and chunks that the cluster has made of its own records at conflicting offsets. */
  #startsOf(slot: Slot, conflict: Conflict | undefined) {
    const { logStart, intoBatch } = this.#image.partitionStateOf(slot);
    const tailStart: number = this.#image.tailStartOf(slot);
    if (conflict === undefined || tailStart <= Math.max(conflict.from, conflict.logStart))
      return { logStart, intoBatch, tailStart, isRewound: false };
    const start = Math.min(logStart - intoBatch, conflict.logStart);
    return { logStart: start, intoBatch: 0, tailStart: conflict.logStart, isRewound: true };
  }

  /** Prefers the survivors to the bucket, whose objects may have been deleted since a backup. */
  async #choosePrefix(
    topic: Topic,
    slot: Slot,
    name: PartitionName,
    files: readonly SurvivingChunk[],
    conflict: Conflict | undefined,
  ): Promise<Prefix | null> {
    const image = this.#image;
    const { prefix: stored } = image.partitionStateOf(slot);
    if (this.#startsOf(slot, conflict).isRewound) return null;
    // An incomplete download starts over.
    const prefix = stored?.isRemote
      ? withLocalPart(stored, { ...emptyPrefix, version: stored.version })
      : stored;
    const { chunks, isRemote } = prefix ?? emptyPrefix;
    const hasChunks = filesOf(chunks, files).length === chunks.length;
    const remoteEnd = image.remoteEndOf(slot);
    const canUseBucket =
      image.settings.remote !== undefined &&
      remoteEnd > image.localStartOf(slot) &&
      remoteEnd <= (conflict?.from ?? Infinity);
    // The chunk of a remote prefix has no records.
    const hasPrefix = hasChunks || isRemote;
    if (canUseBucket && !(hasPrefix && (await this.#hasTailUpTo(slot, name, remoteEnd)))) {
      this.warnings.push(
        `${topic.name}/${name.partition} is incomplete on the survivors, so offsets below ${remoteEnd} will be read from the bucket.`,
      );
      return restoredPrefix(remoteEnd);
    }
    return hasPrefix ? prefix && { ...prefix, chunks: hasChunks ? chunks : [] } : null;
  }

  async #hasTailUpTo(slot: Slot, name: PartitionName, end: number): Promise<boolean> {
    const start = this.#image.tailStartOf(slot);
    const log = new LogRebuilder(this.#image.epochsOf(slot), start, this.#committed, this.#wall);
    for await (const { bytes } of this.#survivors.batchesOf(name, start, [])) {
      if (log.end >= end) break;
      log.add(bytes);
      if (log.report.lostOffsets > 0) return false;
      log.take();
      this.#reportProgress();
    }
    return log.end >= end;
  }

  async #copy(topic: Topic, slot: Slot, name: PartitionName, plan?: CopyPass): Promise<void> {
    const image = this.#image;
    const conflict = this.#chooseConflict(slot, name);
    const { logStart, intoBatch, tailStart, isRewound } = this.#startsOf(slot, conflict);
    const targetStart = conflict === undefined ? image.partitionStateOf(slot).targetStart : 0;
    const files = this.#survivors.chunksOf(name);
    const planned = plan?.logs.get(slot);
    const prefix = planned
      ? planned.prefix
      : await this.#choosePrefix(topic, slot, name, files, conflict);
    const start = Math.max(logStart - intoBatch, prefix?.end ?? 0);
    const epochs = conflict?.epochs ?? image.epochsOf(slot);
    const log = new LogRebuilder(epochs, start, this.#committed, this.#wall);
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

    const chunks = prefix?.chunks ?? [];
    const intact = filesOf(chunks, files);
    if (intact.length < chunks.length)
      throw new FatalError(
        ExitCode.diskFailed,
        `a chunk of ${topic.name}/${name.partition} has become unreadable. Check the disk and run the command again.`,
      );
    this.#copyChunks(intact, log, offsets);
    log.report.bytes += totalBytes(chunks);
    if (start < tailStart)
      this.warnings.push(
        `${topic.name}/${name.partition} lacks some of its chunks. It is rebuilt from older data, so keys below offset ${tailStart} may be missing, outdated or no longer deleted.`,
      );
    // In the compacted range, a missing offset does not mean that a record was lost.
    for await (const { bytes, base, isCompacted } of this.#survivors.batchesOf(
      name,
      start,
      start < tailStart ? files : [],
    )) {
      if (isCompacted && isRewound && base >= tailStart) continue;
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
    const missingFrom = this.#missingUploads?.get(slot) ?? Infinity;
    if (prefix?.isRemote === true && missingFrom < prefix.end)
      this.warnings.push(
        `${topic.name}/${name.partition} needs objects that are no longer in the bucket, so offsets below ${prefix.end} may be unreadable. "pyralog restore" may lose less.`,
      );
    const unchangedTo = Math.min(
      this.#missingUploads === null || isRewound || start < tailStart ? 0 : end,
      conflict?.from ?? Infinity,
      log.report.lostRanges[0]?.[0] ?? Infinity,
      missingFrom,
    );
    this.logs.set(slot, {
      logStart,
      intoBatch,
      prefix,
      end: log.end,
      unchangedTo,
      epoch: conflict?.epoch,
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

function filesOf(chunks: readonly Chunk[], files: readonly SurvivingChunk[]): SurvivingChunk[] {
  return chunks.flatMap((chunk) => files.find(({ name }) => compareIds(name, chunk) === 0) ?? []);
}
