// Splits a JSON body into records and checks its syntax, in one pass. It reads the forms that clients
// usually send, and returns null for everything else: invalid JSON, an unknown or escaped field name,
// or a field beside `records`. The general code in record_json.ts then parses or explains the body.

import { isUtf8 } from "node:buffer";
import { jsonDepthMax, jsonRecordsMax } from "../../limits/limits.ts";
import { afterValue, afterWhitespace, spells } from "../../text/json_scanner.ts";

export interface RecordSource {
  /** The JSON text of the key and the value, as views of the body. */
  key: Uint8Array | undefined;
  value: Uint8Array | undefined;
  /** The other fields, parsed but not validated. Null if there are none. */
  fields: Record<string, unknown> | null;
}

const decoder = new TextDecoder();
const quote = 0x22;
/** The levels that enclose a value: its record, and in a list also the array and the body. */
const outerDepth = { record: 1, list: 3 } as const;

export class RecordReader {
  readonly #names: readonly string[];
  readonly #bytes: Uint8Array;
  #position = 0;

  /** `names` are the ASCII names of a record's fields. */
  constructor(names: readonly string[], bytes: Uint8Array) {
    this.#names = names;
    this.#bytes = bytes;
  }

  /** Reads a body that is one record. */
  readOne(): RecordSource | null {
    const record = this.#readRecord(outerDepth.record);
    return this.#isComplete() ? record : null;
  }

  /** Reads a body of the form `{"records": [...]}`, with 1 to `jsonRecordsMax` records. */
  readList(): RecordSource[] | null {
    if (!this.#consume("{") || !this.#consume('"records"')) return null;
    if (!this.#consume(":") || !this.#consume("[")) return null;
    const records: RecordSource[] = [];
    do {
      const record = this.#readRecord(outerDepth.list);
      if (record === null || records.push(record) > jsonRecordsMax) return null;
    } while (this.#consume(","));
    return this.#consume("]") && this.#consume("}") && this.#isComplete() ? records : null;
  }

  /** The last of duplicate fields wins, as in JSON.parse. */
  #readRecord(depth: number): RecordSource | null {
    if (!this.#consume("{")) return null;
    const bytes = this.#bytes;
    const record: RecordSource = { key: undefined, value: undefined, fields: null };
    do {
      const name = this.#readName();
      if (name === null || !this.#consume(":")) return null;
      const start = afterWhitespace(bytes, this.#position);
      const end = afterValue(bytes, start, jsonDepthMax - depth);
      if (end < 0) return null;
      this.#position = end;
      const text = bytes.subarray(start, end);
      if (name === "key") record.key = text;
      else if (name === "value") record.value = text;
      else (record.fields ??= {})[name] = JSON.parse(decoder.decode(text));
    } while (this.#consume(","));
    return this.#consume("}") ? record : null;
  }

  #readName(): string | null {
    if (!this.#consume('"')) return null;
    const start = this.#position;
    for (const name of this.#names) {
      if (this.#bytes[start + name.length] !== quote || !spells(this.#bytes, start, name)) continue;
      this.#position += name.length + 1;
      return name;
    }
    return null;
  }

  #consume(token: string): boolean {
    const start = afterWhitespace(this.#bytes, this.#position);
    if (!spells(this.#bytes, start, token)) return false;
    this.#position = start + token.length;
    return true;
  }

  #isComplete(): boolean {
    const bytes = this.#bytes;
    return afterWhitespace(bytes, this.#position) === bytes.length && isUtf8(bytes);
  }
}
