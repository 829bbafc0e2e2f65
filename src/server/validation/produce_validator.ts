// Every Produce request from every listener is validated here before it reaches the broker.
// Each batch is summarized; a compressed one is decompressed and its records are validated; it is
// converted to the topic's compression.type; and its header gets the true max timestamp, which the
// time index and retention rely on. Source: Kafka's LogValidator. A mirrored batch is only summarized,
// but a small node also checks its decompressed size.
//
// A request that needs a worker is deferred, and so is every later request of its owner for one of its
// partitions. A client's batches therefore reach a partition in arrival order, and no others wait.

import { f64At, viewOf } from "../../base/arrays.ts";
import type { ProduceRequest } from "../../../proto/kafka/00_produce.ts";
import {
  Attribute,
  BatchError,
  type BatchRejection,
  Codec,
  BatchSummary,
  summaryStride,
} from "../../contracts/log/batch_summary.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { noTopicId } from "../../base/ids.ts";
import {
  batchRecordsMax,
  decompressedBatchBytesMax,
  decompressedRequestBytesMax,
  newDecompressedBytesMax,
  requestBytesMax,
} from "../../limits/limits.ts";
import type { Reservation } from "../../limits/budget.ts";
import { clusterResource } from "../../contracts/access/acls.ts";
import { type Budgets, limitsMirroredBatches, ownerOf } from "../../limits/memory_plan.ts";
import type { Call, Caller } from "../../contracts/host/node_contract.ts";
import { describeBatchLimit } from "../../contracts/operations/batch_limits.ts";
import type { ClusterImage, Topic } from "../../core/metadata/metadata.ts";
import { nativeCrc32c, summarizeBatch } from "../../storage/storage.ts";
import {
  batchAttributes,
  batchCodec,
  batchHeaderBytes,
  batchLeaderEpoch,
  stampMaxTimestamp,
} from "../../wire/batch.ts";
import {
  batchRulesOf,
  errorsOf,
  limitRecordErrors,
  unsafeInt64Message,
} from "../../wire/record_validation.ts";
import { placementOf } from "../../wire/record_keys.ts";
import { isErasureBatch } from "../../wire/erasure_markers.ts";
import { isMirroredBatch } from "../../wire/mirrored_batches.ts";
import type { SplitPartition } from "../../wire/produce_splitter.ts";
import type { SchemaIds } from "../../wire/schema_ids.ts";
import type { Identity } from "../access/auth/identity.ts";
import type { TaskResult, ValidateTask } from "./batch_tasks.ts";
import { checkSchemaIds, recheckSchemaIds, type SchemaSource } from "./schema_validation.ts";
import { runOnWorker, tryInline } from "./task_scheduler.ts";

export interface ValidatorHost {
  readonly broker: {
    readonly image: ClusterImage;
    readonly wall: number;
    readonly budgets: Budgets;
  };
  /** Hands a validated request to the broker. */
  submit(call: Call): void;
  /** Runs `submit` in the owner's time slice once the node admits `bytes`. */
  whenWritable(owner: string, connection: number, bytes: number, submit: () => void): void;
}

/** One batch of a request for an existing partition. */
interface Entry {
  /** Part of the request; `records` is replaced by a copy or by the converted batch. */
  readonly partition: { records: Uint8Array | null };
  readonly topic: Topic;
  readonly slot: number;
  /** Start of its summary. */
  readonly at: number;
  batch: Uint8Array;
  /** Null if no decompression or conversion is pending. */
  task: ValidateTask | null;
  /** Null unless the topic validates schemas. */
  schemaIds: SchemaIds | null;
  /** Set for a batch that is stored compressed in a keyed topic. */
  keyDigests?: Float64Array;
}

/** A Produce request with the login that it arrived under, if the client has one on this node. */
export interface ProduceCall extends Call<ProduceRequest> {
  readonly identity?: Identity | null | undefined;
}

type ValidationResults = Map<number, BatchRejection | null>;

