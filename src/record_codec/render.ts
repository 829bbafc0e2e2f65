// Renders a page of records as the body of a response. A small page is rendered on the data thread,
// and a large one by the same code on a worker.

import { assert } from "../base/assert.ts";
import type { RecordPart } from "../contracts/log/schema_frame.ts";
import { valueTypeOf } from "../text/value_type.ts";
import { isJson as isJsonText } from "../text/json_scanner.ts";
import type { RecordCursor } from "../wire/batch.ts";
import { recordAt, type StoredRecord } from "../wire/records.ts";
import { type Decoded, decodeUtf8, type Formats, JsonWriter } from "./json_writer.ts";
import {
  forEachRecord,
  type Page,
  type PagePart,
  type PageRecord,
  type Receipts,
  recordsOf,
} from "./page.ts";
import { PositionText } from "./position_text.ts";

/** The fields of a response besides its records. */
type Summary = Readonly<Record<string, string | boolean | null>>;
type Records = Pick<Page, "count" | "size"> & { readonly parts: readonly PagePart[] };

interface SchemaDecoder {
  decode(record: StoredRecord, part: RecordPart): Decoded;
}

/** `positions` are the next offsets before the page, and `tag` identifies their topic. */
export type Layout =
  | { readonly kind: "object"; readonly fields: Summary }
  | { readonly kind: "receipts"; readonly receipts: Receipts; readonly expiresAt: string | null }
  | { readonly kind: "lines" }
  | {
      readonly kind: "events";
      readonly positions: ReadonlyMap<number, number>;
      readonly tag: string;
    }
  | { readonly kind: "values"; readonly delimiter: string }
  | { readonly kind: "msgpack"; readonly fields: Summary }
  | {
      readonly kind: "rpc";
      readonly next: string;
      readonly version?: string | undefined;
      readonly isPartial?: boolean | undefined;
      readonly isUnordered?: boolean | undefined;
      readonly isJson: boolean;
    }
  | { readonly kind: "rest-proxy"; readonly topic: string; readonly isJson: boolean };

/** `error` says why the layout cannot represent a record. */
export type Rendered = { readonly body: Uint8Array<ArrayBuffer> } | { readonly error: string };

const encoder = new TextEncoder();
const listStart = '{"records":[';
/** About what JSON adds to the stored size of a record. */
const recordExtraBytes = 96;
/** The names of an event's fields. */
const eventExtraBytes = 26;

export async function render(
  page: Records,
  layout: Layout,
  formats: Formats,
  schemas?: SchemaDecoder,
): Promise<Rendered> {
  switch (layout.kind) {
    case "object":
    case "receipts":
    case "lines":
    case "events":
      return { body: renderJson(page, layout, formats, schemas) };
    case "values": {
      const delimiter = encoder.encode(layout.delimiter);
      const parts = recordsOf(page).flatMap(([, { value }]) =>
        value ? [value, delimiter] : [delimiter],
      );
      return { body: new Uint8Array(Bun.concatArrayBuffers(parts)) };
    }
    case "msgpack":
      return {
        body: (await import("./msgpack_page.ts")).encodeMsgpackPage(recordsOf(page), layout.fields),
      };
    case "rpc": {
      const { encodeJsonPage, encodeProtobufPage } = await import("./protobuf_page.ts");
      const { isJson, next, version, isPartial, isUnordered } = layout;
      const records = recordsOf(page);
      return {
        body: isJson
          ? encoder.encode(encodeJsonPage(records, next, version, isPartial, isUnordered))
          : encodeProtobufPage(records, next, version, isPartial, isUnordered),
      };
    }
    case "rest-proxy":
      return renderForRestProxy(recordsOf(page), layout.topic, layout.isJson);
  }
}

