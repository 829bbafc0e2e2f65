// A record as JSON: `{ key, value, headers, partition, timestamp }`. A string is stored as its
// characters, any other JSON value as the bytes that the client wrote, so that no number loses a
// digit. Bytes that are no text go as base64 in `valueBase64` and `keyBase64`. Records as this API and
// `pyralog export` write them are taken as they are.

import { timeOf } from "../../gateway/positions.ts";
import { type Static, type TSchema, Type } from "@sinclair/typebox";
import { jsonDepthMax, jsonHeadersMax, jsonRecordsMax } from "../../../base/limits.ts";
import type { NewRecord, RecordHeader } from "../../../wire/records.ts";
import { parseShallow, tooDeep } from "../body.ts";
import { JsonScan, known } from "../../../base/json_text.ts";
import { Problem } from "../../gateway/problems.ts";
import { exactly } from "../routes.ts";
import { partitionSchema, timeSchema } from "../routes/schemas.ts";
import { Shape } from "../shape.ts";

/** The last that a Date can be. */
const timeMsMax = 8.64e15;
const anyJson = "A string is stored as its characters, any other JSON as it is written.";
const base64 = Type.String({ pattern: "^[A-Za-z0-9+/]*={0,2}$" });

export const headerSchema = exactly({
  key: Type.String(),
  value: Type.Optional(Type.Union([Type.String(), Type.Null()])),
  valueBase64: Type.Optional(base64),
});

const sentHeaderSchema = exactly({
  ...headerSchema.properties,
  key: Type.Optional(Type.String()),
  name: Type.Optional(Type.String({ description: "Another word for key." })),
});

const wasThere = "Where the record was read; it says nothing about where it goes.";

export const recordSchema = exactly({
  key: Type.Optional(Type.Unknown({ description: `${anyJson} null or absent: no key.` })),
  keyBase64: Type.Optional(base64),
  value: Type.Optional(Type.Unknown({ description: `${anyJson} null is a tombstone.` })),
  valueBase64: Type.Optional(base64),
  headers: Type.Optional(Type.Array(sentHeaderSchema, { maxItems: jsonHeadersMax })),
  partition: Type.Optional(partitionSchema),
  timestamp: Type.Optional(
    Type.Union([timeSchema, Type.Integer({ minimum: -1, maximum: timeMsMax }), Type.Null()], {
      description: "RFC 3339, or milliseconds since 1970. null, -1 or absent: now.",
    }),
  ),
  topic: Type.Optional(Type.String({ description: wasThere })),
  offset: Type.Optional(Type.Integer({ minimum: 0, description: wasThere })),
});

/** Many records in one body. A page as this API gives it can be sent as it is. */
export function manyOf<T extends TSchema>(each: T) {
  const next = Type.String({ description: "Where the page ended; it says nothing here." });
  const records = Type.Array(each, { minItems: 1, maxItems: jsonRecordsMax });
  return exactly({ records, next: Type.Optional(next) });
}

/** Throws what can be said better than by the schema of many records. */
export function judgeMany(sent: unknown): void {
  if (Array.isArray(sent))
    throw new Problem("validation", 'the body is a list. Send it as {"records": [...]}.');
  const records = typeof sent === "object" && sent !== null && "records" in sent && sent.records;
  if (!Array.isArray(records)) return;
  if (records.length === 0) {
    const words = "records is empty. Send at least one.";
    throw new Problem("validation", words, { pointer: "/records" });
  }
  if (records.length > jsonRecordsMax) {
    const next = "Send them in parts, or as application/x-ndjson.";
    throw new Problem("body-too-large", `there are more than ${jsonRecordsMax} records. ${next}`);
  }
}

export interface SentRecord extends NewRecord {
  /** Null: by its key, or any. */
  readonly partition: number | null;
}

type Parsed = Static<typeof recordSchema>;

const shape = new Shape(recordSchema);
const names = known(["value", "key", "partition", "timestamp", "headers", "offset", "topic"]);
const encoder = new TextEncoder();
const quote = 0x22;
const backslash = 0x5c;

