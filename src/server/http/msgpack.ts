// Records in MessagePack: the members that they have in JSON, but keys, values and values of headers
// are the bytes that are stored, so that what is no text needs no base64.

import { Type } from "@sinclair/typebox";
import { addExtension, Packr } from "msgpackr/index-no-eval";
import { jsonHeadersMax } from "../../base/limits.ts";
import type { StoredRecord } from "../../wire/records.ts";
import { Problem } from "../gateway/problems.ts";
import {
  judgeMany,
  manyOf,
  recordSchema,
  type SentRecord,
  sentTime,
} from "./ingest/record_json.ts";
import { exactly } from "./routes.ts";
import { isoTime } from "./routes/schemas.ts";
import { Shape } from "./shape.ts";

/** The registered name, and the one that most libraries use. */
export const packedMedia = "application/vnd.msgpack";
export const packedMediaToo = "application/msgpack";

/** No text: what is no UTF-8 would be stored as something else, and old libraries send bytes so. */
const bytesSchema = Type.Union([Type.Uint8Array(), Type.Null()], {
  description: "bytes (bin) or nil. Encode text and numbers first, as they are to be stored.",
});

const { partition, timestamp, topic, offset } = recordSchema.properties;
const record = exactly({
  key: Type.Optional(bytesSchema),
  value: bytesSchema,
  headers: Type.Optional(
    Type.Array(exactly({ key: Type.String(), value: Type.Optional(bytesSchema) }), {
      maxItems: jsonHeadersMax,
    }),
  ),
  ...{ partition, timestamp, topic, offset },
});
const one = new Shape(record);
const many = new Shape(manyOf(record));

// The library's own types let a few bytes stand for many, before anything here has judged them.
for (let type = 0; type < 256; type += 1)
  addExtension({
    type,
    unpack() {
      throw new Error("a record has no extension types");
    },
  });
const packr = new Packr({ useRecords: false, int64AsType: "number" });

/** The one value of the body. `unpack` would put what has more of them into an error, whole. */
function unpack(body: Uint8Array): unknown {
  let first: unknown;
  let end = -1;
  try {
    packr.unpackMultiple(body, (value, _from, to) => {
      first = value;
      end = to ?? -1;
      return false;
    });
  } catch {
    end = -1;
  }
  if (end === body.byteLength) return first;
  throw new Problem(
    "validation",
    "the body is not one value in MessagePack: it is damaged, cut, too deep, or more than that. Encode it again.",
  );
}

/** In place of what is no UTF-8 there is a mark. */
function textOf(key: string): string {
  if (!key.includes("\ufffd")) return key;
  throw new Problem("validation", "the key of a header is not UTF-8. Encode it as UTF-8.");
}

/** One record, or `{ records }`; `wall` is the time of those without one. */
export function readPacked(body: Uint8Array, wall: number): readonly SentRecord[] {
  const sent = unpack(body);
  judgeMany(sent);
  const isList = typeof sent === "object" && sent !== null && "records" in sent;
  const records = isList ? many.read(sent, "the body").records : [one.read(sent, "the record")];
  return records.map(({ key = null, value, headers = [], ...rest }, i) => ({
    key,
    value,
    headers: headers.map((header) => ({ key: textOf(header.key), value: header.value ?? null })),
    timestamp: sentTime(rest.timestamp, `record ${i}`) ?? wall,
    partition: rest.partition ?? null,
  }));
}

/** Above 32 bits msgpackr would write a number as a float. */
function whole(number: number): number | bigint {
  return number > 0xffff_ffff ? BigInt(number) : number;
}

/** A page of `[partition, record]`, and `next`, where to go on. */
export function packPage(
  found: readonly (readonly [number, StoredRecord])[],
  next: string,
): Uint8Array<ArrayBuffer> {
  const records = found.map(([partition, { key, value, headers, ...rest }]) => ({
    partition,
    offset: whole(rest.offset),
    timestamp: isoTime(rest.timestamp),
    key,
    value,
    ...(headers.length === 0 ? {} : { headers }),
  }));
  return new Uint8Array(packr.pack({ records, next }));
}
