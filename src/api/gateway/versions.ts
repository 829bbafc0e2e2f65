// The versions of keys in the HTTP and RPC APIs (ADR 237).

import {
  describeUnkeyed,
  formatVersion,
  type KeyVersion,
  parseVersion,
} from "../../contracts/operations/keys.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { RecordList } from "../../record_codec/record_codec.ts";
import { digestOfKey } from "../../wire/record_keys.ts";
import { Problem } from "./problems.ts";
import type { Appended } from "./writer.ts";

/** Returns the version that the records depend on. Throws a problem unless they all have its key. */
export function conditionOf(topic: Topic, records: RecordList, ifVersion: string): KeyVersion {
  if (!topic.isKeyed) throw new Problem("invalid-config", `${describeUnkeyed(topic.name)}.`);
  const keys = records.partitions.map((_, i) => records.recordAt(i).key);
  const [key = null] = keys;
  if (key === null || keys.some((other) => other === null || Buffer.compare(key, other) !== 0))
    throw new Problem(
      "validation",
      "with ifVersion, all records need the same key. Send one request for each key.",
    );
  const version = parseVersion(ifVersion, digestOfKey(key));
  if (typeof version === "string") throw new Problem("validation", `ifVersion: ${version}.`);
  return version;
}

/** The version of a key after `count` records that depended on `before`. */
export function versionAfter(
  before: KeyVersion,
  { baseOffset, keyedLog }: Appended,
  count: number,
): string {
  return formatVersion({ ...before, ...keyedLog, position: baseOffset + count });
}
