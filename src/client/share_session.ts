// A share consumer's session with one partition leader (KIP-932). It fetches again only after every
// record of the last fetch has an outcome, and sends those outcomes with that fetch.

import type { ShareFetchResponse } from "../../proto/kafka/78_share_fetch.ts";
import type { ShareAcknowledgeResponse } from "../../proto/kafka/79_share_acknowledge.ts";
import { viewOf } from "../base/arrays.ts";
import { ErrorCode } from "../base/error_code.ts";
import { type Offset, offset as offsetOf, partitionIndex, type TopicId } from "../base/ids.ts";
import { Attribute } from "../contracts/log/batch_summary.ts";
import {
  AcknowledgeType,
  AcquireMode,
  putBackType,
  ShareSessionEpoch,
} from "../contracts/log/share.ts";
import { apis } from "../wire/apis.ts";
import { batchAttributes, batchesOf } from "../wire/batch.ts";
import type { Connection } from "./connection.ts";
import { checkBatch, decodeBatch } from "./consumer.ts";
import { KafkaError } from "./errors.ts";
import { keyOf, type PartitionId } from "./offsets.ts";
import type { ConsumedRecord } from "./records.ts";
import { check } from "./responses.ts";

export interface AssignedPartition extends PartitionId {
  readonly topicId: TopicId;
}

/** An acquired offset. `type` is null until it has an outcome. */
export interface Acquired {
  readonly source: AssignedPartition;
  readonly offset: number;
  readonly deliveryCount: number;
  /** Undefined if the offset has no record. */
  readonly record: ConsumedRecord | undefined;
  type: number | null;
}

/** The leader's response to the outcomes of some records. */
export interface Acknowledgment extends PartitionId {
  readonly offsets: readonly number[];
  /** Unless it is null, the records may be delivered again. */
  readonly error: KafkaError | null;
}

type PartitionOf<R extends ShareFetchResponse | ShareAcknowledgeResponse> =
  R["responses"][number]["partitions"][number];
type Result = { readonly errorCode: number; readonly errorMessage: string | null };

const version = 2;
const fetchBytes = 16 * 1024 * 1024;
const sessionEnded: Result = {
  errorCode: ErrorCode.SHARE_SESSION_NOT_FOUND,
  errorMessage: "the share session ended before the leader responded",
};

export class ShareSession {
  /** In the order of the response, so ascending within a partition. */
  acquired: readonly Acquired[] = [];
  readonly #connection: Connection;
  readonly #member: { readonly groupId: string; readonly memberId: string };
  readonly #onAcknowledgment: (result: Acknowledgment) => void;
  #epoch: number = ShareSessionEpoch.open;
  #partitions: readonly AssignedPartition[] = [];

  constructor(
    connection: Connection,
    member: { readonly groupId: string; readonly memberId: string },
    onAcknowledgment: (result: Acknowledgment) => void,
  ) {
    this.#connection = connection;
    this.#member = member;
    this.#onAcknowledgment = onAcknowledgment;
  }

