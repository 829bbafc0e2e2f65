// Encodes records for `pyralog produce` and decodes them for `pyralog consume`. A node does the
// conversion, so the CLI and the HTTP API agree and schemas are parsed only under the node's limits.

import type { ConsumedRecord } from "../../client/client.ts";
import { frameOf } from "../../contracts/log/schema_frame.ts";
import type { ClusterTarget } from "../cluster.ts";
import { printMessage } from "../terminal.ts";
import { type Call, connectRegistry, parseSubjectVersion } from "./connection.ts";

export interface EncodeOptions {
  readonly keySchema?: string;
  readonly schema?: string;
  readonly message?: string;
}

export type KeyValue = readonly [key: Uint8Array | string | null, value: Uint8Array];

/** Per request. */
const valuesMax = 2000;
const charsMax = 512 * 1024;

/** Returns one result per value, using as many requests as their size requires. */
async function convert<T>(
  call: Call,
  path: string,
  fields: object,
  values: readonly string[],
): Promise<T[]> {
  const results: T[] = [];
  let chars = 0;
  for (const [i, value] of values.entries()) {
    chars += value.length;
    if (i + 1 < values.length && chars < charsMax && i + 1 - results.length < valuesMax) continue;
    const response = await call<{ values: T[] }>("POST", path, {
      ...fields,
      values: values.slice(results.length, i + 1),
    });
    results.push(...response.values);
    chars = 0;
  }
  return results;
}

export type Decoder = (records: readonly ConsumedRecord[]) => Promise<ConsumedRecord[]>;

/** The decoder replaces framed keys and values with JSON, and warns about those that it cannot. */
export async function createDecoder(target: ClusterTarget): Promise<Decoder> {
  const call = await connectRegistry(target, "/v1/schemas");
  return async (records) => {
    const copies = records.map((record) => ({ ...record }));
    for (const part of ["key", "value"] as const) {
      const framed = copies.flatMap((record) => {
        const frame = frameOf(record, part);
        return frame === null ? [] : [{ record, frame }];
      });
      const values = framed.map(({ frame }) => Buffer.from(frame).toString("base64"));
      const results = await convert<{ json?: string; error?: string } | null>(
        call,
        "/decode",
        {},
        values,
      );
      for (const [i, { record }] of framed.entries()) {
        const { json, error } = results[i] ?? {};
        if (json !== undefined) record[part] = Buffer.from(json);
        if (error !== undefined)
          printMessage(`cannot decode the ${part} at offset ${record.offset}: ${error}`);
      }
    }
    return copies;
  };
}

/** Groups the records that are available without waiting, so a typed line is sent immediately. */
async function* batchesOf(records: AsyncIterator<KeyValue>): AsyncGenerator<KeyValue[]> {
  let next = records.next();
  while (!(await next).done) {
    const batch: KeyValue[] = [];
    const idle = Bun.sleep(1);
    while (batch.length < valuesMax) {
      // A failure is thrown by the outer loop, after the records that precede it.
      const result = await Promise.race([next.catch(() => undefined), idle]);
      if (!result || result.done) break;
      batch.push(result.value);
      next = records.next();
    }
    void Promise.allSettled([next]);
    yield batch;
  }
}

/** Replaces JSON keys and values with their framed encoding. */
export async function* encodeRecords(
  target: ClusterTarget,
  options: EncodeOptions,
  records: AsyncIterator<KeyValue>,
): AsyncGenerator<KeyValue> {
  const call = await connectRegistry(target, "/v1/schemas");
  const encode = async (inputs: readonly KeyValue[0][], selection?: string, message?: string) => {
    if (selection === undefined) return [];
    const texts = inputs.map((input) => Buffer.from(input ?? "null").toString());
    const values = await convert<string>(
      call,
      "/encode",
      { ...parseSubjectVersion(selection), message },
      texts,
    );
    return values.map((value) => Buffer.from(value, "base64"));
  };
  for await (const batch of batchesOf(records)) {
    const keys = await encode(
      batch.map(([key]) => key),
      options.keySchema,
    );
    const values = await encode(
      batch.map(([, value]) => value),
      options.schema,
      options.message,
    );
    yield* batch.map(([key, value], i): KeyValue => [keys[i] ?? key, values[i] ?? value]);
  }
}
