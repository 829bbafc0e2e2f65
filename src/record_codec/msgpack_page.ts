// Renders stored records as MessagePack, with the fields of their JSON form and raw bytes.

import { Packr } from "msgpackr/index-no-eval";
import type { StoredRecord } from "../wire/records.ts";
import { isoTime } from "./iso_time.ts";

const packr = new Packr({ useRecords: false });

/** Encodes `{ records, ...fields }`. */
export function encodeMsgpackPage(
  page: readonly (readonly [partition: number, record: StoredRecord])[],
  fields: object,
): Uint8Array<ArrayBuffer> {
  const records = page.map(([partition, { key, value, headers, ...rest }]) => ({
    partition,
    // msgpackr would encode a number above 32 bits as a float.
    offset: rest.offset > 0xffff_ffff ? BigInt(rest.offset) : rest.offset,
    timestamp: isoTime(rest.timestamp),
    ...(rest.erased && { erased: true }),
    key,
    value,
    ...(headers.length === 0 ? {} : { headers }),
  }));
  return new Uint8Array(packr.pack({ records, ...fields }));
}
