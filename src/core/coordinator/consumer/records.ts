// The records of consumer groups, and their encoding in `__consumer_offsets`.

import { consumerRecordTypes } from "../../../../proto/records/consumer_groups.ts";
import type { Fields, MessageOf } from "../../../../proto/schema.ts";
import { decodeVersioned, encodeVersioned, versionOf } from "../../../wire/codec.ts";
import { type DecodeRejection, isRejected } from "../../../wire/rejection.ts";

type Types = typeof consumerRecordTypes;
export type ValueOf<T extends keyof Types> = MessageOf<Types[T]["value"]>;

/** Sets one key of a group, or deletes it if the value is null. */
export type Change = {
  [T in keyof Types]: {
    readonly type: T;
    /** A member id or a regex. Absent for a record about the whole group. */
    readonly subject?: string;
    readonly value: ValueOf<T> | null;
  };
}[keyof Types];

export type ConsumerRecord = Change & { readonly kind: "consumer"; readonly group: string };

export function encodeConsumerRecord({ type, group, subject, value }: ConsumerRecord) {
  const schema = consumerRecordTypes[type];
  return {
    key: encodeVersioned(schema.key, schema.type, { group, subject }),
    value: value === null ? null : encodeVersioned<Fields>(schema.value, 0, value),
  };
}

/** Returns null if the key is of another record type. The result does not alias the input. */
export function decodeConsumerRecord(
  keyBytes: Uint8Array,
  valueBytes: Uint8Array | null,
): ConsumerRecord | DecodeRejection | null {
  for (const [type, schema] of Object.entries(consumerRecordTypes)) {
    if (schema.type !== versionOf(keyBytes)) continue;
    const key = decodeVersioned(schema.key, keyBytes);
    if (isRejected(key)) return key;
    const value = valueBytes && decodeVersioned<Fields>(schema.value, new Uint8Array(valueBytes));
    if (isRejected(value)) return value;
    return { kind: "consumer", type, ...key, value } as ConsumerRecord; // proof: the type's schemas
  }
  return null;
}

/** An upper bound on the encoded size of a record or a part of one. Also estimates its memory. */
export function sizeOf(value: unknown): number {
  if (typeof value === "string") return 16 + 3 * value.length;
  if (value instanceof Uint8Array) return 16 + value.byteLength;
  if (typeof value !== "object" || value === null) return 8;
  const fields: unknown[] = Array.isArray(value) ? value : Object.values(value);
  return fields.reduce<number>((sum, field) => sum + sizeOf(field), 16);
}

/** Compares record values, or parts of them, field by field. */
export function isSame(a: unknown, b: unknown): boolean {
  if (a === b) return true;
  if (typeof a !== "object" || typeof b !== "object" || a === null || b === null) return false;
  if (a instanceof Uint8Array && b instanceof Uint8Array)
    return a.length === b.length && a.every((byte, at) => byte === b[at]);
  if (Array.isArray(a) && Array.isArray(b))
    return a.length === b.length && a.every((element, at) => isSame(element, b[at]));
  const names = Object.keys(a);
  return (
    names.length === Object.keys(b).length &&
    names.every((name) => isSame(Reflect.get(a, name), Reflect.get(b, name)))
  );
}
