// Reads the records of one key, with the version that a conditional write can depend on (ADR 237).

import { formatVersion, partialVersionSuffix } from "../../contracts/operations/keys.ts";
import { digestOfKey } from "../../wire/record_keys.ts";
import { Attempt, type Received, RecordError } from "../consumer/attempt.ts";
import { PartialHistoryError, UnorderedHistoryError } from "../errors.ts";
import { scanKey } from "./key_scan.ts";
import type { Network } from "../network/network.ts";
import type { ValueCodec } from "../records/values.ts";

export interface ReadOptions {
  readonly key: string | Uint8Array;
  /** Returns only the key's newest records, at most this many. */
  readonly last?: number | undefined;
  /** Returns what a keyed topic still has, instead of throwing a `PartialHistoryError`. */
  readonly acceptPartial?: boolean | undefined;
  /** Returns records whose order is unknown by timestamp, instead of throwing an `UnorderedHistoryError`. */
  readonly acceptUnordered?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface KeyHistory<T> {
  /** Oldest first. */
  readonly records: Omit<Received<T>, "attempt" | "signal" | "version">[];
  /** For `ifVersion`. A key without records has a version too. */
  readonly version: string;
  /** Whether `records` may lack older ones, which retention, a trim or compaction has removed. */
  readonly isPartial: boolean;
  /** Whether the topic is keyed, and has the records in several partitions whose order is unknown. */
  readonly isUnordered: boolean;
  /**
   * Whether the key was erased, so that `records` has only what was written since. It is false if a read
   * with `last` has found that many later records.
   */
  readonly wasErased: boolean;
}

/** @throws PartialHistoryError, UnorderedHistoryError, and RecordError if a value cannot be decoded. */
export async function readKey<T>(
  network: Network,
  topic: string,
  codec: ValueCodec,
  {
    key: given,
    last = Infinity,
    acceptPartial = false,
    acceptUnordered = false,
    signal,
  }: ReadOptions,
): Promise<KeyHistory<T>> {
  const bytes = Buffer.from(given);
  const {
    records: found,
    next,
    isPartial,
    isUnordered,
    ...log
  } = await scanKey(network, topic, bytes, { last: last === Infinity ? undefined : last, signal });
  if (isPartial && log.isKeyed && !acceptPartial)
    throw new PartialHistoryError(
      `read: topic ${topic} has lost its oldest records or is compacted, so the key's history may be incomplete; pass acceptPartial: true to read the rest, or last: 1 for a compacted key's newest record, and set retention.ms=-1 to keep future records`,
    );
  if (isUnordered && !acceptUnordered)
    throw new UnorderedHistoryError(
      `read: topic ${topic} has records of the key in several partitions, and their order is unknown; pass acceptUnordered: true to get them in the order of their timestamps`,
    );
  const records: KeyHistory<T>["records"] = [];
  for (const { partition, ...raw } of found) {
    const attempt = new Attempt({ topic, partition }, raw, 1);
    const { key, headers, offset, timestamp } = attempt;
    try {
      const value = (await codec.decode(raw)) as T; // proof: the codec returns the topic's type
      records.push({ topic, partition, offset, timestamp, key, value, headers, raw });
    } catch (cause) {
      throw new RecordError("undecodable", attempt, cause);
    }
  }
  const version = formatVersion({ ...log, position: next, keyDigest: digestOfKey(bytes) });
  // The topic can become keyed before the version is used.
  const suffix = isPartial && !acceptPartial ? partialVersionSuffix : "";
  return { records, version: version + suffix, isPartial, isUnordered, wasErased: log.wasErased };
}
