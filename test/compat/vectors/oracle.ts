// Shared by the JavaScript oracles: generates values that an oracle supports, converts them to its
// representation and compares its results.

import { expect } from "bun:test";
import * as fc from "fast-check";
import type { FieldSpec } from "../../../proto/schema.ts";
import { type AnyApi, apis } from "../../../src/wire/apis.ts";
import { decodeMessage, encodeMessage } from "../../../src/wire/codec.ts";
import {
  type AnyMessage,
  defaultOf,
  elementOf,
  isPresent,
  membersOf,
} from "../../../src/wire/layout.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { Writer } from "../../../src/wire/writer.ts";
import { valuesOf } from "../../fuzz/codec/arbitrary.ts";
import { kafkaName } from "./names.ts";

export type Members = Readonly<Record<string, unknown>>;

/** Every API that has a schema, with each of its versions. */
export const pairs: readonly (readonly [AnyApi, number])[] = Object.values(apis).flatMap((api) => {
  const [first, last] = api.versions;
  return Array.from({ length: last - first + 1 }, (_, i) => [api, first + i] as const);
});

/** One valid batch, for decoders that parse `records`. */
const someRecords = buildBatch([
  { key: Uint8Array.of(1), value: Uint8Array.of(2, 3), timestamp: 1_700_000_000_000 },
]);

/** The limitations of an oracle. */
export interface Limits {
  /** If false, tagged fields keep their default. */
  readonly tags: boolean;
  /** If false, arrays and strings are never null. */
  readonly nulls: boolean;
  /** By field path, the only value that the oracle supports. */
  readonly fixed: Readonly<Record<string, unknown>>;
}

/** Random values of a message that fit the limits; error codes are 0, since clients throw on them. */
export async function samples(
  message: AnyMessage,
  version: number,
  limits: Limits,
  count: number,
): Promise<readonly Members[]> {
  const generated = await fc.sample(valuesOf(message.root.spec, version), {
    seed: 7,
    numRuns: count,
  });
  return generated.map(
    (value) => restrict(message.root.spec, value, version, message.name, limits) as Members,
  ); // proof: a root is a struct
}

function restrict(
  field: FieldSpec,
  value: unknown,
  version: number,
  path: string,
  limits: Limits,
): unknown {
  if (path in limits.fixed) return limits.fixed[path];
  if (field.kind === "records") return someRecords;
  if (path.endsWith("rrorCode")) return 0;
  if (field.tag !== null && !limits.tags) return defaultOf(field);
  if (value === null) return limits.nulls ? null : notNull(field);
  if (field.kind === "array") {
    const element = elementOf(field);
    return (value as readonly unknown[]).map((one) =>
      restrict(element, one, version, path, limits),
    ); // proof: the table
  }
  if (field.kind !== "struct") return value;
  const members: Record<string, unknown> = {};
  for (const [name, member] of membersOf(field)) {
    const inner = (value as Members)[name]; // proof: the table
    members[name] = isPresent(member, version)
      ? restrict(member, inner, version, `${path}.${name}`, limits)
      : inner;
  }
  return members;
}

function notNull(field: FieldSpec): unknown {
  return defaultOf({ ...field, default: undefined, nullableSince: 32767 });
}

/** How an oracle represents values. */
export interface Forms {
  readonly int64: (value: number) => unknown;
  readonly uuid: (bytes: Buffer) => unknown;
  /** By field path, the oracle's names that differ from Kafka's. */
  readonly names: Readonly<Record<string, string>>;
  /** The oracle reads a null array as an empty one. */
  readonly nullIsEmpty: boolean;
}

function theirName(path: string, forms: Forms): string {
  return forms.names[path] ?? kafkaName(path);
}

/** Converts a value to the oracle's representation. */
export function toTheirs(
  field: FieldSpec,
  value: unknown,
  version: number,
  path: string,
  forms: Forms,
): unknown {
  if (value === null) return null;
  switch (field.kind) {
    case "int64":
      return forms.int64(value as number); // proof here and below: the table
    case "uuid":
      return forms.uuid(Buffer.from(value as string, "base64url"));
    case "bytes":
    case "records":
      return Buffer.from(value as Uint8Array);
    case "array": {
      const element = elementOf(field);
      return (value as readonly unknown[]).map((one) =>
        toTheirs(element, one, version, path, forms),
      );
    }
    case "struct": {
      const members: Record<string, unknown> = {};
      for (const [name, member] of membersOf(field)) {
        if (!isPresent(member, version)) continue;
        const inner = `${path}.${name}`;
        const form = toTheirs(member, (value as Members)[name], version, inner, forms);
        members[theirName(inner, forms)] = form;
      }
      return members;
    }
    default:
      return value;
  }
}

/** Compares what an oracle decoded, field by field. `unread` lists the fields that it discards. */
export function expectSame(
  field: FieldSpec,
  theirs: unknown,
  ours: unknown,
  version: number,
  path: string,
  forms: Forms,
  unread: ReadonlySet<string>,
): void {
  if (unread.has(path) || (field.tag !== null && theirs === undefined)) return;
  const where = (value: unknown): readonly [string, unknown] => [path, value];
  if (ours === null && field.kind === "array" && forms.nullIsEmpty) {
    return void expect(where(theirs)).toEqual(where([]));
  }
  if (ours === null) return void expect(where(theirs ?? null)).toEqual(where(null));
  switch (field.kind) {
    case "int64":
      return void expect(where(Number(theirs))).toEqual(where(ours));
    case "uuid":
      return void expect(where(idOf(String(theirs)))).toEqual(where(ours));
    case "bytes":
      return void expect(where(Buffer.from(theirs as Uint8Array).toString("hex"))).toEqual(
        where(Buffer.from(ours as Uint8Array).toString("hex")),
      );
    case "records":
      return void expect(where(Array.isArray(theirs) ? theirs.length : theirs)).toEqual(where(1));
    case "array": {
      const list = theirs as readonly unknown[];
      const expected = ours as readonly unknown[];
      expect(where(list.length)).toEqual(where(expected.length));
      expected.forEach((one, index) =>
        expectSame(elementOf(field), list[index], one, version, path, forms, unread),
      );
      return;
    }
    case "struct":
      for (const [name, member] of membersOf(field)) {
        if (!isPresent(member, version)) continue;
        const inner = `${path}.${name}`;
        const read = (theirs as Members)[theirName(inner, forms)];
        expectSame(member, read, (ours as Members)[name], version, inner, forms, unread);
      }
      return;
    default:
      expect(where(theirs)).toEqual(where(ours));
  }
}

/** Normalizes a hex or base64 UUID to base64url. */
function idOf(text: string): string {
  const plain = text.replaceAll("-", "");
  const hex = /^[0-9a-f]{32}$/.test(plain);
  return Buffer.from(hex ? plain : text, hex ? "hex" : "base64url").toString("base64url");
}

const writer = new Writer();

export function encoded(message: AnyMessage, version: number, value: Members): Buffer {
  writer.reset();
  encodeMessage(message, version, writer, value);
  return Buffer.from(writer.written());
}

/**
 * Asserts that an oracle's bytes decode to `value` and re-encode identically. The second check is
 * skipped if the oracle writes tagged fields that have their default value.
 */
export function expectRead(
  message: AnyMessage,
  version: number,
  bytes: Uint8Array,
  value: Members,
  writesDefaultTags = false,
): void {
  const decoded = decodeMessage(message, version, bytes);
  expect(decoded).toEqual(value);
  if (writesDefaultTags) return;
  expect(encoded(message, version, decoded as Members).toString("hex")).toBe(
    Buffer.from(bytes).toString("hex"),
  );
}
