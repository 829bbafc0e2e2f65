// Renders a page of records as the body of a response. A small page is rendered on the data thread,
// and a large one by the same code on a worker.

import { isJson as isJsonText } from "../../text/json_scanner.ts";
import { formatPositions, type PageRecord, type Receipts } from "../gateway/page.ts";
import { decodeUtf8, type Formats, JsonWriter } from "./record_json.ts";
import type { SchemaDecoder } from "./schema_decoder.ts";

/** `positions` are the next offsets before the page. */
export type Layout =
  | { readonly kind: "object"; readonly fields: Readonly<Record<string, string | null>> }
  | { readonly kind: "receipts"; readonly receipts: Receipts; readonly expiresAt: string | null }
  | { readonly kind: "lines" }
  | { readonly kind: "events"; readonly positions: ReadonlyMap<number, number> }
  | { readonly kind: "values"; readonly delimiter: string }
  | { readonly kind: "msgpack"; readonly next: string }
  | { readonly kind: "rpc"; readonly next: string; readonly isJson: boolean }
  | { readonly kind: "rest-proxy"; readonly topic: string; readonly isJson: boolean };

/** `error` says why the layout cannot represent a record. */
export type Rendered = { readonly body: Uint8Array<ArrayBuffer> } | { readonly error: string };

const encoder = new TextEncoder();

export async function render(
  page: readonly PageRecord[],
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
      const parts = page.flatMap(([, { value }]) => (value ? [value, delimiter] : [delimiter]));
      return { body: new Uint8Array(Bun.concatArrayBuffers(parts)) };
    }
    case "msgpack":
      return { body: (await import("./record_msgpack.ts")).encodeMsgpackPage(page, layout.next) };
    case "rpc": {
      const { encodeJsonPage, encodeProtobufPage } = await import("./record_protobuf.ts");
      const { isJson, next } = layout;
      return {
        body: isJson ? encoder.encode(encodeJsonPage(page, next)) : encodeProtobufPage(page, next),
      };
    }
    case "rest-proxy":
      return renderForRestProxy(page, layout.topic, layout.isJson);
  }
}

function renderJson(
  page: readonly PageRecord[],
  layout: Extract<Layout, { kind: "object" | "receipts" | "lines" | "events" }>,
  formats: Formats,
  schemas?: SchemaDecoder,
): Uint8Array<ArrayBuffer> {
  const writer = new JsonWriter();
  /** `suffix` must close the record. */
  const write = (prefix: string, [partition, record]: PageRecord, suffix: string): void => {
    const key = formats.keyFormat === "schema" ? schemas?.decode(record, "key") : null;
    const value = formats.valueFormat === "schema" ? schemas?.decode(record, "value") : null;
    writer.write(prefix);
    writer.writeOpenRecord(partition, record, formats, key, value);
    writer.write(suffix);
  };
  switch (layout.kind) {
    case "object":
      writer.write('{"records":[');
      page.forEach((each, i) => write(i === 0 ? "" : ",", each, "}"));
      return writer.end(`],${JSON.stringify(layout.fields).slice(1)}`);
    case "receipts": {
      writer.write('{"records":[');
      // In a compacted batch, the records read for one range can reach into the next.
      const written = new Set<string>();
      for (const each of page) {
        const [partition, { offset }] = each;
        const own = layout.receipts.get(partition);
        const count = own?.counts.get(offset);
        const receipt = `${own?.prefix}${offset}`;
        if (count === undefined || written.has(receipt)) continue;
        write(
          written.size === 0 ? "" : ",",
          each,
          `,"deliveryCount":${count},"receipt":"${receipt}"}`,
        );
        written.add(receipt);
      }
      return writer.end(`],"expiresAt":${JSON.stringify(layout.expiresAt)}}`);
    }
    case "lines":
      for (const each of page) write("", each, "}\n");
      return writer.end();
    case "events": {
      const positions = new Map(layout.positions);
      for (const each of page) {
        const next = formatPositions(positions.set(each[0], each[1].offset + 1));
        write(`event: record\nid: ${next}\ndata: `, each, "}\n\n");
      }
      return writer.end();
    }
  }
}

function renderForRestProxy(page: readonly PageRecord[], topic: string, isJson: boolean): Rendered {
  const encode = (bytes: Uint8Array | null): string | null => {
    if (bytes === null) return "null";
    return isJson ? asJson(bytes) : `"${bytes.toBase64()}"`;
  };
  const records: string[] = [];
  for (const [partition, record] of page) {
    const [key, value] = [encode(record.key), encode(record.value)];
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
