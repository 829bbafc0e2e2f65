// Generates records from a seed and a sequence number, so the checker can verify every byte without
// storing them.

import { elementAt } from "../../../src/base/arrays.ts";
import type { NewRecord, StoredRecord } from "../../harness/kafka/batch.ts";

/** A seeded pseudo-random number generator (sfc32). */
export class Random {
  #a: number;
  #b: number;
  #c: number;
  #counter = 1;

  constructor(seed: number, stream = 0) {
    this.#a = seed | 0;
    this.#b = stream | 0;
    this.#c = 0x9e3779b9 | 0;
    for (let round = 0; round < 12; round += 1) this.word();
  }

  /** 32 bits, signed. */
  word(): number {
    const sum = (this.#a + this.#b + this.#counter) | 0;
    this.#counter = (this.#counter + 1) | 0;
    this.#a = this.#b ^ (this.#b >>> 9);
    this.#b = (this.#c + (this.#c << 3)) | 0;
    this.#c = (((this.#c << 21) | (this.#c >>> 11)) + sum) | 0;
    return sum;
  }

  /** 0 <= result < limit. */
  below(limit: number): number {
    return Math.floor(((this.word() >>> 0) / 2 ** 32) * limit);
  }

  chance(percent: number): boolean {
    return this.below(100) < percent;
  }

  pick<T extends {}>(choices: readonly T[]): T {
    return elementAt(choices, this.below(choices.length));
  }
}

/** Identifies the record sequence of one partition. */
export interface Source {
  readonly seed: number;
  readonly topic: string;
  readonly partition: number;
  /** One record in this many has between 0.5 and 1 MB. By default, none has. */
  readonly largeInterval?: number | undefined;
}

/**
 * One hour ago, so that no timestamp is in the future. It cannot be much older, because Kafka
 * expires idempotent producers after a day.
 */
const firstTimestamp = Date.now() - 3_600_000;

function valueSize(random: Random, { partition, largeInterval }: Source, sequence: number): number {
  // The partitions take turns, and the first starts early.
  if (largeInterval !== undefined && sequence % largeInterval === 10 + 30 * partition)
    return partition % 2 === 0 ? 1_000_000 : 500_001 + random.below(500_000);
  if (random.chance(2)) return 20_000 + random.below(40_000);
  return random.chance(30) ? random.below(20) : 100 + random.below(1500);
}

/** Record number `sequence` of a source. */
export function recordOf(source: Source, sequence: number): NewRecord {
  const random = new Random(
    source.seed ^ Bun.hash.crc32(source.topic),
    source.partition * 7919 + sequence,
  );
  const value = Buffer.alloc(valueSize(random, source, sequence));
  let at = 0;
  for (; at + 4 <= value.length; at += 4) value.writeInt32LE(random.word(), at);
  for (; at < value.length; at += 1) value[at] = random.word();
  return {
    key: Buffer.from(`${source.topic}/${source.partition}/${sequence}`),
    value,
    headers: sequence % 7 === 0 ? [["sequence", Buffer.from(String(sequence))]] : [],
    timestamp: firstTimestamp + sequence,
  };
}

/**
 * Regenerates the record identified by the key and compares every byte. Returns its sequence
 * number, or a description of the mismatch.
 */
export function sequenceOf(source: Source, stored: StoredRecord): number | string {
  const key = Buffer.from(stored.key ?? []).toString("utf8");
  const prefix = `${source.topic}/${source.partition}/`;
  const sequence = Number(key.slice(prefix.length));
  if (!key.startsWith(prefix) || !Number.isSafeInteger(sequence)) return `key ${key}`;
  const sent = recordOf(source, sequence);
  if (!same(sent.value, stored.value)) return `value of ${key}`;
  if (sent.timestamp !== stored.timestamp) return `timestamp of ${key}`;
  const headers = sent.headers ?? [];
  if (headers.length !== stored.headers.length) return `headers of ${key}`;
  const equal = headers.every(([name, value], index) => {
    const [storedName, storedValue] = stored.headers[index] ?? [];
    return name === storedName && same(value, storedValue ?? null);
  });
  return equal ? sequence : `headers of ${key}`;
}

function same(left: Uint8Array | null, right: Uint8Array | null): boolean {
  if (left === null || right === null) return left === right;
  return Buffer.compare(left, right) === 0;
}
