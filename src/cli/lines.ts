// The lines that the CLI reads and writes: records as NDJSON (text/export_line.ts), and plain text.

import { setImmediate } from "node:timers/promises";
import type { ConsumedRecord } from "../client/client.ts";
import { withoutValueType } from "../text/value_type.ts";
import { afterWhitespace, isJson } from "../text/json_scanner.ts";
import {
  library,
  parseJsonRecord,
  RecordError,
  type RecordList,
  resolveLibrary,
} from "../record_codec/record_codec.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { count } from "./format.ts";
import { findLayoutProblem, formatExportLine } from "../text/export_line.ts";
import { tmpdir } from "node:os";
import { Utf8Stream } from "../text/decode.ts";

/** A line to look at. It leaves out a header that only says that text which is not JSON is a string. */
export function formatLine(topic: string, partition: number, record: ConsumedRecord): string {
  const { offset, timestamp, value, headers } = record;
  const isObvious = headers.length > 0 && value !== null && !isJson(value);
  const shown = isObvious ? { ...record, headers: withoutValueType(headers) } : record;
  return formatExportLine({ topic, partition, offset, timestamp }, shown);
}

export function isBlank(line: Uint8Array): boolean {
  return afterWhitespace(line, 0) === line.length;
}

export function formatRate(recordCount: number, startedMs: number): string {
  return `${count((recordCount / Math.max(1, performance.now() - startedMs)) * 1000)}/s`;
}

/** For the last message of an export or an import. */
export function describeTransfer(
  { recordCount, waitingCount }: Readonly<Record<"recordCount" | "waitingCount", number>>,
  place: string,
  startedMs: number,
): string {
  const waiting = waitingCount === 0 ? "" : ` and ${count(waitingCount)} waiting records`;
  return `${count(recordCount)} records${waiting} ${place} · ${formatRate(recordCount + waitingCount, startedMs)}`;
}

export function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Call before `addLine`, which needs the native library. */
export function loadParser(): void {
  const resolved = resolveLibrary(tmpdir());
  if (resolved.kind === "found") return void library(resolved.path);
  throw new CommandError(
    CommandExit.failed,
    `the JSON parser cannot be loaded: ${resolved.tried.join("; ")}`,
    "set TMPDIR to a writable directory that allows executable files",
  );
}

const exportOptions = { isExport: true, allowsDelayed: true };

/** Counts the lines of a file, so that only an error has to format a line's number. */
export interface Location {
  readonly name: string;
  line: number;
}

/** @throws CommandError that names the line. */
export function addLine(line: Uint8Array, location: Location, list: RecordList): void {
  try {
    parseJsonRecord(line, list, exportOptions);
  } catch (error) {
    if (!(error instanceof RecordError)) throw error;
    const layout = location.line === 1 ? findLayoutProblem(line) : null;
    throw new CommandError(
      CommandExit.failed,
      `${location.name}:${location.line}: ${layout ?? error.message}`,
      'a line looks like {"key":"k","value":"v"}; see: pyralog export --help',
    );
  }
}

/** Unlike the stream's own iterator, the reader can cancel a pending read. */
export async function* chunksOf(
  reader: ReadableStreamDefaultReader<Uint8Array>,
): AsyncGenerator<Uint8Array> {
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    yield value;
  }
}

/** Yields the input as UTF-8 without a byte order mark. `onBytes` counts the input. */
export async function* utf8Chunks(
  stream: AsyncIterable<Uint8Array>,
  source: string,
  onBytes: (size: number) => void = () => {},
): AsyncGenerator<Uint8Array> {
  const text = new Utf8Stream(source);
  for await (const chunk of stream) {
    onBytes(chunk.length);
    yield text.convert(chunk);
  }
  yield text.convert(null);
}

const newline = 0x0a;
/**
 * Reading a file never yields by itself, so yield after this many bytes to handle responses and
 * signals.
 */
const yieldBytes = 65_536;

/**
 * Splits a stream into lines without their newline. It yields those that have arrived together, because a
 * promise costs more than a short line does. The lines may be views of the stream's chunks.
 */
export async function* splitLines(stream: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array[]> {
  const partial: Uint8Array[] = [];
  let bytesSinceYield = 0;
  for await (const source of stream) {
    // `subarray` is much slower on a Buffer than on a plain Uint8Array.
    const chunk = new Uint8Array(source.buffer, source.byteOffset, source.length);
    let lines: Uint8Array[] = [];
    let start = 0;
    for (let end = chunk.indexOf(newline); end >= 0; end = chunk.indexOf(newline, start)) {
      const rest = chunk.subarray(start, end);
      lines.push(partial.length === 0 ? rest : Buffer.concat([...partial.splice(0), rest]));
      bytesSinceYield += end + 1 - start;
      start = end + 1;
      if (bytesSinceYield < yieldBytes) continue;
      yield lines;
      [lines, bytesSinceYield] = [[], 0];
      await setImmediate();
    }
    if (start < chunk.length) partial.push(chunk.subarray(start));
    if (lines.length > 0) yield lines;
  }
  if (partial.length > 0) yield [Buffer.concat(partial)];
}