function renderJson(
  { parts, count, size }: Records,
  layout: Extract<Layout, { kind: "object" | "receipts" | "lines" | "events" }>,
  formats: Formats,
  schemas?: SchemaDecoder,
): Uint8Array<ArrayBuffer> {
  const id = layout.kind === "events" ? new PositionText(layout.positions, layout.tag) : null;
  // The offsets in an id may get more digits.
  const idBytes = id === null ? 0 : Math.ceil(1.1 * id.size) + eventExtraBytes;
  const writer = new JsonWriter(size + (count + 1) * recordExtraBytes + count * idBytes);
  /** `suffix` must close the record. */
  const write = (prefix: string, cursor: RecordCursor, part: PagePart, suffix: string): void => {
    const record = schemas && recordAt(cursor, part.records);
    const key = record && formats.keyFormat === "schema" ? schemas.decode(record, "key") : null;
    const value =
      record && formats.valueFormat === "schema" ? schemas.decode(record, "value") : null;
    writer.writeAscii(prefix);
    writer.selectAt(cursor, part.records);
    const options = layout.kind === "receipts" ? writer.takeJobOptions() : "";
    writer.writeOpenRecord(part.partition, formats, key, value);
    if (options !== "") writer.writeText(options);
    writer.writeAscii(suffix);
  };
  const writeObject = (visit: Parameters<typeof forEachRecord>[1], fields: Summary): void => {
    writer.writeAscii(listStart);
    forEachRecord(parts, visit);
    writer.writeText(`],${JSON.stringify(fields).slice(1)}`);
  };
  const separator = (): string => (writer.position === listStart.length ? "" : ",");
  switch (layout.kind) {
    case "object":
      writeObject((cursor, part) => write(separator(), cursor, part, "}"), layout.fields);
      break;
    case "receipts": {
      // In a compacted batch, the records read for one range can reach into the next.
      const written = new Set<string>();
      const writeOnce = (cursor: RecordCursor, part: PagePart): void => {
        const own = layout.receipts.get(part.partition);
        const deliveries = own?.counts.get(cursor.offset);
        const receipt = `${own?.prefix}${cursor.offset}`;
        if (deliveries === undefined || written.has(receipt)) return;
        write(separator(), cursor, part, `,"deliveryCount":${deliveries},"receipt":"${receipt}"}`);
        written.add(receipt);
      };
      writeObject(writeOnce, { expiresAt: layout.expiresAt });
      break;
    }
    case "lines":
      forEachRecord(parts, (cursor, part) => write("", cursor, part, "}\n"));
      break;
    case "events": {
      assert(id !== null, "events have an id");
      forEachRecord(parts, (cursor, part) => {
        id.advance(part.partition, cursor.offset + 1);
        writer.writeAscii("event: record\nid: ");
        id.writeTo(writer);
        write("\ndata: ", cursor, part, "}\n\n");
      });
    }
  }
  // Only the length of a body is charged, so a large one must not keep much more memory than that.
  const body = writer.view();
  return writer.bytes.length > 1.25 * body.length + 1024 ? body.slice() : body;
}

function renderForRestProxy(page: readonly PageRecord[], topic: string, isJson: boolean): Rendered {
  const encode = (bytes: Uint8Array | null): string | null => {
    if (bytes === null) return "null";
    return isJson ? asJson(bytes) : `"${bytes.toBase64()}"`;
  };
  const records: string[] = [];
  for (const [partition, record] of page) {
    const isString = isJson && valueTypeOf(record.headers, record.value) === "string";
    const text = isString && record.value !== null ? decodeUtf8(record.value) : null;
    const key = encode(record.key);
    const value = text === null ? encode(record.value) : JSON.stringify(text);
    if (key === null || value === null) {
      const subject = `record at offset ${record.offset} in topic:partition ${topic}:${partition}`;
      return {
        error: `Unable to serialize ${key === null ? "key" : "value"} of ${subject}. Accept application/vnd.kafka.binary.v2+json instead.`,
      };
    }
    records.push(
      `{"topic":"${topic}","key":${key},"value":${value},"partition":${partition},"offset":${record.offset}}`,
    );
  }
  return { body: encoder.encode(`[${records.join()}]`) };
}

/** Returns null unless the bytes are a JSON text. */
function asJson(bytes: Uint8Array): string | null {
  return isJsonText(bytes) ? decodeUtf8(bytes) : null;
}
