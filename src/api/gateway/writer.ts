// The one way from a write to the broker. It gathers the writes of a turn of the event loop, builds one
// batch per partition from their records, and sends one Produce per topic, leader and set of replicas.
//
// Sharing must not couple requests. Each `Part` therefore has its own result, and is retried by itself:
// 1. Two requests share a batch, and a record of the first has a schema that the topic does not allow.
// 2. The leader rejects the batch, and has stored none of it.
// 3. Each request is sent again alone. The first fails with its own error, and the second is stored.
//
// The parts of one write to one partition travel in the same Produce, which keeps them in order. Nothing
// orders two writes, so a caller that needs order awaits the first before it starts the second.

import { elementAt, freeBuffer } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  type NodeId,
  type None,
  none,
  type Offset,
  type PartitionIndex,
  type Slot,
} from "../../base/ids.ts";
import type { KeyedLog, KeyVersion } from "../../contracts/operations/keys.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { smallRequestBytesMax } from "../../limits/limits.ts";
import { ByteWriter, type Selection, writeBatch } from "../../record_codec/record_codec.ts";
import type { ApiRequest, RequestResult, ResponseBody } from "../../server/requests/request.ts";
import { nativeCrc32c } from "../../storage/storage.ts";
import type { BatchOptions } from "../../wire/records.ts";
import { loginEnded, type Problem, produceProblem, versionConflict } from "./problems.ts";
import {
  Backoff,
  failureProblem,
  isRetriableCode,
  isRetriableFailure,
  type Send,
} from "./router.ts";
import { leaderOf, type Topology } from "./routing.ts";
import type { Identity } from "../../server/access/auth/identity.ts";

type AppendResult = ResponseBody<"Produce">["topics"][number]["partitions"][number];

export type RecordErrors = AppendResult["recordErrors"];

export interface Appended {
  /** The offset of the first record. */
  readonly baseOffset: number;
  /** Unix ms, or -1 if the records keep their own timestamps. */
  readonly logAppendTimeMs: number;
  readonly keyedLog?: KeyedLog | null;
  /** Unix ms, if the first record has declared a schedule. */
  readonly scheduleTime?: number | undefined;
}

/** What one request writes to one topic. */
export interface Write {
  readonly scope: {
    readonly caller: ApiRequest["caller"];
    readonly identity: Identity;
    readonly owner: string;
  };
  readonly topic: Topic;
  /** -1 or 1. */
  readonly acks: number;
  /** Append only if this is the log end offset. */
  readonly expectedEnd: Offset | None;
  /** Whether the broker recognizes a batch that it has stored, so that a lost one may be sent again. */
  readonly isIdempotent: boolean;
  /** Whether it needs a Produce of its own. */
  isAlone: boolean;
  /** Called once for each part. `blamed` are the records that caused a problem, if the leader names them. */
  complete(part: Part, outcome: Appended | Problem, blamed?: RecordErrors): void;
}

/** The records of a write that go into one batch. */
export interface Part {
  readonly partition: PartitionIndex;
  /** Records, or a finished batch. */
  readonly content: Selection | Uint8Array;
  /** The size of a batch with only this part. */
  readonly bytes: number;
  /** Whether the batch may have the records of other writes too. */
  readonly isShareable: boolean;
  /** The header fields of a batch that is built for this part alone. */
  readonly producer?: BatchOptions;
  /** Of the one key of its records. It shares a batch only with the conditional parts of other keys. */
  readonly condition?: KeyVersion | undefined;
}

/** Parts that wait to be sent. */
interface Attempt {
  readonly write: Write;
  readonly parts: readonly Part[];
  /** Null until the first retry. */
  readonly backoff: Backoff | null;
}

interface Batch {
  readonly partition: PartitionIndex;
  readonly members: { readonly attempt: Attempt; readonly part: Part }[];
  /** An upper bound, because the deltas of a record can grow in a shared batch. */
  bytes: number;
}

/** Caps a batch even if the topic allows more, and the work of one flush, to about half a millisecond. */
export const batchBytesTarget = 512 * 1024;
/** By how much a record's timestamp delta, offset delta and size can grow. */
const deltaGrowthBytes = 11;
const produceTimeoutMs = 30_000;
/** By copyset table. */
const replicaSets = new WeakMap<object, string>();

