// Hand-encoded flexible versions of a few APIs. They return every tagged field of the response, so
// tests can check that a version omits the tags it does not define.

import { BodyWriter, Reader, type Connection } from "./connection.ts";

export type Tags = ReadonlyMap<number, Buffer>;

/** Writes a compact string shorter than 127 bytes, whose length fits in one varint byte. */
function compact(body: BodyWriter, text: string): BodyWriter {
  const bytes = Buffer.from(text);
  return body.int8(bytes.length + 1).raw(bytes);
}

function compactBytes(body: BodyWriter, bytes: Uint8Array): BodyWriter {
  let rest = bytes.length + 1;
  while (rest >= 128) {
    body.raw(Uint8Array.of((rest % 128) + 128));
    rest = Math.floor(rest / 128);
  }
  return body.raw(Uint8Array.of(rest)).raw(bytes);
}

export interface Feature {
  readonly name: string | null;
  readonly min: number;
  readonly max: number;
}

/** ApiVersions v3 or v4. */
export async function apiVersionsFlexible(
  connection: Connection,
  version: 3 | 4,
): Promise<{ error: number; keys: number[]; tags: Tags; supported: Feature[] }> {
  const body = compact(compact(new BodyWriter(), "pyralog-tests"), "1.0.0").int8(0);
  const response = await connection.requestFlexible(18, version, body);
  const error = response.int16();
  const keys = response.compactArray(() => {
    const key = response.int16();
    response.int16();
    response.int16();
    response.tags();
    return key;
  });
  response.int32(); // throttle time
  const tags = response.tags();
  const bytes = tags.get(0);
  const supported = bytes === undefined ? [] : features(new Reader(bytes));
  return { error, keys, tags, supported };
}

function features(reader: Reader): Feature[] {
  return reader.compactArray(() => {
    const feature = { name: reader.compactString(), min: reader.int16(), max: reader.int16() };
    reader.tags();
    return feature;
  });
}

/** Fetch v12 of one partition without a session; returns the tags by level. */
export async function fetchFlexible(
  connection: Connection,
  topic: string,
  offset: number,
): Promise<{ error: number; top: Tags; partition: Tags }> {
  const body = new BodyWriter()
    .int32(-1)
    .int32(0)
    .int32(0)
    .int32(2 ** 20)
    .int8(0);
  body.int32(0).int32(-1); // no session
  compact(body.int8(2), topic).int8(2).int32(0).int32(-1).int64(offset).int32(-1).int64(-1);
  body
    .int32(2 ** 20)
    .int8(0)
    .int8(0);
  compact(body.int8(1), "").int8(0); // no forgotten topics, no rack
  const response = await connection.requestFlexible(1, 12, body);
  response.int32();
  response.int16();
  response.int32();
  let error = -1;
  let partition: Tags = new Map();
  response.compactArray(() => {
    response.compactString();
    response.compactArray(() => {
      response.int32();
      error = response.int16();
      for (let count = 0; count < 3; count += 1) response.int64();
      response.compactArray(() => [response.int64(), response.int64(), response.tags()]);
      response.int32();
      response.take(Math.max(0, response.unsigned() - 1));
      partition = response.tags();
    });
    response.tags();
  });
  return { error, top: response.tags(), partition };
}

/** Produce v9 of one batch to partition 0. */
export async function produceFlexible(
  connection: Connection,
  topic: string,
  batch: Uint8Array,
): Promise<{ error: number; top: Tags; partition: Tags }> {
  const body = new BodyWriter().int8(0).int16(-1).int32(30_000);
  compactBytes(compact(body.int8(2), topic).int8(2).int32(0), batch)
    .int8(0)
    .int8(0)
    .int8(0);
  const response = await connection.requestFlexible(0, 9, body);
  let error = -1;
  let partition: Tags = new Map();
  response.compactArray(() => {
    response.compactString();
    response.compactArray(() => {
      response.int32();
      error = response.int16();
      for (let count = 0; count < 3; count += 1) response.int64();
      response.compactArray(() => [response.int32(), response.compactString(), response.tags()]);
      response.compactString();
      partition = response.tags();
    });
    response.tags();
  });
  response.int32();
  return { error, top: response.tags(), partition };
}

/** AlterPartitionReassignments v0 for partition 0. Returns the error code. */
export async function reassign(
  connection: Connection,
  topic: string,
  replicas: readonly number[],
): Promise<number> {
  const body = compact(new BodyWriter().int32(30_000).int8(2), topic).int8(2).int32(0);
  body.int8(replicas.length + 1);
  for (const node of replicas) body.int32(node);
  const response = await connection.requestFlexible(45, 0, body.int8(0).int8(0).int8(0));
  response.int32(); // throttle time
  return response.int16();
}