  /** Replaces `acquired`. Returns the error of a partition, or null. The session is lost if it throws. */
  async fetch(
    partitions: readonly AssignedPartition[],
    maxRecords: number,
    maxWaitMs: number,
  ): Promise<KafkaError | null> {
    const isKept = (each: AssignedPartition) => partitions.some((other) => isSame(each, other));
    const forgotten = this.#partitions.filter((each) => !isKept(each));
    const known = [...partitions, ...forgotten];
    this.#partitions = partitions;
    const request = {
      ...this.#next(),
      maxWaitMs,
      minBytes: 1,
      maxBytes: fetchBytes,
      maxRecords,
      batchSize: maxRecords,
      shareAcquireMode: AcquireMode.recordLimit,
      isRenewAck: false,
      topics: topicsOf(known, this.acquired),
      forgottenTopicsData: topicsOf(forgotten, []).map(({ topicId, partitions: all }) => ({
        topicId,
        partitions: all.map((each) => each.partitionIndex),
      })),
    };
    const response = await this.#settle(
      this.#connection.request(
        apis.ShareFetch,
        version,
        request,
        maxWaitMs + this.#connection.timeoutMs,
      ),
      (each) => ({
        errorCode: each.acknowledgeErrorCode,
        errorMessage: each.acknowledgeErrorMessage,
      }),
    );
    let error: KafkaError | null = null;
    const acquired: Acquired[] = [];
    for (const { topicId, partitions: results } of response.responses)
      for (const result of results) {
        const source = known.find(
          (each) => each.topicId === topicId && each.partition === result.partitionIndex,
        );
        if (source === undefined) continue;
        if (result.errorCode === ErrorCode.NONE) acquired.push(...acquiredIn(source, result));
        else error = new KafkaError(result.errorCode, keyOf(source), result.errorMessage);
      }
    this.acquired = acquired;
    return error;
  }

  /** @throws KafkaError INVALID_RECORD_STATE if the lock has already ended. */
  async renew(held: Acquired): Promise<void> {
    const topics = topicsOf([held.source], [{ ...held, type: AcknowledgeType.renew }]);
    const request = { ...this.#next(), isRenewAck: true, topics };
    const response = await this.#connection.request(apis.ShareAcknowledge, version, request);
    const { errorCode, errorMessage } = response.responses[0]?.partitions[0] ?? response;
    check(errorCode, keyOf(held.source), errorMessage);
  }

  /** Apache Kafka counts every delivery. */
  get canPutBack(): boolean {
    return this.#connection.newestVersion("DescribeShareProgress") >= 0;
  }

  /** Sends the outcomes without a fetch. The session is lost if it throws. */
  async flush(): Promise<void> {
    if (this.acquired.length > 0) await this.#acknowledge(this.#next().shareSessionEpoch);
  }

  /** Sends the outcomes so far. The leader releases the other records. */
  close(): Promise<void> {
    return this.#acknowledge(ShareSessionEpoch.close);
  }

  async #acknowledge(shareSessionEpoch: number): Promise<void> {
    const request = {
      ...this.#member,
      shareSessionEpoch,
      isRenewAck: false,
      topics: topicsOf(this.#partitions, this.acquired),
    };
    await this.#settle(
      this.#connection.request(apis.ShareAcknowledge, version, request),
      (each) => each,
    );
  }

  #next() {
    const shareSessionEpoch = this.#epoch;
    this.#epoch = shareSessionEpoch === 0x7fffffff ? 1 : shareSessionEpoch + 1;
    return { ...this.#member, shareSessionEpoch };
  }

  /** Awaits a request that carries the outcomes in `acquired`, and reports what became of them. */
  async #settle<R extends ShareFetchResponse | ShareAcknowledgeResponse>(
    pending: Promise<R>,
    resultOf: (partition: PartitionOf<R>) => Result,
  ): Promise<R> {
    const sent = this.acquired.filter(
      ({ type, record }) => type !== null && type !== putBackType && record !== undefined,
    );
    this.acquired = [];
    const response = await pending.catch(() => null);
    for (const [source, all] of Map.groupBy(sent, (each) => each.source)) {
      const { topic, topicId, partition } = source;
      const results: readonly PartitionOf<R>[] =
        response?.responses.find((each) => each.topicId === topicId)?.partitions ?? [];
      const found = results.find((each) => each.partitionIndex === partition);
      const { errorCode, errorMessage } = found === undefined ? sessionEnded : resultOf(found);
      const error =
        errorCode === ErrorCode.NONE
          ? null
          : new KafkaError(errorCode, keyOf(source), errorMessage);
      this.#onAcknowledgment({ topic, partition, offsets: all.map(({ offset }) => offset), error });
    }
    const { errorCode, errorMessage } = await pending;
    check(errorCode, `group ${this.#member.groupId}`, errorMessage);
    return pending;
  }
}

function isSame(a: AssignedPartition, b: AssignedPartition): boolean {
  return a.topicId === b.topicId && a.partition === b.partition;
}

function topicsOf(partitions: readonly AssignedPartition[], acquired: readonly Acquired[]) {
  const byPartition = Map.groupBy(acquired, ({ source }) => `${source.topicId}${source.partition}`);
  return [...Map.groupBy(partitions, ({ topicId }) => topicId)].map(([topicId, all]) => ({
    topicId,
    partitions: all.map(({ partition }) => ({
      partitionIndex: partitionIndex(partition),
      acknowledgementBatches: rangesOf(byPartition.get(`${topicId}${partition}`) ?? []),
    })),
  }));
}

function rangesOf(acquired: readonly Acquired[]) {
  const ranges: { firstOffset: Offset; lastOffset: Offset; acknowledgeTypes: number[] }[] = [];
  for (const { offset, type } of acquired) {
    if (type === null) continue;
    const last = ranges.at(-1);
    const at = offsetOf(offset);
    if (last?.lastOffset === offset - 1 && last.acknowledgeTypes[0] === type) last.lastOffset = at;
    else ranges.push({ firstOffset: at, lastOffset: at, acknowledgeTypes: [type] });
  }
  return ranges;
}

function acquiredIn(
  source: AssignedPartition,
  { records, acquiredRecords }: PartitionOf<ShareFetchResponse>,
): Acquired[] {
  const byOffset = new Map<number, ConsumedRecord>();
  for (const batch of batchesOf(records)) {
    checkBatch(keyOf(source), batch);
    if ((batchAttributes(viewOf(batch), 0) & Attribute.control) !== 0) continue;
    for (const record of decodeBatch(keyOf(source), batch)) byOffset.set(record.offset, record);
  }
  return acquiredRecords.flatMap(({ firstOffset, lastOffset, deliveryCount }) =>
    Array.from({ length: lastOffset + 1 - firstOffset }, (_, i) => {
      const record = byOffset.get(firstOffset + i);
      const type = record === undefined ? AcknowledgeType.gap : null;
      return { source, offset: firstOffset + i, deliveryCount, record, type };
    }),
  );
}
