// Converts Avro's JSON encoding to its binary encoding, with bounded work and exact longs. Decimals are
// numbers, unlike in Avro's JSON. A union value may be wrapped in its branch name, or bare.

import { BinaryWriter } from "@bufbuild/protobuf/wire";
import type { ByteWriter } from "../../../record_codec/byte_writer.ts";
import { isArray, isObject, type JsonObject, parseRecord } from "../json.ts";
import { decimalOf, encodeDecimal } from "./decimal.ts";
import {
  type AvroField,
  type AvroRecord,
  type AvroSchema,
  type AvroType,
  type AvroUnion,
  nameOf,
} from "./schema.ts";
import { ValueBudget } from "./value_budget.ts";

/** The value does not have the type. A union then tries its next branch. */
class Mismatch {
  readonly reason: string;
  /** Where the value is, such as ".items.0". */
  path = "";

  constructor(reason: string) {
    this.reason = reason;
  }

  within(name: string | number): this {
    this.path = `.${name}${this.path}`;
    return this;
  }
}

export function isInteger(value: unknown, bits: 32 | 64): value is number | bigint {
  if (typeof value === "number")
    return bits === 32 ? (value | 0) === value : Number.isSafeInteger(value);
  return typeof value === "bigint" && BigInt.asIntN(bits, value) === value;
}

function isFloat(value: unknown): boolean {
  if (typeof value === "string") return ["NaN", "Infinity", "-Infinity"].includes(value);
  return typeof value === "number" || typeof value === "bigint";
}

function isLatin1(value: unknown): value is string {
  return typeof value === "string" && Buffer.from(value, "latin1").toString("latin1") === value;
}

/** A number whose digits a double might not keep. */
function isVerbatim(value: unknown): value is { readonly rawJSON: string } {
  return typeof value === "object" && JSON.isRawJSON(value);
}

/** Returns a bigint for a long that a double would round. */
function numberOf(value: unknown): unknown {
  if (!isVerbatim(value)) return value;
  return (/^-?\d{1,20}$/.test(value.rawJSON) ? BigInt : Number)(value.rawJSON);
}

function toNumber(source: string): unknown {
  return /^[-\d.]{1,15}$/.test(source) ? Number(source) : JSON.rawJSON(source);
}

export function encodeAvro({ root }: AvroSchema, json: string, out: ByteWriter): void {
  const mismatch = new AvroEncoder(root, out).write(root, parseRecord(json, toNumber), 1);
  if (mismatch !== null) throw new Error(`${nameOf(root)}${mismatch.path} ${mismatch.reason}`);
}

const floatBytes = new Uint8Array(8);
const floatView = new DataView(floatBytes.buffer);

/** Encodes one value. A mismatch is returned, because throwing it for each branch of a union is slow. */
class AvroEncoder {
  readonly #out: ByteWriter;
  readonly #root: AvroType;
  readonly #budget = new ValueBudget();
  /** Set within a field's default, where the schema gives a decimal as its bytes. */
  #isInDefault = false;

  constructor(root: AvroType, out: ByteWriter) {
    this.#root = root;
    this.#out = out;
  }

  write(type: AvroType, value: unknown, depth: number): Mismatch | null {
    this.#budget.spend(depth);
    const mismatch = this.#tryWrite(type, value, depth);
    if (mismatch !== false) return mismatch;
    return new Mismatch(`is ${value === undefined ? "missing" : `not a valid ${nameOf(type)}`}`);
  }

