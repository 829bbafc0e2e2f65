// The formats in which `pyralog consume` prints records. Keys and values are copied as bytes, because
// decoding them and encoding the line again would cost more than reading them does.

import { isUtf8 } from "node:buffer";
import type { ConsumedRecord } from "../client/client.ts";
import { frameOf, schemaIdOf } from "../contracts/log/schema_frame.ts";
import { JsonWriter } from "../record_codec/record_codec.ts";
import { usageError } from "./command_error.ts";
import { localTime } from "./format.ts";
import { formatLine } from "./lines.ts";
import { colorize, escapeControls, type Format, printMessage, yaml } from "./terminal.ts";

export interface PrintOptions {
  readonly format?: string;
  readonly decode?: boolean;
  readonly raw?: boolean;
}

/** Formats records of one partition for output. */
export type Print = (
  topic: string,
  partition: number,
  records: readonly ConsumedRecord[],
) => string | Uint8Array;
type PrintOne = (out: JsonWriter, record: ConsumedRecord, topic: string, partition: number) => void;

/** About what a format adds to a key and a value. */
const lineExtraBytes = 48;
const newline = 0x0a;

export function printer(format: Format, options: PrintOptions): Print {
  const print = options.raw === true ? printRaw : recordPrinter(format, options);
  // `writeOutput` escapes text for a terminal, but not bytes.
  const isText = options.raw !== true && process.stdout.isTTY;
  return (topic, partition, records) => {
    let size = 0;
    for (const { key, value } of records)
      size += lineExtraBytes + (key?.length ?? 0) + (value?.length ?? 0);
    const out = new JsonWriter(size);
    for (const record of records) print(out, record, topic, partition);
    return isText ? Buffer.from(out.view()).toString() : out.view();
  };
}

/** The exact value bytes, one per line, as `pyralog produce` reads them. */
const printRaw: PrintOne = (out, { value }) => {
  if (value !== null) out.writeBytes(value);
  out.writeByte(newline);
};

function recordPrinter(format: Format, options: PrintOptions): PrintOne {
  if (options.format !== undefined) return template(options.format);
  if (format !== "json" && format !== "yaml") return linePrinter(format === "wide", options);
  return (out, record, topic, partition) => {
    const line = formatLine(topic, partition, record);
    out.writeText(format === "json" ? `${line}\n` : `---\n${yaml(JSON.parse(line))}\n`);
  };
}

/** Returns the text, or hexadecimal digits for binary data. */
export function toDisplayText(bytes: Uint8Array | null): string {
  if (bytes === null) return "";
  return isUtf8(bytes) ? Buffer.from(bytes).toString() : `0x${bytes.toHex()}`;
}

/** Writes `toDisplayText`, without decoding text that no terminal will show. */
function writeField(out: JsonWriter, bytes: Uint8Array | null): void {
  if (bytes === null) return;
  if (!process.stdout.isTTY && isUtf8(bytes)) out.writeBytes(bytes);
  else out.writeText(escapeControls(toDisplayText(bytes)));
}

function writeHeaders(out: JsonWriter, { headers }: ConsumedRecord): void {
  for (const [i, { key, value }] of headers.entries()) {
    out.writeText(`${i === 0 ? "" : ","}${escapeControls(key)}=`);
    writeField(out, value);
  }
}

function linePrinter(isWide: boolean, { decode }: PrintOptions): PrintOne {
  const [dim = "", reset = ""] = colorize("dim", "|").split("|");
  const [cyan = ""] = colorize("cyan", "|").split("|");
  const beforeKey = `${reset}  ${cyan}`;
  const afterKey = `${reset}  `;
  const noValue = colorize("red", "(null)");
  const erasure = colorize("red", "(erased)");
  let canHint = decode !== true;
  /** The records of a batch mostly have one timestamp. */
  let last = { timestamp: Number.NaN, topic: "", partition: -1, start: new Uint8Array(0) };
  return (out, record, topic, partition) => {
    const { timestamp, offset, key, value, headers } = record;
    const frame =
      canHint && (value?.[0] === 0 || headers.length > 0) ? frameOf(record, "value") : null;
    // A small big-endian number also starts with zeros.
    if (frame !== null && schemaIdOf(frame) !== 0) {
      canHint = false;
      printMessage("the values seem to have a schema ID; --decode prints them as JSON");
    }
    if (timestamp !== last.timestamp || partition !== last.partition || topic !== last.topic) {
      const text = `${dim}${localTime(timestamp)}  ${isWide ? `${topic}/` : ""}${partition}@`;
      last = { timestamp, topic, partition, start: Buffer.from(text) };
    }
    out.writeBytes(last.start);
    out.writeInteger(offset);
    out.writeAscii(beforeKey);
    writeField(out, key);
    out.writeAscii(afterKey);
    if (value === null) out.writeAscii(record.erased ? erasure : noValue);
    else writeField(out, value);
    if (isWide && headers.length > 0) {
      out.writeAscii("  ");
      writeHeaders(out, record);
    }
    out.writeByte(newline);
  };
}

/** The `--format` specifiers, which match kcat's. */
const specifiers: ReadonlyMap<string, PrintOne> = new Map<string, PrintOne>([
  ["%t", (out, _record, topic) => out.writeText(topic)],
  ["%p", (out, _record, _topic, partition) => out.writeInteger(partition)],
  ["%o", (out, { offset }) => out.writeInteger(offset)],
  ["%k", (out, { key }) => writeField(out, key)],
  ["%s", (out, { value }) => writeField(out, value)],
  ["%T", (out, { timestamp }) => out.writeInteger(timestamp)],
  ["%h", writeHeaders],
  ["%%", (out) => out.writeAscii("%")],
]);

function template(text: string): PrintOne {
  const parts = text
    .replaceAll("\\n", "\n")
    .replaceAll("\\t", "\t")
    .split(/(%[a-zA-Z%])/)
    .flatMap((part, index): PrintOne | [] => {
      const bytes = Buffer.from(part);
      // `split` puts the captured specifiers at odd indexes.
      if (index % 2 === 0) return part === "" ? [] : (out) => out.writeBytes(bytes);
      const print = specifiers.get(part);
      if (print !== undefined) return print;
      const known = [...specifiers.keys()].join(", ");
      throw usageError(`unknown --format specifier "${part}"`, `use one of ${known}`);
    });
  return (out, record, topic, partition) => {
    for (const print of parts) print(out, record, topic, partition);
  };
}
