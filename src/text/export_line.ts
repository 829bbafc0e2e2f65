// The lines of an export, which `pyralog export` and the console write (ADR 353). A key or value that is
// UTF-8 is a string, and any other is base64. The parser of record_codec restores the same bytes.

import { findSecondsProblem } from "./time.ts";

type Bytes = Uint8Array | null;

interface Contents {
  readonly key: Bytes;
  readonly value: Bytes;
  readonly headers: readonly { readonly key: string; readonly value: Bytes }[];
  /** The record is an erasure marker. */
  readonly erased?: boolean | undefined;
}

interface Origin {
  readonly topic: string;
  /** Absent for a waiting record whose sender has chosen none. */
  readonly partition?: number | undefined;
  /** Of the exported topic. */
  readonly partitionCount?: number | undefined;
}

/** A stored record has its offset and its time in Unix ms. A waiting one has its ID, due time and rule. */
type Place = { readonly offset: number; readonly timestamp: number } | { readonly delayed: object };

/** JSON escapes a control character with six bytes. A field is base64 if escapes would more than double it. */
const growthMax = 2;
/** A short field may always grow by this much. */
const escapeBytesMin = 512;
/** Covers the field names, the short fields, and the most headers that an upload accepts. */
const lineOverheadBytes = 1024 * 1024;

/** Bounds the line of any record that fits into a batch of this size. */
export function lineBytesMaxOf(batchBytesMax: number): number {
  return growthMax * batchBytesMax + lineOverheadBytes;
}

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Null unless the bytes are UTF-8 that needs few escapes. */
function quote(bytes: Uint8Array): string | null {
  try {
    const text = decoder.decode(bytes);
    const json = JSON.stringify(text);
    return json.length - text.length <= Math.max(escapeBytesMin, bytes.length) ? json : null;
  } catch {
    return null;
  }
}

function formatField(name: "key" | "value", bytes: Bytes): string {
  if (bytes === null) return `"${name}":null`;
  const text = quote(bytes);
  return text === null ? `"${name}Base64":"${bytes.toBase64()}"` : `"${name}":${text}`;
}

/** An import would take a time from the early 1970s for one in seconds, unless it is written as a date. */
function unambiguous(head: Origin & Place): object {
  if (!("timestamp" in head) || findSecondsProblem(head.timestamp) === null) return head;
  return { ...head, timestamp: Temporal.Instant.fromEpochMilliseconds(head.timestamp).toString() };
}

/** Returns the line without its newline. */
export function formatExportLine(head: Origin & Place, contents: Contents): string {
  const { key, value, headers, erased } = contents;
  const start = JSON.stringify(unambiguous(head)).slice(0, -1);
  const fields = `${start}${erased ? ',"erased":true' : ""},${formatField("key", key)},${formatField("value", value)}`;
  if (headers.length === 0) return `${fields}}`;
  const list = headers.map(
    (header) => `{"name":${JSON.stringify(header.key)},${formatField("value", header.value)}}`,
  );
  return `${fields},"headers":[${list.join(",")}]}`;
}

export const carriageReturnsProblem =
  "the lines end with carriage returns only. Save the file with LF or CRLF line endings";

/** For a line that is no record: returns what is wrong with its whole file, if the line shows that. */
export function findLayoutProblem(line: Uint8Array): string | null {
  const start = new TextDecoder().decode(line.subarray(0, 64 * 1024)).trim();
  if (start.startsWith("["))
    return "the file is a JSON array, but it needs one record per line. Convert it with jq -c '.[]'";
  if (start === "{")
    return "a record spans several lines, but it must be on one. Convert the file with jq -c .";
  return /\}\r+\{/.test(start) ? carriageReturnsProblem : null;
}