  /** Returns null once the value is written, and false if it is of another kind altogether. */
  #tryWrite(type: AvroType, value: unknown, depth: number): Mismatch | null | false {
    switch (type.typeName) {
      case "string":
        return typeof value === "string" && this.#writeString(value);
      case "null":
        return value === null && null;
      case "union":
        return this.#writeUnion(type, value, depth);
      case "int":
      case "long": {
        const number = numberOf(value);
        return isInteger(number, type.typeName === "int" ? 32 : 64) && this.#writeLong(number);
      }
      case "float":
      case "double": {
        const number = numberOf(value);
        return isFloat(number) && this.#writeFloat(Number(number), type.typeName === "float");
      }
      case "record":
        return isObject(value) && this.#writeRecord(type, value, depth);
      case "boolean":
        // The zigzag of -1 is 1.
        return typeof value === "boolean" && this.#writeLong(value ? -1 : 0);
      case "enum": {
        const index = typeof value === "string" ? type.symbols.indexOf(value) : -1;
        return index >= 0 && this.#writeLong(index);
      }
      case "array":
        return isArray(value) && this.#writeArray(type.itemsType, value, depth);
      case "map":
        return isObject(value) && this.#writeMap(type.valuesType, value, depth);
      case "bytes":
      case "fixed":
        return this.#writeBytes(type, value);
    }
  }

  #writeLong(value: number | bigint): null {
    const number = Number(value);
    if (Number.isSafeInteger(number)) this.#out.writeVarint(number);
    else this.#out.writeBytes(new BinaryWriter().sint64(value).finish());
    return null;
  }

  #writeFloat(value: number, isSingle: boolean): null {
    if (isSingle) floatView.setFloat32(0, value, true);
    else floatView.setFloat64(0, value, true);
    this.#out.writeBytes(floatBytes, 0, isSingle ? 4 : 8);
    return null;
  }

  #writeString(text: string): null {
    const size = Buffer.byteLength(text);
    this.#out.writeVarint(size);
    this.#out.writeText(text, size);
    return null;
  }

  #writeBytes(type: AvroType, value: unknown): Mismatch | null | false {
    const bytes = this.#bytesOf(type, value);
    if (typeof bytes === "string") return new Mismatch(bytes);
    if (bytes === null || (type.typeName === "fixed" && bytes.length !== type.size)) return false;
    // As in `decodeAvro`, a top-level value has no length.
    if (type.typeName === "bytes" && type !== this.#root) this.#out.writeVarint(bytes.length);
    this.#out.writeBytes(bytes);
    return null;
  }

  /** A string says why the value is not a valid decimal. */
  #bytesOf(type: AvroType, value: unknown): Uint8Array | string | null {
    const decimal = this.#isInDefault ? null : decimalOf(type);
    if (decimal === null) return isLatin1(value) ? Buffer.from(value, "latin1") : null;
    if (isVerbatim(value)) return encodeDecimal(decimal, value.rawJSON);
    if (typeof value === "number") return encodeDecimal(decimal, `${value}`);
    return "is a decimal, so write it as a JSON number, without quotes";
  }

  #writeArray(type: AvroType, elements: readonly unknown[], depth: number): Mismatch | null {
    if (elements.length > 0) this.#writeLong(elements.length);
    for (let i = 0; i < elements.length; i += 1) {
      const mismatch = this.write(type, elements[i], depth + 1);
      if (mismatch !== null) return mismatch.within(i);
    }
    return this.#writeLong(0);
  }

  #writeMap(type: AvroType, map: JsonObject, depth: number): Mismatch | null {
    const keys = Object.keys(map);
    if (keys.length > 0) this.#writeLong(keys.length);
    for (const key of keys) {
      this.#writeString(key);
      const mismatch = this.write(type, map[key], depth + 1);
      if (mismatch !== null) return mismatch.within(key);
    }
    return this.#writeLong(0);
  }

  #writeRecord({ fields }: AvroRecord, record: JsonObject, depth: number): Mismatch | null {
    let count = 0;
    for (const field of fields) {
      const isPresent = Object.hasOwn(record, field.name);
      const mismatch = isPresent
        ? this.write(field.type, record[field.name], depth + 1)
        : this.#writeDefault(field, depth + 1);
      if (mismatch !== null) return mismatch.within(field.name);
      if (isPresent) count += 1;
    }
    const keys = Object.keys(record);
    if (keys.length === count) return null;
    const known = new Set(fields.map(({ name }) => name));
    return new Mismatch(`has no field named ${keys.filter((key) => !known.has(key)).join(", ")}`);
  }

  #writeDefault(field: AvroField, depth: number): Mismatch | null {
    const wasInDefault = this.#isInDefault;
    this.#isInDefault = true;
    const mismatch = this.write(field.type, field.default, depth);
    this.#isInDefault = wasInDefault;
    return mismatch;
  }

  #writeUnion({ types }: AvroUnion, value: unknown, depth: number): Mismatch | null | false {
    const keys = isObject(value) ? Object.keys(value) : [];
    const [name] = keys;
    const named = keys.length === 1 ? types.find((branch) => nameOf(branch) === name) : undefined;
    if (named !== undefined && name !== undefined && isObject(value)) {
      this.#writeLong(types.indexOf(named));
      return this.write(named, value[name], depth);
    }
    const { position } = this.#out;
    let first: Mismatch | false = false;
    let index = 0;
    for (const branch of types) {
      this.#writeLong(index);
      const mismatch = this.#tryWrite(branch, value, depth);
      if (mismatch === null) return null;
      first ||= mismatch;
      this.#out.position = position;
      index += 1;
    }
    return first;
  }
}