/** Reads one record after the other; keys and values may be views of what it reads. */
export class RecordReader {
  readonly #scan = new JsonScan(names);
  #bytes: Uint8Array = new Uint8Array(0);
  #keyStart = -1;
  #keyEnd = -1;
  #valueStart = -1;
  #valueEnd = -1;

  /**
   * `outside`: levels of the text around the record. `what` names it in a problem.
   */
  read(
    bytes: Uint8Array<ArrayBuffer>,
    start: number,
    end: number,
    wall: number,
    outside: number,
    what: string,
  ): SentRecord {
    this.#bytes = bytes;
    this.#keyStart = -1;
    this.#valueStart = -1;
    this.#scan.reset(bytes, start, end).members(this.#visit);
    if (this.#scan.depth + outside > jsonDepthMax) throw tooDeep();
    const parsed = shape.read(parseShallow(bytes, start, end), what);
    const { value, valueBase64 } = parsed;
    if ((value === undefined) === (valueBase64 === undefined)) {
      throw new Problem(
        "validation",
        `${what} needs value or valueBase64, and not both. Send "value": null for a tombstone.`,
        { pointer: "/value" },
      );
    }
    if (parsed.key !== undefined && parsed.keyBase64 !== undefined) {
      throw new Problem("validation", `${what} has two keys. Send key or keyBase64.`, {
        pointer: "/key",
      });
    }
    return {
      key:
        parsed.keyBase64 === undefined
          ? this.#stored(parsed.key, this.#keyStart, this.#keyEnd)
          : Buffer.from(parsed.keyBase64, "base64"),
      value:
        valueBase64 === undefined
          ? this.#stored(value, this.#valueStart, this.#valueEnd)
          : Buffer.from(valueBase64, "base64"),
      headers: headersOf(parsed, what),
      timestamp: sentTime(parsed.timestamp, what) ?? wall,
      partition: parsed.partition ?? null,
    };
  }

  /** A field, so that a record makes no closure. */
  readonly #visit = (name: string, start: number, end: number): void => {
    if (name === "value") {
      this.#valueStart = start;
      this.#valueEnd = end;
    } else if (name === "key") {
      this.#keyStart = start;
      this.#keyEnd = end;
    }
  };

  #stored(value: unknown, start: number, end: number): Uint8Array | null {
    if (value === undefined || value === null) return null;
    const bytes = this.#bytes;
    if (bytes[start] !== quote) return bytes.subarray(start, end);
    const isPlain = !bytes.subarray(start, end).includes(backslash);
    if (isPlain || typeof value !== "string") return bytes.subarray(start + 1, end - 1);
    return encoder.encode(wellFormed(value));
  }
}

/** JSON can say half of a surrogate pair; UTF-8 cannot. */
function wellFormed(text: string): string {
  if (text.isWellFormed()) return text;
  const next = "Send it as base64 in valueBase64.";
  throw new Problem("validation", `a string has a lone surrogate, which is no character. ${next}`);
}

function headersOf({ headers }: Parsed, what: string): readonly RecordHeader[] {
  if (headers === undefined) return [];
  return headers.map(({ key: written, name, value, valueBase64 }, i) => {
    const key = written ?? name;
    if (key === undefined || (written !== undefined && name !== undefined)) {
      const words = `header ${i} of ${what} needs a key, and one only. Send "key" or "name".`;
      throw new Problem("validation", words, { pointer: `/headers/${i}/key` });
    }
    const packed = valueBase64 === undefined ? null : Buffer.from(valueBase64, "base64");
    const plain = typeof value === "string" ? encoder.encode(wellFormed(value)) : packed;
    return { key: wellFormed(key), value: plain };
  });
}

/** Null: it says none. */
export function sentTime(time: Parsed["timestamp"], what: string): number | null {
  if (typeof time === "string") return timeOf(time, what);
  return time === undefined || time === -1 ? null : time;
}

/** Years behind 9999 as well, which is how a time in the wrong unit is shown. */