/** A request with more batches gets its own array. */
const reusedSummariesMax = 1024;
/** Stands in for a batch that is already rejected. The broker only checks that it is not empty. */
const rejectedBatch = new Uint8Array(1);
const mebibyte = 1024 * 1024;
/** zstd's limit, the highest of all codecs: four bytes encode a block of 128 KiB. */
const compressionRatioMax = 32_768;
const rejections = {
  "unknown-partition": {
    code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    message: "the partition did not exist when the request arrived",
  },
  deleted: {
    code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    message: "the topic was deleted while the batch was waiting",
  },
  denied: {
    code: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    message: "the client was not authorized when the request arrived",
  },
  // Every client retries this, and then finds that it must log in again.
  unsafe: { code: ErrorCode.INVALID_TIMESTAMP, message: unsafeInt64Message },
  oversized: {
    code: ErrorCode.MESSAGE_TOO_LARGE,
    message: "the record batch was larger than max.message.bytes when the request arrived",
  },
  malformed: {
    code: ErrorCode.INVALID_RECORD,
    message: "the records cannot be decompressed with the codec in the batch header",
  },
  "too-large": {
    code: ErrorCode.MESSAGE_TOO_LARGE,
    message: `the batch decompresses to more than server.memory_limit allows, at most ${Math.round(newDecompressedBytesMax / mebibyte)} MiB; send smaller batches`,
  },
  "too-large-mirrored": {
    code: ErrorCode.MESSAGE_TOO_LARGE,
    message:
      "the batch decompresses to more than server.memory_limit allows; raise it to at least 1GiB to mirror this batch",
  },
  "converted-request": {
    code: ErrorCode.MESSAGE_TOO_LARGE,
    message: `in the topic's compression.type, the request is larger than server.memory_limit allows, at most ${requestBytesMax / mebibyte} MiB; send smaller requests`,
  },
  "over-budget": {
    code: ErrorCode.MESSAGE_TOO_LARGE,
    message: `the request decompresses to more than ${decompressedRequestBytesMax / mebibyte} MiB; send smaller requests`,
  },
} as const;

export class ProduceValidator {
  /** Replaced by tests that have no event loop. */
  tryInline: (task: ValidateTask) => TaskResult<ValidateTask> | null = tryInline;
  /** Set during startup. */
  schemas: SchemaSource | null = null;
  readonly #host: ValidatorHost;
  /** Reused by requests that are not deferred. */
  readonly #summaries = new Float64Array(reusedSummariesMax * summaryStride);
  /**
   * By owner and slot: resolves when the newest deferred request has been submitted. One client's slow
   * requests thus do not delay others on the same partition.
   */
  readonly #tails = new Map<string, Map<number, Promise<void>>>();

  constructor(host: ValidatorHost) {
    this.#host = host;
  }

  /** Takes over `call.request`. Its batches only need to stay valid until this returns. */
  validate(call: Omit<ProduceCall, "summaries">): void {
    const count = batchCount(call.request);
    const validationResults: ValidationResults = new Map();
    const length = count * summaryStride;
    const summaries = length > this.#summaries.length ? new Float64Array(length) : this.#summaries;
    const entries = this.#summarize(call, summaries, validationResults);
    const tails = this.#tails.get(ownerOf(call));
    let isDeferred = false;
    for (const entry of entries) {
      const { task } = entry;
      const result = task === null ? null : this.tryInline(task);
      if (result !== null) this.#applyResult(entry, result, summaries, validationResults);
      // The IDs can take far more memory than their batch, so they are collected again after the wait.
      if (this.#hasUnknownSchemaId(entry)) [entry.task, entry.schemaIds] = [task, null];
      if (entry.task !== null || tails?.has(entry.slot)) isDeferred = true;
    }
    if (!isDeferred) return this.#submit({ ...call, summaries, validationResults }, entries);
    void this.#defer(
      { ...call, summaries: summaries.slice(0, length), validationResults },
      entries,
      validationResults,
    );
  }

