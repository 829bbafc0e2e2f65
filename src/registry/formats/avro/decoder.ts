// Converts Avro's binary encoding to its JSON encoding, with bounded work and exact longs. Decimals are
// numbers, unlike in Avro's JSON. Its zigzag varints are the same as Protobuf's.

import { BinaryReader } from "@bufbuild/protobuf/wire";
import { ByteWriter } from "../../../record_codec/byte_writer.ts";
import type { AddedText } from "../format.ts";
import { StringBudget } from "../json.ts";
import { decimalOf, formatDecimal } from "./decimal.ts";
import { type AvroRecord, type AvroSchema, type AvroType, nameOf } from "./schema.ts";
import { ValueBudget } from "./value_budget.ts";

/** A varint of this many bytes is a safe integer. */
const safeVarintBytes = 7;

const space = 0x20;
const quote = 0x22;
const comma = 0x2c;
const colon = 0x3a;
const backslash = 0x5c;
const openBracket = 0x5b;
const closeBracket = 0x5d;
const openBrace = 0x7b;
const closeBrace = 0x7d;
/** Joining strings would take several times as long as writing bytes. Records up to this size share a buffer. */
const sharedSize = 64 * 1024;
const floatBytes = new Uint8Array(8);
const floatView = new DataView(floatBytes.buffer);
/** Like Node's `toString`, it keeps a byte order mark and replaces invalid UTF-8. */
const textDecoder = new TextDecoder("utf-8", { ignoreBOM: true });
let out = new ByteWriter(sharedSize);

export function decodeAvro({ root }: AvroSchema, payload: Uint8Array): string {
  try {
    new AvroDecoder(payload).decode(root);
    return textDecoder.decode(out.view());
  } finally {
    out.position = 0;
    if (out.bytes.length > sharedSize) out = new ByteWriter(sharedSize);
  }
}

function isPlain(code: number): boolean {
  return code >= space && code !== quote && code !== backslash;
}

class AvroDecoder {
  readonly #bytes: Uint8Array;
  readonly #budget = new ValueBudget();
  readonly #strings = new StringBudget();
  #position = 0;

  constructor(payload: Uint8Array) {
    this.#bytes = payload;
  }

  decode(root: AvroType): void {
    const { length } = this.#bytes;
    // Confluent's serializers write a top-level "bytes" value without its length.
    if (root.typeName === "bytes") this.#copyBytes(root, length);
    else this.#copy(root, 0);
    if (this.#position !== length) throw new Error("the data continues after the value");
  }

  #copy(type: AvroType, depth: number): void {
    this.#budget.spend(depth);
    switch (type.typeName) {
      case "string":
        return this.#copyString();
      case "int":
      case "long":
        return out.writeAscii(`${this.#readLong()}`);
      case "union":
        return this.#copyBranch(this.#select(type.types), depth);
      case "record":
        return this.#copyRecord(type, depth);
      case "double":
        return this.#copyFloat(8);
      case "float":
        return this.#copyFloat(4);
      case "boolean":
        return out.writeAscii(this.#readLong() === 0 ? "false" : "true");
      case "null":
        return out.writeAscii("null");
      case "enum":
        return this.#writeString(this.#select(type.symbols));
      case "array":
        return this.#copyBlocks(type.itemsType, false, depth);
      case "map":
        return this.#copyBlocks(type.valuesType, true, depth);
      case "bytes":
        return this.#copyBytes(type, Number(this.#readLong()));
      case "fixed":
        return this.#copyBytes(type, type.size);
    }
  }

  /** Zero is always a number. */
  #readLong(): number | bigint {
    const bytes = this.#bytes;
    const start = this.#position;
    const end = Math.min(bytes.length, start + safeVarintBytes);
    for (let at = start, zigzag = 0, scale = 1; at < end; at += 1, scale *= 128) {
      const byte = bytes[at] ?? 0;
      zigzag += (byte & 0x7f) * scale;
      if (byte >= 0x80) continue;
      this.#position = at + 1;
      if (zigzag <= 0x7fff_ffff) return (zigzag >> 1) ^ -(zigzag & 1);
      return zigzag % 2 === 0 ? zigzag / 2 : -(zigzag + 1) / 2;
    }
    const input = new BinaryReader(bytes);
    input.pos = start;
    const value = BigInt(input.sint64());
    this.#position = input.pos;
    return value || 0;
  }

