// Decodes a Produce request that is too large to hold in memory, as a series of smaller ones (ADR 157).
// The compiled decoders need a whole message, so this one repeats the layout of proto/kafka/00_produce.ts.

import type { ProduceRequest } from "../../proto/kafka/00_produce.ts";
import { noTopicId, type PartitionIndex, type TopicId } from "../base/ids.ts";
import { namedElementWeight, requestElementBytes } from "../limits/limits.ts";
import { apis } from "./apis.ts";
import { batchHeaderBytes } from "./batch.ts";
import { Reader } from "./reader.ts";
import { type DecodeRejection, fail, rejectionFromError } from "./rejection.ts";
import { readString, readUuid } from "./text.ts";

/** The first version that identifies topics by ID (KIP-516). */
const topicIdsSince = 13;
/** Covers the fields between two batches, with a topic name of the greatest length. */
const fieldBytesMax = 33 * 1024;
/** The most of a skipped batch that one piece has. */
const skippedBytesMax = 1024 * 1024;

export interface SplitPartition {
  readonly index: PartitionIndex;
  readonly records: Uint8Array | null;
  /** The size of a batch above the limit, of which `records` has only the header. */
  readonly oversizedBytes?: number;
}

export interface ProducePiece {
  /** The partitions that end in this piece, which may be none. Their batches are views of it. */
  readonly request: ProduceRequest;
  /** As `ElementBudget` counts them. */
  readonly elementCount: number;
  /** The next piece must start with the bytes from this position on. */
  readonly end: number;
  /** The next piece must have this many bytes, or else all that are left of the request. */
  readonly neededBytes: number;
}

/** Yields `neededBytes` wherever the current piece is too short. */
type Steps = Generator<number, void, void>;

export class ProduceSplitter {
  readonly #version: number;
  readonly #isFlexible: boolean;
  readonly #batchBytesMax: number;
  readonly #reader = new Reader();
  readonly #steps = this.#readRequest();
  #fields: Omit<ProduceRequest, "topics"> = {
    transactionalId: null,
    acks: 0,
    timeoutMs: 0,
    conditions: [],
    trackedJobs: [],
  };
  // These describe the current piece.
  #topics: { name: string; topicId: TopicId; partitions: SplitPartition[] }[] = [];
  #elementCount = 0;
  #at = 0;
  #end = 0;
  #restBytes = 0;

  /** A batch above `batchBytesMax` is skipped, so no piece needs to be larger. */
  constructor(version: number, batchBytesMax: number) {
    this.#version = version;
    this.#isFlexible = version >= apis.Produce.flexible;
    this.#batchBytesMax = batchBytesMax;
  }

  /**
   * Decodes the piece in `bytes[start..end)`, which `restBytes` more of the request follow. The first
   * piece starts after the request header, and must include all fields before the topics.
   */
  next(
    bytes: Uint8Array,
    start: number,
    end: number,
    restBytes: number,
  ): ProducePiece | DecodeRejection {
    this.#reader.reset(bytes);
    [this.#at, this.#end, this.#restBytes, this.#elementCount] = [start, end, restBytes, 0];
    try {
      const neededBytes = this.#steps.next().value ?? 0;
      const request = { ...this.#fields, topics: this.#topics };
      this.#topics = [];
      return { request, elementCount: this.#elementCount, end: this.#at, neededBytes };
    } catch (error) {
      return rejectionFromError(error);
    }
  }

  *#readRequest(): Steps {
    const transactionalId = this.#readString();
    const acks = this.#reader.view.getInt16(this.#take(2));
    this.#fields = {
      transactionalId,
      acks,
      timeoutMs: this.#readInt32(),
      conditions: [],
      trackedJobs: [],
    };
    for (let left = this.#readCount(); left > 0; left -= 1) yield* this.#readTopic();
    yield* this.#skipTags();
    yield* this.#skip(this.#end - this.#at + this.#restBytes);
  }

  *#readTopic(): Steps {
    yield* this.#need(fieldBytesMax);
    const byId = this.#version >= topicIdsSince;
    const name = byId ? "" : (this.#readString() ?? fail("null"));
    const topicId = byId ? (readUuid(this.#reader.view, this.#take(16)) as TopicId) : noTopicId;
    this.#elementCount += namedElementWeight;
    this.#topics.push({ name, topicId, partitions: [] });
    const add = (partition: SplitPartition): void => {
      this.#elementCount += 1;
      const topic = this.#topics.at(-1);
      if (topic === undefined) this.#topics.push({ name, topicId, partitions: [partition] });
      else topic.partitions.push(partition);
    };
    for (let left = this.#readCount(); left > 0; left -= 1) {
      yield* this.#need(fieldBytesMax);
      const index = this.#readInt32() as PartitionIndex;
      const size = this.#readLength(4);
      if (size < 0) add({ index, records: null });
      else if (size <= this.#batchBytesMax) {
        yield* this.#need(size);
        add({ index, records: this.#readBytes(size) });
      } else {
        add({ index, records: this.#readBytes(batchHeaderBytes), oversizedBytes: size });
        yield* this.#skip(size - batchHeaderBytes);
      }
      yield* this.#skipTags();
    }
    yield* this.#skipTags();
  }

  *#need(bytes: number): Steps {
    if (this.#end - this.#at < bytes && this.#restBytes > 0) yield bytes;
  }

  *#skip(bytes: number): Steps {
    let left = bytes;
    while (left > this.#end - this.#at && this.#restBytes > 0) {
      left -= this.#end - this.#at;
      this.#at = this.#end;
      yield Math.min(left, skippedBytesMax, this.#batchBytesMax);
    }
    this.#take(left);
  }

  /** No request of this size has long tagged fields, so a long section counts as malformed. */
  *#skipTags(): Steps {
    if (!this.#isFlexible) return;
    yield* this.#need(fieldBytesMax);
    this.#at = this.#reader.skipTags(this.#at, this.#end);
  }

  /** Consumes `bytes`, and returns their position. */
  #take(bytes: number): number {
    if (bytes > this.#end - this.#at) fail("truncated");
    this.#at += bytes;
    return this.#at - bytes;
  }

  #readBytes(size: number): Uint8Array {
    return this.#reader.bytes.subarray(this.#take(size), this.#at);
  }

  #readInt32(): number {
    return this.#reader.view.getInt32(this.#take(4));
  }

  /** Negative for null. `width` is the size of the length in a version that is not flexible. */
  #readLength(width: 2 | 4): number {
    const reader = this.#reader;
    if (!this.#isFlexible)
      return width === 2 ? reader.view.getInt16(this.#take(2)) : this.#readInt32();
    const length = reader.uvarint(this.#at, this.#end) - 1;
    this.#at = reader.position;
    return length;
  }

  #readCount(): number {
    const count = this.#readLength(4);
    return count < 0 ? fail("null") : count;
  }

  #readString(): string | null {
    const length = this.#readLength(2);
    if (length < 0) return null;
    this.#elementCount += Math.floor(length / requestElementBytes);
    return readString(this.#reader.bytes, this.#take(length), length);
  }
}
