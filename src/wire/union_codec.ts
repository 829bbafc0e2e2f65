// Codec for a union discriminated by `kind`, with one schema per variant:
//
//   frame version (one byte, 1) | type (unsigned varint) | version (unsigned varint) | body
//
// Decoding rejects an unknown type or version.

import { assert } from "../base/assert.ts";
import type { Fields, Message, Struct } from "../../proto/schema.ts";
import { decodeMessage, encodeMessage } from "./codec.ts";
import { hasVersion } from "./layout.ts";
import { Reader } from "./reader.ts";
import { type DecodeRejection, isRejected, rejectionFromError, rejection } from "./rejection.ts";
import { Writer } from "./writer.ts";

const frameVersion = 1;
const reader = new Reader();

interface Variant {
  readonly kind: string;
  readonly type: number;
  readonly message: Message<Fields>;
}

export class UnionCodec<T extends { readonly kind: string }> {
  readonly #byKind = new Map<string, Variant>();
  readonly #byType = new Map<number, Variant>();

  constructor(
    tables: Readonly<Record<T["kind"], { readonly type: number; readonly table: unknown }>>,
  ) {
    const entries = Object.entries<{ readonly type: number; readonly table: unknown }>(tables);
    for (const [kind, { type, table }] of entries) {
      const entry = { kind, type, message: table as Message<Fields> }; // proof: every variant is a message schema
      assert(!this.#byType.has(type), "type numbers are unique");
      this.#byKind.set(kind, entry);
      this.#byType.set(type, entry);
    }
  }

  /** Encodes the variant's latest version into a new buffer. */
  encode(value: T): Uint8Array {
    const table = this.#byKind.get(value.kind);
    assert(table !== undefined, "every kind has a schema");
    const version = table.message.versions[1];
    const writer = new Writer(128);
    writer.bytes[0] = frameVersion;
    writer.position = writer.uvarint(writer.uvarint(1, table.type), version);
    const fields = value as unknown as Struct<Fields>; // proof: its kind selected the schema
    encodeMessage(table.message, version, writer, fields);
    return writer.written();
  }

  decode(bytes: Uint8Array): T | DecodeRejection {
    if (bytes[0] !== frameVersion) return rejection("version");
    reader.reset(bytes);
    let type = 0;
    let version = 0;
    try {
      type = reader.uvarint(1, bytes.length);
      version = reader.uvarint(reader.position, bytes.length);
    } catch (error) {
      return rejectionFromError(error);
    }
    const table = this.#byType.get(type);
    if (table === undefined || !hasVersion(table.message, version)) return rejection("version");
    const body = decodeMessage(table.message, version, bytes, reader.position);
    if (isRejected(body)) return body;
    return { ...body, kind: table.kind } as unknown as T; // proof: decoded with the schema of that kind
  }
}
