// The field types of messages between nodes about partitions. A message is a 68-byte little-endian
// header, then an optional payload. Its table places each field in one of these cells:
//
//    1-3 flags u8    24, 28 epochs i32    32, 40, 56 numbers f64    48, 52 counts u32    68 payload
//
// The rest of the header is the same for every kind; see `core/partition/peers/peer_messages.ts`.

import type { LeaderEpoch, Offset, Slot } from "../base/ids.ts";

export interface Frame {
  readonly header: DataView;
  payload: Uint8Array;
}

export interface Field<T> {
  write(frame: Frame, value: T): void;
  /** Returns undefined for a value that is out of range. */
  read(frame: Frame): T | undefined;
}

export type Fields = Readonly<Record<string, Field<unknown>>>;
type ValuesOf<F> = { readonly [Name in keyof F]: F[Name] extends Field<infer T> ? T : never };

/** Tables by message kind. `type` is the kind on the wire, and is never changed or reused. */
export type Tables = Readonly<Record<string, { readonly type: number; readonly fields: Fields }>>;

/** `slot` is local to a process. On the wire a partition is its topic ID and index. */
export type MessagesOf<T extends Tables, Kinds extends keyof T = keyof T> = {
  [Kind in Kinds]: { readonly kind: Kind; readonly slot: Slot } & ValuesOf<T[Kind]["fields"]>;
}[Kinds];

export function isUnsigned(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}

export function epochAt(position: 24 | 28): Field<LeaderEpoch> {
  return {
    write: ({ header }, value) => header.setInt32(position, value, true),
    read: ({ header }) => {
      const value = header.getInt32(position, true);
      return value >= 0 ? (value as LeaderEpoch) : undefined; // proof: an int32 that is not negative
    },
  };
}

/** An integer from 0 to 2^53 - 1. */
export function numberAt(position: 32 | 40 | 56): Field<number> {
  return {
    write: ({ header }, value) => header.setFloat64(position, value, true),
    read: ({ header }) => {
      const value = header.getFloat64(position, true);
      return isUnsigned(value) ? value : undefined;
    },
  };
}

export function offsetAt(position: 32 | 40 | 56): Field<Offset> {
  return numberAt(position) as Field<Offset>; // proof: it has the range of an offset
}

export function countAt(position: 48 | 52): Field<number> {
  return {
    write: ({ header }, value) => header.setUint32(position, value, true),
    read: ({ header }) => header.getUint32(position, true),
  };
}

/** The flag cell holds the index of the value. Append only. */
export function oneOf<const T>(...values: readonly T[]): Field<T> {
  return {
    write: ({ header }, value) => header.setUint8(1, values.indexOf(value)),
    read: ({ header }) => values[header.getUint8(1)],
  };
}

export const flag: Field<boolean> = oneOf(false, true);

function booleanAt(position: 2 | 3): Field<boolean> {
  return {
    write: ({ header }, value) => header.setUint8(position, Number(value)),
    read: ({ header }) => header.getUint8(position) === 1,
  };
}

/** Whether the sender's absences are proven (core/replication/absence.ts). */
export const isProven = booleanAt(2);
/** The sender may have batches that an I/O error hides. */
export const hasReadError = booleanAt(3);

/** The ID that a response echoes; see `core/partition/peers/peer_requests.ts`. */
export const request = numberAt(56);

/** Not copied. When read, it is a view of the received bytes and valid only during the step. */
export const payload: Field<Uint8Array> = {
  write: (frame, value) => void (frame.payload = value),
  read: (frame) => frame.payload,
};

/** A payload of float64s. Copied when read, because it may be unaligned and outlive the step. */
export function numbers(isValid: (values: Float64Array) => boolean): Field<Float64Array> {
  return {
    write: (frame, { buffer, byteOffset, byteLength }) =>
      payload.write(frame, new Uint8Array(buffer, byteOffset, byteLength)),
    read: ({ payload: bytes }) => {
      if (bytes.byteLength % Float64Array.BYTES_PER_ELEMENT !== 0) return undefined;
      const values = new Float64Array(new Uint8Array(bytes).buffer);
      return isValid(values) ? values : undefined;
    },
  };
}

/** A payload of any number of unsigned triples. */
export const triples = numbers((values) => values.length % 3 === 0 && values.every(isUnsigned));

/** Sends a value as the one that `encode` returns. `decode` may reject that with undefined. */
export function mapped<T, Wire>(
  field: Field<Wire>,
  encode: (value: T) => Wire,
  decode: (wire: Wire) => T | undefined,
): Field<T> {
  return {
    write: (frame, value) => field.write(frame, encode(value)),
    read: (frame) => {
      const wire = field.read(frame);
      return wire === undefined ? undefined : decode(wire);
    },
  };
}

/** An object whose fields are in cells of their own. */
export function struct<F extends Fields>(fields: F): Field<ValuesOf<F>> {
  const entries = Object.entries(fields).map(([name, field]) => ({ name, field }));
  return {
    write: (frame, values) => {
      for (const { name, field } of entries) field.write(frame, values[name]);
    },
    read: (frame) => {
      const values: Record<string, unknown> = {};
      for (const { name, field } of entries) {
        const value = field.read(frame);
        if (value === undefined) return undefined;
        values[name] = value;
      }
      return values as ValuesOf<F>; // proof: each field has been read
    },
  };
}

type VariantOf<V> = { [Kind in keyof V]: { readonly kind: Kind } & ValuesOf<V[Kind]> }[keyof V];

/** A union whose `kind` is in the flag cell, as its index in `variants`. Append only. */
export function union<V extends Record<string, Fields>>(variants: V): Field<VariantOf<V>> {
  const tag = oneOf(...Object.keys(variants));
  const structs = new Map<unknown, Field<unknown>>(
    Object.entries(variants).map(([kind, fields]) => [kind, struct({ kind: tag, ...fields })]),
  );
  return {
    write: (frame, value) => structs.get(value.kind)?.write(frame, value),
    read: (frame) => structs.get(tag.read(frame))?.read(frame) as VariantOf<V> | undefined, // proof: read by its kind
  };
}