  #summarize(
    call: Omit<Call<ProduceRequest>, "summaries">,
    summaries: Float64Array,
    validationResults: ValidationResults,
  ): Entry[] {
    const { request } = call;
    const { image, wall: now } = this.#host.broker;
    const entries: Entry[] = [];
    let at = -summaryStride;
    let digestCount = 0;
    for (const { name, topicId, partitions } of request.topics) {
      const topic = topicId === noTopicId ? image.topicByName(name) : image.topicById(topicId);
      for (const partition of partitions) {
        const batch = partition.records;
        if (batch === null) continue;
        at += summaryStride;
        const slot = topic?.slots[partition.index];
        if (topic === undefined || slot === undefined) {
          summarizeRejected(batch, summaries, at);
          validationResults.set(at, rejections["unknown-partition"]);
          continue;
        }
        // A denied client must not be able to keep this thread or the workers busy.
        if (!image.authorizer.isAllowed(call, "Write", "Topic", topic.name)) {
          summarizeRejected(batch, summaries, at);
          validationResults.set(at, rejections.denied);
          continue;
        }
        const { oversizedBytes }: SplitPartition = partition;
        if (oversizedBytes !== undefined) {
          summarizeOversized(batch, oversizedBytes, summaries, at);
          continue;
        }
        summarizeBatch(batch, summaries, at);
        const entry: Entry = { partition, topic, slot, at, batch, task: null, schemaIds: null };
        entries.push(entry);
        if (isMirroredBatch(summaries, at)) {
          this.#checkMirrored(call, entry, summaries, validationResults);
          continue;
        }
        const { configs: rules, maxMessageBytes: bytesMax } = topic;
        const errors = errorsOf(summaries, at, rules);
        if (errors !== 0 || batch.length > bytesMax) {
          // The broker rejects these by their summary. Two reasons depend on configs that can change
          // while the request is deferred, and the batch must not pass unvalidated then.
          if (errors === BatchError.unsafeInt64) validationResults.set(at, rejections.unsafe);
          else if (errors === 0) validationResults.set(at, rejections.oversized);
          continue;
        }
        // Erasure markers stay uncompressed, and have no value that a schema could describe.
        if (isErasureBatch(viewOf(batch), 0)) continue;
        const codec = rules.compressionCodec ?? batchCodec(batch);
        const schemaRules = this.#schemaTopicOf(topic).configs;
        const collectsSchemaIds =
          schemaRules.validatesKeySchema || schemaRules.validatesValueSchema;
        if (codec === Codec.none && batchCodec(batch) === Codec.none && !collectsSchemaIds)
          continue;
        const summary = summaries.slice(at, at + summaryStride);
        const level = topic.compressionLevel(codec);
        digestCount += f64At(summaries, at + BatchSummary.recordsCount);
        entry.task = {
          kind: "validate",
          batch,
          summary,
          rules: batchRulesOf(topic, summaries, at),
          now,
          codec,
          level,
          bytesMax,
          collectsSchemaIds,
          isDelayed: topic.delayTarget !== null,
          collectsKeys: topic.isKeyed && codec !== Codec.none && digestCount <= batchRecordsMax,
          placement: placementOf(topic, partition.index, summaries, at),
        };
      }
    }
    return entries;
  }

  #checkMirrored(
    call: Caller,
    entry: Entry,
    summaries: Float64Array,
    validationResults: ValidationResults,
  ): void {
    const { image, wall: now } = this.#host.broker;
    const { batch, topic, at } = entry;
    if (!topic.isMirrored || !limitsMirroredBatches(image.settings.memory)) return;
    if (batch.length < batchHeaderBytes || batchCodec(batch) === Codec.none) return;
    if (!image.authorizer.isAllowed(call, "ClusterAction", "Cluster", clusterResource))
      return void validationResults.set(at, rejections.denied);
    entry.task = {
      kind: "validate",
      isMirrored: true,
      batch,
      summary: summaries.slice(at, at + summaryStride),
      rules: topic.configs,
      now,
      codec: batchCodec(batch),
      level: 0,
      bytesMax: topic.maxMessageBytes,
    };
  }

  #applyResult(
    entry: Entry,
    result: TaskResult<ValidateTask>,
    summaries: Float64Array,
    validationResults: ValidationResults,
  ): void {
    const { task, topic, at } = entry;
    entry.task = null;
    if (task?.isMirrored === true) {
      // A malformed batch is copied as it is, as on a node that does not decompress it.
      if (result === "too-large") validationResults.set(at, rejections["too-large-mirrored"]);
      return;
    }
    if (typeof result === "string") return void validationResults.set(at, rejections[result]);
    validationResults.set(at, result.rejection);
    summaries.set(result.summary, at);
    entry.schemaIds = result.schemaIds;
    if (result.keyDigests !== null) entry.keyDigests = result.keyDigests;
    if (result.converted !== "too-large") entry.batch = result.converted ?? entry.batch;
    else if (task !== null && task.bytesMax < topic.maxMessageBytes)
      validationResults.set(at, rejections["converted-request"]);
    else validationResults.set(at, this.#rejectConverted(topic, result.decompressedBytes));
  }

  /** The conversion stops at the limit, so the size of the records stands in for that of its result. */
  #rejectConverted({ maxMessageBytes }: Topic, recordsBytes: number): BatchRejection {
    const bytes = Math.max(maxMessageBytes + 1, batchHeaderBytes + recordsBytes);
    const limit = describeBatchLimit(this.#host.broker.image.settings, maxMessageBytes, bytes);
    const message = `in the topic's compression.type, the batch is larger than ${limit}`;
    return { code: ErrorCode.MESSAGE_TOO_LARGE, message };
  }

  /** A delayed record must have a schema of the topic that it waits for. */
  #schemaTopicOf(topic: Topic): Topic {
    if (topic.delayTarget === null) return topic;
    return this.#host.broker.image.topicByName(topic.delayTarget) ?? topic;
  }

  /** Drops the entry's schema IDs if they are all known. */
  #hasUnknownSchemaId(entry: Entry): boolean {
    const { topic, schemaIds } = entry;
    if (
      schemaIds !== null &&
      checkSchemaIds(this.#schemaTopicOf(topic), schemaIds, this.schemas?.cached()) === null
    )
      entry.schemaIds = null;
    return entry.schemaIds !== null;
  }

  async #defer(
    call: ProduceCall,
    entries: readonly Entry[],
    validationResults: ValidationResults,
  ): Promise<void> {
    const submitted = Promise.withResolvers<void>();
    const owner = ownerOf(call);
    const tails = this.#tails.get(owner) ?? new Map<number, Promise<void>>();
    this.#tails.set(owner, tails);
    const predecessors = new Set(entries.flatMap(({ slot }) => tails.get(slot) ?? []));
    const { requests } = this.#host.broker.budgets;
    const convertedBytesMax = Math.min(requestBytesMax, Math.floor(0.75 * requests.capacity));
    const listed = { recordErrorCount: 0 };
    const limitErrors = ({ at }: Entry): void => {
      const rejection = validationResults.get(at);
      if (rejection?.recordErrors) validationResults.set(at, limitRecordErrors(rejection, listed));
    };
    let bytes = 0;
    for (const entry of entries) {
      tails.set(entry.slot, submitted.promise);
      entry.batch = new Uint8Array(entry.batch);
      if (entry.task !== null) entry.task = { ...entry.task, batch: entry.batch };
      bytes += entry.batch.length;
      limitErrors(entry);
    }
    detachRequest(call);
    // The copies stay until they are submitted, even if the client disconnects and sends them again.
    const copies = requests.hold(owner);
    copies.resize(bytes);
    await Promise.all(predecessors);
    const conversions = await this.#reserveConversions(owner, entries, convertedBytesMax);

    // The schema may have just been registered through another node. A request reads the registry
    // once, and keeps the IDs of only one decompressed batch at a time.
    let registered: ReturnType<SchemaSource["current"]> | undefined;
    const recheck = async (entry: Entry): Promise<void> => {
      const { topic, schemaIds, at } = entry;
      if (schemaIds === null) return;
      entry.schemaIds = null;
      const rejection = await recheckSchemaIds(
        this.#schemaTopicOf(topic),
        schemaIds,
        (registered ??= this.schemas?.current()),
      );
      if (rejection !== null) validationResults.set(at, rejection);
    };
    let budget = decompressedRequestBytesMax;
    for (const entry of entries) {
      if (entry.task === null) continue;
      if (budget <= 0) {
        validationResults.set(entry.at, rejections["over-budget"]);
        continue;
      }
      const { batch } = entry;
      const bytesMax = Math.min(entry.task.bytesMax, convertedBytesMax - bytes + batch.length);
      const task = { ...entry.task, batch, bytesMax };
      entry.task = task;
      const result = this.tryInline(task) ?? (await runOnWorker(task, owner));
      const worstCase = Math.min(decompressedBatchBytesMax, batch.length * compressionRatioMax);
      // A mirror's request has the batches of many producers, and one must not stop the others.
      if (!task.isMirrored)
        budget -= typeof result === "string" ? worstCase : result.decompressedBytes;
      this.#applyResult(entry, result, call.summaries, validationResults);
      limitErrors(entry);
      bytes += entry.batch.length - batch.length;
      if (this.#hasUnknownSchemaId(entry)) await recheck(entry);
    }

    this.#host.whenWritable(owner, call.connection, bytes, () => {
      // The requests that wait here are already read, so only this keeps them from all growing at once.
      const growth = bytes - copies.amount;
      if (growth > 0) conversions?.grow(growth - conversions.amount);
      else conversions?.release();
      copies.resize(0);
      const { image } = this.#host.broker;
      for (const { slot, topic, at } of entries) {
        if (tails.get(slot) === submitted.promise) tails.delete(slot);
        // A new topic of that name has other configs than those that the batch was validated with.
        if (image.topicById(topic.id) === undefined) validationResults.set(at, rejections.deleted);
      }
      this.#submit({ ...call, conversions }, entries);
      submitted.resolve();
      if (tails.size === 0) this.#tails.delete(owner);
    });
  }

  /** A batch can grow a thousandfold in its topic's compression.type, so this waits for the worst case. */
  async #reserveConversions(
    owner: string,
    entries: readonly Entry[],
    bytesMax: number,
  ): Promise<Reservation | null> {
    let bytes = 0;
    for (const { task, batch } of entries)
      if (task !== null && task.codec !== batchCodec(batch)) bytes += task.bytesMax;
    if (bytes === 0) return null;
    const granted = Promise.withResolvers<void>();
    const { workers } = this.#host.broker.budgets;
    const reservation = workers.reserve(owner, Math.min(bytes, bytesMax), granted.resolve);
    if (!reservation.isGranted) await granted.promise;
    return reservation;
  }

  #submit(call: Call, entries: readonly Entry[]): void {
    const { summaries, validationResults } = call;
    let keyDigests: Map<number, Float64Array> | undefined;
    for (const { partition, batch, at, keyDigests: digests } of entries) {
      partition.records = batch;
      if (digests !== undefined) (keyDigests ??= new Map()).set(at, digests);
      const maxTimestamp = Math.max(-1, f64At(summaries, at + BatchSummary.highestTimestamp));
      if (
        summaries[at + BatchSummary.maxTimestamp] === maxTimestamp ||
        summaries[at + BatchSummary.errors] !== 0 ||
        isMirroredBatch(summaries, at)
      )
        continue;
      if (batchCodec(batch) !== Codec.none && validationResults?.get(at) !== null) continue;
      summaries[at + BatchSummary.maxTimestamp] = maxTimestamp;
      stampMaxTimestamp(batch, maxTimestamp, nativeCrc32c);
    }
    this.#host.submit(keyDigests === undefined ? call : { ...call, keyDigests });
  }
}

