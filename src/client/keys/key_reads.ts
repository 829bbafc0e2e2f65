// Reads the records of one key, with the version that a conditional write can depend on (ADR 237).

import { formatVersion } from "../../contracts/operations/keys.ts";
import { digestOfKey } from "../../wire/record_keys.ts";
import { Attempt, type Received, RecordError } from "../consumer/attempt.ts";
import { scanKey } from "./key_scan.ts";
import type { Network } from "../network/network.ts";
import type { ValueCodec } from "../records/values.ts";

export interface ReadOptions {
  readonly key: string | Uint8Array;
  readonly signal?: AbortSignal | undefined;
}

export interface KeyHistory<T> {
  /** Oldest first. */
  readonly records: Omit<Received<T>, "attempt" | "signal" | "version">[];
  /** For `ifVersion`. A key without records has a version too. */
  readonly version: string;
}

/** @throws RecordError if a value cannot be decoded. */
export async function readKey<T>(
  network: Network,
  topic: string,
  codec: ValueCodec,
  { key: given, signal }: ReadOptions,
): Promise<KeyHistory<T>> {
  const bytes = Buffer.from(given);
  const { records: found, next, ...log } = await scanKey(network, topic, bytes, signal);
  const records: KeyHistory<T>["records"] = [];
  for (const { partition, record: raw } of found) {
    const attempt = new Attempt({ topic, partition }, raw, 1);
    const { key, headers, offset, timestamp } = attempt;
    try {
      const value = (await codec.decode(raw)) as T; // proof: the codec returns the topic's type
      records.push({ topic, partition, offset, timestamp, key, value, headers, raw });
    } catch (cause) {
      throw new RecordError("undecodable", attempt, cause);
    }
  }
  return {
    records,
    version: formatVersion({ ...log, position: next, keyDigest: digestOfKey(bytes) }),
  };
}
