// Encodes and decodes all messages. The codec for a schema version is compiled on first use.
// Decoding untrusted bytes returns a value or a rejection and never throws. A value that cannot be
// encoded is a bug and fails an assertion, except for its length: an overlong error message is
// truncated, and any other overlong string throws `WriterFull`.
//
// A decoded message has every field of its schema, in schema order, regardless of version. `bytes`
// and `records` fields are views into the input. Trailing bytes are ignored, as in Kafka.

import { assert, AssertionError } from "../base/assert.ts";
import { truncateMessage } from "../base/error_code.ts";
import { noTopicId } from "../base/ids.ts";
import { fitsInString } from "../limits/limits.ts";
import type { Api, Fields, Message, Struct } from "../../proto/schema.ts";
import { decoderSource } from "./compile_decode.ts";
import { encoderSource } from "./compile_encode.ts";
import { type AnyMessage, checkSchema, hasVersion, isFlexible } from "./layout.ts";
import { Reader, unlimitedElements } from "./reader.ts";
import { type DecodeRejection, fail, rejectionFromError, rejection } from "./rejection.ts";
import { readString, readUuid, writeUuid } from "./text.ts";
import { Writer } from "./writer.ts";

type Decode = (reader: Reader, start: number, end: number) => unknown;
type Encode = (writer: Writer, value: unknown) => void;

interface Codec {
  decode: Decode | null;
  encode: Encode | null;
}

/** A codec per version, counted from the message's first version. */
const codecs = new Map<AnyMessage, readonly Codec[]>();

function codecOf(message: AnyMessage, version: number): Codec {
  let versions = codecs.get(message);
  if (versions === undefined) {
    checkSchema(message);
    const count = message.versions[1] - message.versions[0] + 1;
    versions = Array.from({ length: count }, () => ({ decode: null, encode: null }));
    codecs.set(message, versions);
  }
  const codec = versions[version - message.versions[0]];
  assert(codec !== undefined, "the message has the version");
  return codec;
}

/** Returns the generated JavaScript source of a codec, with a sourceURL for stack traces. */
export function codecSource(
  message: AnyMessage,
  version: number,
  direction: "decode" | "encode",
): string {
  assert(hasVersion(message, version), "the message has the version");
  const name = `${message.name}.v${version}`;
  const flexible = isFlexible(message, version);
  const root = message.root.spec;
  const text =
    direction === "decode"
      ? decoderSource(root, version, flexible)
      : encoderSource(name, root, version, flexible);
  return `"use strict";\nreturn ${text}\n//# sourceURL=${name}.${direction}`;
}

function bug(message: string): never {
  throw new AssertionError(message);
}

function fitMessage(text: string): string | null {
  return fitsInString(text) ? text : truncateMessage(text);
}

const noBytes = new Uint8Array(0);

function compileDecode(message: AnyMessage, version: number): Decode {
  const text = codecSource(message, version, "decode");
  const make = new Function("fail", "readString", "readUuid", "noBytes", "noTopicId", text);
  return make(fail, readString, readUuid, noBytes, noTopicId) as Decode; // proof: decoderSource
}

function compileEncode(message: AnyMessage, version: number): Encode {
  const text = codecSource(message, version, "encode");
  const make = new Function("bug", "fitMessage", "writeUuid", "noTopicId", text);
  return make(bug, fitMessage, writeUuid, noTopicId) as Encode; // proof: encoderSource
}

const reader = new Reader();

function decode<F extends Fields>(
  message: Message<F>,
  version: number,
  bytes: Uint8Array,
  start: number,
  end: number,
  elementsMax?: number,
): Struct<F> | DecodeRejection {
  assert(start >= 0 && start <= end, "a message starts before it ends");
  assert(end <= bytes.length, "a message ends within its bytes");
  const codec = codecOf(message, version);
  const run = (codec.decode ??= compileDecode(message, version));
  reader.reset(bytes, elementsMax);
  try {
    return run(reader, start, end) as Struct<F>; // proof: generated from this schema
  } catch (error) {
    return rejectionFromError(error);
  }
}

/** Appends the message at the writer's position. The schema must have `version`. */
export function encodeMessage<F extends Fields>(
  message: Message<F>,
  version: number,
  writer: Writer,
  value: Struct<F>,
): void {
  const codec = codecOf(message, version);
  const run = (codec.encode ??= compileEncode(message, version));
  run(writer, value);
}

/** A budget of array elements, weighted by `namedElementWeight`, that decoding reduces. */
export interface ElementBudget {
  left: number;
}

/** Decodes a message, by default without an element limit. The schema must have `version`. */
export function decodeMessage<F extends Fields>(
  message: Message<F>,
  version: number,
  bytes: Uint8Array,
  start = 0,
  end = bytes.length,
  elements?: ElementBudget,
): Struct<F> | DecodeRejection {
  const decoded = decode(message, version, bytes, start, end, elements?.left);
  if (elements !== undefined) elements.left = reader.elementsLeft;
  return decoded;
}

/**
 * Decodes a client request. The caller has checked that `version` is supported. `elements.left`
 * limits the array elements, weighted by `namedElementWeight`, and is reduced by those decoded.
 */
export function decodeRequest<Q extends Fields, R extends Fields>(
  api: Api<Q, R>,
  version: number,
  bytes: Uint8Array,
  start: number,
  end: number,
  elements = { left: unlimitedElements },
): Struct<Q> | DecodeRejection {
  return decodeMessage(api.request, version, bytes, start, end, elements);
}

export function encodeRequest<Q extends Fields, R extends Fields>(
  api: Api<Q, R>,
  version: number,
  writer: Writer,
  value: Struct<Q>,
): void {
  encodeMessage(api.request, version, writer, value);
}

export function decodeResponse<Q extends Fields, R extends Fields>(
  api: Api<Q, R>,
  version: number,
  bytes: Uint8Array,
  start: number,
  end: number,
): Struct<R> | DecodeRejection {
  return decode(api.response, version, bytes, start, end);
}

export function encodeResponse<Q extends Fields, R extends Fields>(
  api: Api<Q, R>,
  version: number,
  writer: Writer,
  value: Struct<R>,
): void {
  encodeMessage(api.response, version, writer, value);
}

/** Encodes an int16 version followed by the message, into a new buffer. */
export function encodeVersioned<F extends Fields>(
  message: Message<F>,
  version: number,
  value: Struct<F>,
): Uint8Array {
  const writer = new Writer(128);
  writer.view.setInt16(0, version);
  writer.position = 2;
  encodeMessage(message, version, writer, value);
  return writer.written();
}

/** Returns the int16 version prefix of a record key or value, or -1 if it is too short. */
export function versionOf(bytes: Uint8Array): number {
  return bytes.length < 2 ? -1 : ((bytes[0] ?? 0) << 8) | (bytes[1] ?? 0);
}

/**
 * The inverse of `encodeVersioned`. Rejects unknown versions, except that a `forward` schema
 * decodes a newer version as its last one.
 */
export function decodeVersioned<F extends Fields>(
  message: Message<F>,
  bytes: Uint8Array,
  elements?: ElementBudget,
): Struct<F> | DecodeRejection {
  let version = versionOf(bytes);
  if (version > message.versions[1] && version < 0x8000 && message.forward) {
    version = message.versions[1];
  }
  if (!hasVersion(message, version)) return rejection("version");
  return decodeMessage(message, version, bytes, 2, bytes.length, elements);
}