/**
 * Describes a valid batch without reading `batch`, so that the broker reports the validation result.
 * Only the transactional bit is real, because it selects the authorization error.
 */
function summarizeRejected(batch: Uint8Array, summaries: Float64Array, at: number): void {
  summaries.fill(0, at, at + summaryStride);
  summaries[at + BatchSummary.recordsCount] = 1;
  summaries[at + BatchSummary.producerId] = -1;
  if (batch.length >= batchHeaderBytes)
    summaries[at + BatchSummary.attributes] =
      batchAttributes(viewOf(batch), 0) & Attribute.transactional;
}

/** Describes a batch of which only the header was kept. The broker checks its size before its CRC. */
function summarizeOversized(
  header: Uint8Array,
  bytes: number,
  summaries: Float64Array,
  at: number,
): void {
  summarizeRejected(header, summaries, at);
  summaries[at + BatchSummary.bytes] = bytes;
  summaries[at + BatchSummary.errors] = BatchError.crc;
  // This field marks a mirrored batch.
  summaries[at + BatchSummary.partitionLeaderEpoch] = batchLeaderEpoch(viewOf(header), 0);
}

function batchCount({ topics }: ProduceRequest): number {
  return topics.reduce((count, { partitions }) => count + partitions.length, 0);
}

/**
 * Drops the request's views of the receive buffer, which would keep all of it alive. `#submit`
 * puts back the batches that are not rejected.
 */
function detachRequest({ request }: ProduceCall): void {
  for (const { partitions } of request.topics)
    for (const partition of partitions as readonly Entry["partition"][]) // proof: the validator owns the request
      if (partition.records !== null) partition.records = rejectedBatch;
}
