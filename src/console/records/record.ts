// A consumed record. Keys and values stay source text, because JSON.parse rounds 64-bit numbers.

import { JsonScanner } from "../../text/json_scanner.ts";
import type { Output } from "../api/request.ts";

type RecordView = Output<"GET /v1/topics/:topic/partitions/:partition/records/:offset">;

export interface Payload {
  readonly kind: "null" | "json" | "text" | "binary";
  /** Base64 if the payload is binary. */
  readonly text: string;
  /** Set if the schema registry decoded the payload. */
  readonly schemaId?: number | undefined;
  readonly schemaError?: string | undefined;
}

export interface LogRecord {
  readonly partition: number;
  readonly offset: number;
  readonly timestamp: string | null;
  readonly key: Payload;
  readonly value: Payload;
  readonly headers: readonly { readonly key: string; readonly value: Payload }[];
  /** The record is an erasure marker. */
  readonly erased: boolean;
  /** The record as the API returned it. */
  readonly line: string;
}

const scanner = new JsonScanner(["key", "value"]);
const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** `isJson` marks a string that is stored with its quotes. */
function payloadOf(
  value: unknown,
  base64: string | undefined,
  source?: Uint8Array,
  isJson = false,
): Payload {
  if (base64 !== undefined) return { kind: "binary", text: base64 };
  if (value === null || value === undefined) return { kind: "null", text: "" };
  if (typeof value !== "string" || isJson) return { kind: "json", text: decoder.decode(source) };
  // Binary data with only small bytes, such as a big-endian integer, is also valid UTF-8.
  if (!/[\0-\x08\x0e-\x1a]/.test(value)) return { kind: "text", text: value };
  return { kind: "binary", text: encoder.encode(value).toBase64() };
}

export function parseRecord(line: string): LogRecord {
  const view = JSON.parse(line) as RecordView; // proof: the consume routes return this schema
  const [key, value] = scanner.reset(encoder.encode(line)).readFields() ?? [];
  return {
    partition: view.partition,
    offset: view.offset,
    timestamp: view.timestamp,
    key: {
      ...payloadOf(view.key, view.keyBase64, key),
      schemaId: view.keySchemaError === undefined ? view.keySchemaId : undefined,
      schemaError: view.keySchemaError,
    },
    value: {
      ...payloadOf(view.value, view.valueBase64, value, view.valueEncoding === "json"),
      schemaId: view.valueSchemaError === undefined ? view.valueSchemaId : undefined,
      schemaError: view.valueSchemaError,
    },
    headers: (view.headers ?? []).map((header) => ({
      key: header.key,
      value: payloadOf(header.value, header.valueBase64),
    })),
    erased: view.erased === true,
    line,
  };
}

export function bytesOf({ kind, text }: Payload): Uint8Array<ArrayBuffer> {
  if (kind !== "binary") return encoder.encode(text);
  return Uint8Array.fromBase64(text);
}

export function hex(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
}

/** Sixteen bytes per line: position, hexadecimal and ASCII. */
export function hexDump(bytes: Uint8Array): string {
  const lines: string[] = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = bytes.subarray(at, at + 16);
    const ascii = String.fromCharCode(...row).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex(row).padEnd(47)}  ${ascii}`);
  }
  return lines.join("\n");
}

/**
 * RFC 4180, with the byte order mark from which a spreadsheet recognizes UTF-8. A cell that it would run as
 * a formula gets a leading apostrophe.
 */
export function toCsv(records: readonly LogRecord[]): string {
  const quote = (text: string) => {
    const isFormula = /^[=+\-@\t\r]/.test(text) && !/^-[\d.]+$/.test(text);
    return `"${isFormula ? "'" : ""}${text.replaceAll('"', '""')}"`;
  };
  const rows = records.map(({ partition, offset, timestamp, key, value, headers }) => {
    const pairs = headers.map(
      (each) => `${each.key}${each.value.kind === "binary" ? " (base64)" : ""}=${each.value.text}`,
    );
    const texts = [key.text, value.text, pairs.join("\n")].map(quote);
    const encodings = [key, value].map(({ kind }) => (kind === "binary" ? "base64" : kind));
    return `${[partition, offset, timestamp, ...texts, ...encodings].join(",")}\r\n`;
  });
  return `\ufeffpartition,offset,timestamp,key,value,headers,keyEncoding,valueEncoding\r\n${rows.join("")}`;
}
