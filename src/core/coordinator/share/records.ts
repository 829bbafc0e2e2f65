// The records of share groups, and their encoding in `__consumer_offsets`.

import {
  type ExportedShareState,
  exportedShareState,
} from "../../../../proto/records/exported_share_state.ts";
import { shareRecordTypes } from "../../../../proto/records/share_groups.ts";
import type { Fields, MessageOf } from "../../../../proto/schema.ts";
import { decodeVersioned, encodeVersioned, versionOf } from "../../../wire/codec.ts";
import { type DecodeRejection, isRejected } from "../../../wire/rejection.ts";

type Types = typeof shareRecordTypes;
export type ShareMember = MessageOf<Types["share-member"]["value"]>;
export type StoredPartition = MessageOf<Types["share-partition"]["value"]>;
export type PartitionKey = MessageOf<Types["share-partition"]["key"]>;

/** A null value is a tombstone. */
export type ShareRecord = {
  [Kind in keyof Types]: MessageOf<Types[Kind]["key"]> & {
    readonly kind: Kind;
    readonly value: MessageOf<Types[Kind]["value"]> | null;
  };
}[keyof Types];

/** The keys of an ordered state are a view of a message or of a read. */
export function withOwnKeys(record: ShareRecord): ShareRecord {
  if (record.kind !== "share-partition" || !record.value?.ordered) return record;
  const ordered = { ...record.value.ordered, keys: new Uint8Array(record.value.ordered.keys) };
  return { ...record, value: { ...record.value, ordered } };
}

export function encodeShareRecord(record: ShareRecord) {
  const schema = shareRecordTypes[record.kind];
  return {
    key: encodeVersioned<Fields>(schema.key, schema.type, record),
    value: record.value === null ? null : encodeVersioned<Fields>(schema.value, 0, record.value),
  };
}

export function encodeExportedState(state: ExportedShareState): Uint8Array {
  return encodeVersioned(exportedShareState, 0, state);
}

export function decodeExportedState(bytes: Uint8Array): ExportedShareState | DecodeRejection {
  return decodeVersioned(exportedShareState, bytes);
}

/** Returns null if the key is of another record type. */
export function decodeShareRecord(
  keyBytes: Uint8Array,
  valueBytes: Uint8Array | null,
): ShareRecord | DecodeRejection | null {
  for (const [kind, schema] of Object.entries(shareRecordTypes)) {
    if (schema.type !== versionOf(keyBytes)) continue;
    const key = decodeVersioned<Fields>(schema.key, keyBytes);
    if (isRejected(key)) return key;
    const value = valueBytes && decodeVersioned<Fields>(schema.value, valueBytes);
    if (isRejected(value)) return value;
    return { kind, ...key, value } as ShareRecord; // proof: the schemas of that kind
  }
  return null;
}
