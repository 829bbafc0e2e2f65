// Confluent's framing of a key or value: a zero byte, a big-endian 32-bit schema ID, then the payload.

import { RecordCursor } from "./batch.ts";
import { Varints } from "./varints.ts";

export const schemaHeaderBytes = 5;
/** Stands for the schema ID of bytes that are not framed. */
export const noSchemaId = -1;
/** Distinct IDs in the keys, or in the values, of one batch. */
export const schemaIdsMax = 1000;

export type RecordPart = "key" | "value";
/** Maps each schema ID to the index of the first record that has it. */
export type SchemaIds = Readonly<Record<RecordPart, ReadonlyMap<number, number>>>;

export function schemaIdOf(bytes: Uint8Array, start = 0, end = bytes.length): number {
  if (end - start < schemaHeaderBytes || bytes[start] !== 0) return noSchemaId;
  let id = 0;
  for (let i = 1; i < schemaHeaderBytes; i += 1) id = id * 256 + (bytes[start + i] ?? 0);
  return id;
}

export function frameWithSchemaId(id: number, payload: Uint8Array): Uint8Array {
  const framed = new Uint8Array(schemaHeaderBytes + payload.length);
  new DataView(framed.buffer).setUint32(1, id);
  framed.set(payload, schemaHeaderBytes);
  return framed;
}

/** Skips null keys and values. A map stops growing once it exceeds `schemaIdsMax`. */
export function collectSchemaIds(batch: Uint8Array, records: Uint8Array): SchemaIds {
  const ids = { key: new Map<number, number>(), value: new Map<number, number>() };
  const cursor = new RecordCursor(batch, records);
  const fields = new Varints();
  fields.reset(records);
  const readField = (found: Map<number, number>): void => {
    const length = fields.int32(cursor.end);
    if (length < 0) return;
    const id = schemaIdOf(records, fields.position, fields.position + length);
    if (found.size <= schemaIdsMax && !found.has(id)) found.set(id, cursor.index);
    fields.position += length;
  };
  while (cursor.next()) {
    fields.position = cursor.payloadStart;
    readField(ids.key);
    readField(ids.value);
  }
  return ids;
}
