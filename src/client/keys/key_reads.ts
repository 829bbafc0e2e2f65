// Reads the records of one key, with the version that a conditional write can depend on (ADR 237).

import { formatVersion, partialVersionSuffix } from "../../contracts/operations/keys.ts";
import { digestOfKey } from "../../wire/record_keys.ts";
import { Attempt, type Received, RecordError } from "../consumer/attempt.ts";
import { PartialHistoryError } from "../errors.ts";
import { scanKey } from "./key_scan.ts";
import type { Network } from "../network/network.ts";
import type { ValueCodec } from "../records/values.ts";

export interface ReadOptions {
  readonly key: string | Uint8Array;
  /** Returns only the key's newest records, at most this many. */
  readonly last?: number | undefined;
  /** Returns what a keyed topic still has, instead of throwing a `PartialHistoryError`. */
  readonly acceptPartial?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface KeyHistory<T> {
  /** Oldest first. */
  readonly records: Omit<Received<T>, "attempt" | "signal" | "version">[];
  /** For `ifVersion`. A key without records has a version too. */
  readonly version: string;
  /** Whether `records` may lack older ones, which retention or a trim has deleted. */
  readonly isPartial: boolean;
}

/** @throws PartialHistoryError, and RecordError if a value cannot be decoded. */
export async function readKey<T>(
  network: Network,
  topic: string,
  codec: ValueCodec,
  { key: given, last = Infinity, acceptPartial = false, signal }: ReadOptions,
): Promise<KeyHistory<T>> {
  const bytes = Buffer.from(given);
  const {
    records: found,
    next,
    ...log
  } = await scanKey(network, topic, bytes, { last: last === Infinity ? undefined : last, signal });
  const isPartial = log.isTrimmed && found.length < last;
  if (isPartial && log.isKeyed && !acceptPartial)
    throw new PartialHistoryError(
      `read: topic ${topic} has lost its oldest records, so the key's history may be incomplete; pass acceptPartial: true to read the rest, and set retention.ms=-1 to keep future records`,
    );
  const records: KeyHistory<T>["records"] = [];
  for (const { partition, ...raw } of found.slice(-last)) {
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
  return { records, version: version + suffix, isPartial };
}