/** One record can cause these for its whole batch, of which the leader then stores nothing. */
const recordErrorCodes: ReadonlySet<number> = new Set([
  ErrorCode.INVALID_RECORD,
  ErrorCode.CORRUPT_MESSAGE,
  ErrorCode.INVALID_TIMESTAMP,
  ErrorCode.MESSAGE_TOO_LARGE,
  ErrorCode.RECORD_LIST_TOO_LARGE,
]);

const conditionCodes: ReadonlySet<number> = new Set([
  ErrorCode.OFFSET_OUT_OF_RANGE,
  ErrorCode.OFFSET_NOT_AVAILABLE,
]);

/** The batches of one Produce request. */
class Produce {
  readonly node: NodeId;
  readonly writes: Write[] = [];
  readonly batches: Batch[] = [];
  /** By partition, the batch that further parts may join. */
  readonly #open = new Map<PartitionIndex, Batch>();
  /** Likewise for conditional parts, with the digests of their keys. */
  #openConditional: Map<PartitionIndex, Batch> | undefined;
  #keys: Set<number> | undefined;

  constructor(node: NodeId) {
    this.node = node;
  }

  add(attempt: Attempt, part: Part): void {
    const { write } = attempt;
    const { partition, content, condition } = part;
    // A condition covers the log before its batch, so a key's second write needs a later batch.
    const isShareable = part.isShareable && !(condition && this.#keys?.has(condition.keyDigest));
    if (condition) (this.#keys ??= new Set()).add(condition.keyDigest);
    const openBatches = condition
      ? (this.#openConditional ??= new Map<PartitionIndex, Batch>())
      : this.#open;
    if (this.writes.at(-1) !== write) this.writes.push(write);
    const open = isShareable ? openBatches.get(partition) : undefined;
    const bytes = part.bytes + deltaGrowthBytes * countOf(content);
    const bytesMax = Math.min(batchBytesTarget, write.topic.maxMessageBytes);
    if (open !== undefined && open.bytes + bytes <= bytesMax) {
      open.members.push({ attempt, part });
      open.bytes += bytes;
      return;
    }
    const batch = { partition, members: [{ attempt, part }], bytes };
    this.batches.push(batch);
    if (isShareable) openBatches.set(partition, batch);
  }

  /** All batches that are built here share one buffer, which the caller frees. */
  build(): { request: ApiRequest<"Produce">; buffer: Uint8Array } {
    const { writes, batches } = this;
    const { scope, topic, acks, expectedEnd, isIdempotent } = elementAt(writes, 0);
    const isBuilt = ({ members }: Batch) => countOf(elementAt(members, 0).part.content) > 0;
    // It must never grow, which would free the batches that are finished.
    const out = new ByteWriter(
      batches.reduce((sum, each) => sum + (isBuilt(each) ? each.bytes : 0), 16),
    );
    const partitions = batches.map(({ partition: index, members }) => {
      const { part } = elementAt(members, 0);
      if (part.content instanceof Uint8Array) return { index, records: part.content };
      const start = out.position;
      const selections = members.map((each) => each.part.content as Selection); // proof: a finished batch is never shared
      writeBatch(out, selections, part.producer ?? {}, nativeCrc32c);
      return { index, records: out.bytes.subarray(start, out.position) };
    });
    const topics = [{ name: "", topicId: topic.id, partitions }];
    const conditions = this.#keys === undefined ? [] : batches.flatMap(conditionsOf);
    // A request to a peer can wait, and must not leave with the records of a login that has ended.
    const isValid = (): boolean => writes.every((each) => each.scope.identity.isValid());
    const request = {
      api: "Produce",
      body: {
        transactionalId: null,
        acks,
        timeoutMs: produceTimeoutMs,
        topics,
        conditions,
        trackedJobs: [],
      },
      caller: { ...scope.caller, identity: { ...scope.identity, isValid } },
      expectedEnd,
      atMostOnce: !isIdempotent || expectedEnd !== none,
    } as const;
    return { request, buffer: out.bytes };
  }
}

function conditionsOf({ members }: Batch, entry: number) {
  let end = 0;
  return members.flatMap(({ part: { condition: version, content } }) => {
    const batchIndex = end;
    end += countOf(content);
    return version === undefined ? [] : [{ entry, batchIndex, version }];
  });
}

/** If the batch has failed for its conditions, returns the messages of those at fault, by part. */
function failedConditionsOf(batch: Batch, { errorCode, recordErrors }: AppendResult) {
  if (!conditionCodes.has(errorCode) || recordErrors.length === 0) return null;
  const messages = new Map(recordErrors.map((each) => [each.batchIndex, each.message ?? ""]));
  return new Map(
    conditionsOf(batch, 0).map(({ batchIndex }, i) => [
      elementAt(batch.members, i).part,
      messages.get(batchIndex),
    ]),
  );
}

function countOf(content: Part["content"]): number {
  return content instanceof Uint8Array ? 0 : content.indexes.length;
}

export class Writer {
  /** Selects the partition of a topic's records without a key. It changes with each flush of the topic. */
  readonly stickyCounters = new WeakMap<Topic, number>();
  readonly #topology: Topology;
  readonly #send: Send;
  #pending: Attempt[] = [];
  #pendingBytes = 0;
  #isScheduled = false;

  /** `send` must not reject. */
  constructor(topology: Topology, send: Send) {
    this.#topology = topology;
    this.#send = send;
  }

  /** The parts of one partition must be in order. They must not change until they are complete. */
  add(write: Write, parts: readonly Part[], backoff: Backoff | null = null): void {
    this.#pending.push({ write, parts, backoff });
    for (const { bytes } of parts) this.#pendingBytes += bytes;
    if (this.#pendingBytes >= batchBytesTarget) return this.#flush();
    if (!this.#isScheduled) setImmediate(this.#endTurn);
    this.#isScheduled = true;
  }

  readonly #endTurn = (): void => {
    this.#isScheduled = false;
    if (this.#pending.length > 0) this.#flush();
  };

  #flush(): void {
    const pending = this.#pending;
    [this.#pending, this.#pendingBytes] = [[], 0];
    for (const topic of new Set(pending.map(({ write }) => write.topic)))
      this.stickyCounters.set(topic, (this.stickyCounters.get(topic) ?? 0) + 1);
    const groups = new Map<string | Attempt, Map<string, Produce>>();
    for (const attempt of pending) {
      const { write, parts } = attempt;
      if (!write.scope.identity.isValid()) {
        const problem = loginEnded();
        for (const part of parts) write.complete(part, problem);
        continue;
      }
      const key = write.isAlone ? attempt : this.#groupOf(attempt);
      const byRoute = groups.getOrInsertComputed(key, () => new Map());
      const topic = this.#topology.image.topicById(write.topic.id);
      for (const part of parts) {
        const slot = topic?.slotOf(part.partition);
        const node = leaderOf(this.#topology, slot);
        const route = `${node} ${this.#replicasOf(slot)}`;
        byRoute.getOrInsertComputed(route, () => new Produce(node)).add(attempt, part);
      }
    }
    for (const byRoute of groups.values())
      for (const produce of byRoute.values()) {
        const { request, buffer } = produce.build();
        void this.#send(produce.node, request).then((result) => {
          freeBuffer(buffer);
          this.#complete(produce, request, result);
        });
      }
  }

  /**
   * A response waits for all of its batches, so they must wait for the same nodes. A partition that is
   * changing its leader waits by itself.
   */
  #replicasOf(slot: Slot | undefined): string {
    const { image } = this.#topology;
    if (slot === undefined || image.epochStateOf(slot) !== "open") return `slot ${slot}`;
    const { table } = image.placementOf(slot);
    return replicaSets.getOrInsertComputed(table, () => [...new Set(table.members)].sort().join());
  }

  /** Equal for the writes that the core authorizes, charges and traces alike. */
  #groupOf({ write, parts }: Attempt): string {
    const { scope, topic, acks, isIdempotent } = write;
    const { principal, clientAddress, traceparent } = scope.caller;
    // Two addresses in the same host ranges get the same decision from every ACL.
    const hosts =
      this.#topology.image.authorizer.acls.rangesOf(clientAddress)?.join() ?? clientAddress;
    // Without a login, the core charges an address. That matters for producer IDs and for large writes,
    // which also must not make a small write wait for their owner's turn.
    const isSmall = parts.reduce((sum, { bytes }) => sum + bytes, 0) <= smallRequestBytesMax;
    const owner = isSmall && !isIdempotent ? "" : scope.owner;
    // Both the principal and the header can contain spaces.
    return `${topic.id} ${acks} ${isIdempotent} ${hosts} ${principal.length} ${principal} ${owner} ${traceparent}`;
  }

  #complete(
    { node, batches, writes }: Produce,
    request: ApiRequest<"Produce">,
    result: RequestResult<"Produce">,
  ): void {
    const retries = new Map<Attempt, { parts: Part[]; isDelayed: boolean }>();
    /** By write, the partitions in which a later batch is complete. A retry would overtake it. */
    const closed = new Map<Write, Set<PartitionIndex>>();
    const entries = result.kind === "response" ? elementAt(result.body.topics, 0).partitions : [];
    for (let i = batches.length - 1; i >= 0; i -= 1) {
      const batch = elementAt(batches, i);
      const { members } = batch;
      const entry = result.kind === "response" ? elementAt(entries, i) : result.kind;
      const isStored = typeof entry !== "string" && entry.errorCode === ErrorCode.NONE;
      const failed =
        isStored || typeof entry === "string" ? null : failedConditionsOf(batch, entry);
      const step = isStored
        ? "fail"
        : this.#nextStep(node, request, entry, members.length, writes.length);
      let baseOffset: number = isStored ? entry.baseOffset : -1;
      let problem: Problem | null = null;
      for (const { attempt, part } of members) {
        const { write, backoff } = attempt;
        const fault = failed?.get(part);
        const next = failed !== null && fault === undefined ? "alone" : step;
        const isDue = next === "alone" || (next === "retry" && backoff?.isExhausted !== true);
        if (isDue && closed.get(write)?.has(part.partition) !== true) {
          write.isAlone ||= next === "alone";
          const retry = retries.getOrInsertComputed(attempt, () => ({
            parts: [],
            isDelayed: false,
          }));
          retry.parts.unshift(part);
          retry.isDelayed ||= next === "retry";
          continue;
        }
        if (!part.isShareable)
          closed.getOrInsertComputed(write, () => new Set()).add(part.partition);
        if (isStored) {
          write.complete(part, {
            baseOffset,
            logAppendTimeMs: entry.logAppendTimeMs,
            keyedLog: entry.keyedLog,
            scheduleTime: entry.scheduleTimes?.[baseOffset - entry.baseOffset],
          });
          baseOffset += countOf(part.content);
        } else if (fault !== undefined && step === "fail")
          write.complete(part, versionConflict(fault));
        else {
          problem ??=
            typeof entry === "string"
              ? failureProblem(request, node, entry)
              : produceProblem(write.topic, entry);
          const isOwnBatch = typeof entry !== "string" && members.length === 1;
          write.complete(part, problem, isOwnBatch ? entry.recordErrors : []);
        }
      }
    }
    for (const [{ write, backoff }, { parts, isDelayed }] of retries) {
      const later = backoff ?? new Backoff();
      if (isDelayed) setTimeout(() => this.add(write, parts, later), later.nextDelayMs());
      else this.add(write, parts, backoff);
    }
  }

  /** What to do with the parts of a batch that has not been stored. */
  #nextStep(
    node: NodeId,
    request: ApiRequest,
    entry: AppendResult | Exclude<RequestResult["kind"], "response">,
    memberCount: number,
    writeCount: number,
  ): "retry" | "alone" | "fail" {
    if (typeof entry === "string") {
      if (isRetriableFailure(entry, request)) return "retry";
      return entry === "revoked" && writeCount > 1 ? "alone" : "fail";
    }
    const { errorCode } = entry;
    if (isRetriableCode(errorCode, node !== this.#topology.self)) return "retry";
    // The ACLs of the first write's address may have changed since the flush.
    if (errorCode === ErrorCode.TOPIC_AUTHORIZATION_FAILED && writeCount > 1) return "alone";
    return recordErrorCodes.has(errorCode) && memberCount > 1 ? "alone" : "fail";
  }
}