  /** Skips `size` bytes, and returns where they start. */
  #take(size: number): number {
    const start = this.#position;
    if (size < 0 || start + size > this.#bytes.length) throw new Error("the data is truncated");
    this.#position += size;
    return start;
  }

  #select<T>(choices: readonly T[]): T {
    const choice = choices[Number(this.#readLong())];
    if (choice === undefined) throw new Error("a union or enum index is out of range");
    return choice;
  }

  #copyFloat(size: 4 | 8): void {
    const start = this.#take(size);
    for (let i = 0; i < size; i += 1) floatBytes[i] = this.#bytes[start + i] ?? 0;
    const value = size === 4 ? floatView.getFloat32(0, true) : floatView.getFloat64(0, true);
    out.writeAscii(Number.isFinite(value) ? `${value}` : `"${value}"`);
  }

  #copyString(): void {
    const bytes = this.#bytes;
    const start = this.#take(Number(this.#readLong()));
    const end = this.#position;
    let at = start;
    while (at < end && isPlain(bytes[at] ?? 0)) at += 1;
    if (at < end) return this.#writeString(textDecoder.decode(bytes.subarray(start, end)));
    this.#strings.spendChars(end - start);
    out.writeByte(quote);
    out.writeBytes(bytes, start, end);
    out.writeByte(quote);
  }

  #writeString(text: string): void {
    let at = 0;
    while (at < text.length && text.charCodeAt(at) < 0x80 && isPlain(text.charCodeAt(at))) at += 1;
    if (at < text.length) return out.writeText(JSON.stringify(this.#strings.spend(text)));
    this.#strings.spendChars(text.length);
    out.writeByte(quote);
    out.writeAscii(text);
    out.writeByte(quote);
  }

  #copyBytes(type: AvroType, size: number): void {
    const bytes = this.#bytes.subarray(this.#take(size), this.#position);
    const decimal = decimalOf(type);
    if (decimal !== null) out.writeAscii(this.#strings.spend(formatDecimal(decimal, bytes)));
    else this.#writeString(Buffer.from(bytes.buffer, bytes.byteOffset, size).toString("latin1"));
  }

  #copyBranch(branch: AvroType, depth: number): void {
    if (branch.typeName === "null") return out.writeAscii("null");
    out.writeByte(openBrace);
    this.#writeString(nameOf(branch));
    out.writeByte(colon);
    this.#copy(branch, depth + 1);
    out.writeByte(closeBrace);
  }

  #copyRecord({ fields }: AvroRecord, depth: number): void {
    out.writeByte(openBrace);
    const start = out.position;
    for (const { name, type } of fields) {
      if (out.position > start) out.writeByte(comma);
      this.#writeString(name);
      out.writeByte(colon);
      this.#copy(type, depth + 1);
    }
    out.writeByte(closeBrace);
  }

  #copyBlocks(type: AvroType, hasKeys: boolean, depth: number): void {
    out.writeByte(hasKeys ? openBrace : openBracket);
    const start = out.position;
    for (let count = Number(this.#readLong()); count !== 0; count = Number(this.#readLong())) {
      // A negative count is followed by the size of the block.
      if (count < 0) this.#readLong();
      for (let i = Math.abs(count); i > 0; i -= 1) {
        if (out.position > start) out.writeByte(comma);
        if (hasKeys) this.#copyString();
        if (hasKeys) out.writeByte(colon);
        this.#copy(type, depth + 1);
      }
    }
    out.writeByte(hasKeys ? closeBrace : closeBracket);
  }
}

export function addedTextOfAvro({ root }: AvroSchema): AddedText {
  const names: string[] = [];
  let hasBytes = false;
  // The loop also visits the types that it adds.
  const types = new Set([root]);
  for (const type of types) {
    hasBytes ||= (type.typeName === "bytes" || type.typeName === "fixed") && !decimalOf(type);
    if (type.typeName === "array") types.add(type.itemsType);
    if (type.typeName === "map") types.add(type.valuesType);
    for (const symbol of type.typeName === "enum" ? type.symbols : []) names.push(symbol);
    for (const field of type.typeName === "record" ? type.fields : []) {
      names.push(field.name);
      types.add(field.type);
    }
    for (const branch of type.typeName === "union" ? type.types : []) {
      names.push(nameOf(branch));
      types.add(branch);
    }
  }
  // Bytes become Latin-1, which is UTF-8 only for ASCII.
  return { names, patterns: hasBytes ? [/\P{ASCII}/u] : [] };
}
