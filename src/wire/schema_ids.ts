// Finds the schema IDs in a produced batch, for topics that validate them.

import {
  guidPrefixBytes,
  hasGuidAt,
  idAt,
  type RecordPart,
  schemaHeaders,
  type SchemaId,
  schemaIdOf,
} from "../contracts/log/schema_frame.ts";
import { RecordCursor } from "./batch.ts";
import { Varints } from "./varints.ts";
import { unwrap } from "./delayed_records.ts";
import { recordAt } from "./records.ts";

/** Distinct IDs in the keys, or in the values, of one batch. */
export const schemaIdsMax = 1000;

/** Each schema ID, and the index of the first record that has it. */
export type SchemaIds = Readonly<Record<RecordPart, readonly (readonly [SchemaId, number])[]>>;

function isEqualAt(
  bytes: Uint8Array,
  start: number,
  other: Uint8Array,
  otherStart: number,
  size: number,
) {
  for (let i = 0; i < size; i += 1) if (bytes[start + i] !== other[otherStart + i]) return false;
  return true;
}

/** Collects the schema IDs of one part of a batch's records. Positions are in `records`. */
class IdCollector {
  readonly ids = new Map<SchemaId, number>();
  readonly #records: Uint8Array;
  readonly #headerName: Uint8Array;
  /** Of the current record. Null if the part is null. */
  #prefixId: number | null = null;
  #hasHeader = false;
  /** The last GUID that was added. Comparing with it avoids a string for each record. */
  #guidPosition = -1;

  constructor(records: Uint8Array, part: RecordPart) {
    this.#records = records;
    this.#headerName = Buffer.from(schemaHeaders[part]);
  }

  startRecord(start: number, size: number): void {
    this.#prefixId = size < 0 ? null : idAt(this.#records, start, start + size);
    this.#hasHeader = false;
  }

  isOwnHeader(start: number, size: number): boolean {
    const name = this.#headerName;
    return size === name.length && isEqualAt(this.#records, start, name, 0, size);
  }

  /** Clients disagree on which of several headers counts, so each must be registered. */
  addHeader(start: number, size: number, index: number): void {
    if (this.#prefixId === null) return;
    const records = this.#records;
    const last = this.#guidPosition;
    this.#hasHeader = true;
    if (hasGuidAt(records, start, start + size)) {
      if (last >= 0 && isEqualAt(records, start, records, last, guidPrefixBytes)) return;
      this.#guidPosition = start;
    }
    this.#add(schemaIdOf(records, start, start + size), index);
  }

  endRecord(index: number): void {
    if (this.#prefixId !== null && !this.#hasHeader) this.#add(this.#prefixId, index);
  }

  #add(id: SchemaId, index: number): void {
    if (this.ids.size <= schemaIdsMax && !this.ids.has(id)) this.ids.set(id, index);
  }
}

/**
 * Skips null keys and values. A list stops growing once it exceeds `schemaIdsMax`. In a batch that
 * `isDelayed`, the key that counts is in a header.
 */
export function collectSchemaIds(
  batch: Uint8Array,
  records: Uint8Array,
  isDelayed = false,
): SchemaIds {
  const key = new IdCollector(records, "key");
  const value = new IdCollector(records, "value");
  const cursor = new RecordCursor(batch, records);
  const fields = new Varints();
  fields.reset(records);
  let start = 0;
  /** Returns the size of the next field, or -1 for null, and sets `start`. */
  const readField = (): number => {
    const size = fields.int32(cursor.end);
    start = fields.position;
    fields.position += Math.max(0, size);
    return size;
  };
  while (cursor.next()) {
    fields.position = cursor.payloadStart;
    const keySize = readField();
    if (isDelayed) {
      const own = unwrap(recordAt(cursor, records)).key;
      key.startRecord((own?.byteOffset ?? 0) - records.byteOffset, own?.length ?? -1);
    } else key.startRecord(start, keySize);
    const valueSize = readField();
    value.startRecord(start, valueSize);
    for (let count = fields.int32(cursor.end); count > 0; count -= 1) {
      const nameSize = readField();
      const owner = key.isOwnHeader(start, nameSize)
        ? key
        : value.isOwnHeader(start, nameSize)
          ? value
          : null;
      const size = readField();
      owner?.addHeader(start, size, cursor.index);
    }
    key.endRecord(cursor.index);
    value.endRecord(cursor.index);
  }
  return { key: [...key.ids], value: [...value.ids] };
}
