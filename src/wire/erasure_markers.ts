// An erasure marker is a record with a key and a null value, in a batch with `Attribute.erases`. It erases
// the earlier records of its key in its partition (ADR 415). Such a batch is never compressed, so the data
// thread can read its keys.

import { Attribute } from "../contracts/log/batch_summary.ts";
import { erasedHeader } from "../contracts/operations/keys.ts";
import { batchAttributes, RecordCursor } from "./batch.ts";
import { type BatchOptions, buildBatch } from "./records.ts";

const excludedAttributes = Attribute.codecMask | Attribute.transactional | Attribute.control;
const headers = [{ key: erasedHeader, value: new Uint8Array(0) }];

/** Returns a batch with one marker for each key. `timestamp` is Unix ms. */
export function buildErasureBatch(
  keys: readonly Uint8Array[],
  timestamp: number,
  options: Omit<BatchOptions, "attributes"> = {},
): Uint8Array<ArrayBuffer> {
  const markers = keys.map((key) => ({ key, value: null, headers, timestamp }));
  return buildBatch(markers, { ...options, attributes: Attribute.erases });
}

/** Whether the records of the stored batch at `at` are erasure markers. */
export function isErasureBatch(view: DataView, at: number): boolean {
  return (batchAttributes(view, at) & (Attribute.erases | excludedAttributes)) === Attribute.erases;
}

/** Returns why a produced batch with these attributes, which include the bit, is invalid, or null. */
export function validateErasureBatch(batch: Uint8Array, attributes: number): string | null {
  if ((attributes & excludedAttributes) !== 0)
    return "a batch of erasure markers must be uncompressed, and cannot be part of a transaction";
  const cursor = new RecordCursor(batch, undefined, { skipsHeaders: true });
  while (cursor.next())
    if (!cursor.hasKey || cursor.hasValue || cursor.timestamp < 0)
      return "an erasure marker needs a key, a null value and a timestamp";
  return cursor.isMalformed ? "a record is malformed" : null;
}
