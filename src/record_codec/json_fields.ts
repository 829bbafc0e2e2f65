// The fields that the objects in a JSON body can have, and where one object has them.

import { assert } from "../base/assert.ts";

const recordNames = [
  ...["value", "key", "headers", "valueBase64", "keyBase64", "partition", "timestamp"],
  ...["topic", "offset", "valueEncoding", "partitionCount"],
  ...["keySchemaId", "valueSchemaId", "keySchemaError", "valueSchemaError", "erased"],
];
const importNames = ["delayed", "keySchemaGuid", "valueSchemaGuid"];
export const names = [...recordNames, "records", "next", "atEnd", "name", ...importNames];
/** Stands for any other name. */
export const unknown = names.length;
assert(unknown < 31, "a mask has a bit for each field");

/** The number of the field with this name. */
export function fieldOf(name: string): number {
  const field = names.indexOf(name);
  return field < 0 ? unknown : field;
}

const maskOf = (all: readonly string[]): number =>
  all.reduce((mask, each) => mask | (1 << fieldOf(each)), 0);
export const recordFields = maskOf(recordNames);
export const importFields = maskOf([...recordNames, ...importNames]);
export const listFields = maskOf(["records", "next", "atEnd"]);
export const headerFields = maskOf(["key", "name", "value", "valueBase64"]);
export const proxyRecordFields = maskOf(["key", "value", "partition"]);
export const proxyListFields = maskOf(["records"]);

/**
 * A trie of the names with their closing quotes, by state and byte. An entry is the next state, or the
 * complement of a field, or 0 if no name continues so.
 */
const trie = new Int16Array(256 * (1 + names.join("").length));
let stateCount = 1;
for (const [field, name] of names.entries()) {
  let state = 0;
  for (const byte of Buffer.from(name)) state = trie[256 * state + byte] ||= stateCount++;
  trie[256 * state + 0x22] = ~field;
}

/** The field whose name, without escapes, and closing quote are at `start`. */
export function fieldAt(json: Uint8Array, start: number): number {
  let state = 0;
  for (let at = start; at < json.length; at += 1) {
    state = trie[(state << 8) | (json[at] ?? 0)] ?? 0;
    if (state <= 0) break;
  }
  return state < 0 ? ~state : unknown;
}

/** Where the values of one object's fields are. The entry `unknown` has the first unknown name. */
export class Fields {
  readonly starts = new Int32Array(unknown + 1);
  readonly ends = new Int32Array(unknown + 1);
  /** A bit for each field that the object has, for each that is not null, and for each with escapes. */
  present = 0;
  set = 0;
  escaped = 0;

  has(field: number): boolean {
    return (this.set & (1 << field)) !== 0;
  }

  start(field: number): number {
    return this.starts[field] ?? 0;
  }

  end(field: number): number {
    return this.ends[field] ?? 0;
  }
}
