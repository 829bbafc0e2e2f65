// Everything that parses a schema. These tasks take untrusted input, so the server runs them in a
// worker. Their arguments and results are plain data. A result is copied twice after the worker's memory
// limit has stopped applying, so each task bounds its own.

import { heapSize } from "bun:jsc";
import { ByteWriter } from "../../record_codec/byte_writer.ts";
import { abbreviate } from "../../text/abbreviate.ts";
import { registryLimits, type Source } from "../contract.ts";
import { avro } from "./avro/avro.ts";
import { attempt, boundPath, type Format, type Outcome, reportCharsMax } from "./format.ts";
import { jsonSchema } from "./json_schema/json_schema.ts";
import type { ProtoSchema } from "./protobuf/compile.ts";
import { protobuf, serializeDescriptor } from "./protobuf/protobuf.ts";
import { threadLimits } from "./thread_limits.ts";

export { limitThread, threadLimits } from "./thread_limits.ts";

export { attempt, type Outcome } from "./format.ts";

const formats: Readonly<Record<Source["schemaType"], Format<unknown>>> = {
  AVRO: avro,
  JSON: jsonSchema,
  PROTOBUF: protobuf,
};

/** A parsed schema can be thousands of times as large as its text, so the heap also limits the cache. */
const cachedCharsMax = 1_000_000;
const initialHeapBytes = heapSize();
const incompatibilitiesMax = 100;
const cache = new Map<string, unknown>();
let cachedChars = 0;

function parse(source: Source): unknown {
  const key = JSON.stringify(source);
  let parsed = cache.get(key);
  const heapBytesMax = initialHeapBytes + threadLimits.cacheBytesMax;
  if ((parsed === undefined && cachedChars > cachedCharsMax) || heapSize() > heapBytesMax) {
    cache.clear();
    cachedChars = 0;
  }
  parsed ??= formats[source.schemaType].parse(source);
  if (!cache.has(key)) cachedChars += key.length;
  cache.set(key, parsed);
  return parsed;
}

function hash(text: string): string {
  return Bun.SHA256.hash(text, "base64");
}

function describe(source: Source, normalize: boolean) {
  const { text, canonical, normalized, resolved, defect } = formats[source.schemaType].describe(
    parse(source),
    source.text,
  );
  const digests = {
    canonical: hash(canonical),
    normalized: hash(normalized),
    resolved: resolved === undefined ? null : hash(resolved),
  };
  return {
    // The registry rejects a text that is cut here, because it is still too large.
    text: (normalize ? normalized : text).slice(0, registryLimits.schemaBytesMax + 1),
    digests,
    defect: defect && abbreviate(defect, reportCharsMax),
  };
}

/** Returns a function that converts a payload to one line of JSON. Both throw for invalid input. */
export function decoderOf(source: Source): (payload: Uint8Array) => string {
  const parsed = parse(source);
  return (payload) => formats[source.schemaType].decode(parsed, payload);
}

/** What JSON has outside its strings, and the floats that it has as strings. */
const literals = ["true", "false", "null", "nan", "-infinity"];

/**
 * Whether the JSON of a payload can have a text, in any case, that the payload has neither as UTF-8 nor
 * behind a JSON escape. `isIn` says whether a name contains the text. Throws for an invalid schema.
 */
export function canDecodingAdd(
  source: Source,
  text: string,
  isIn: (name: string) => boolean,
): boolean {
  const { names, patterns } = formats[source.schemaType].addedText(parse(source));
  // Without these, an occurrence is within one string or outside all. Invalid UTF-8 becomes U+FFFD.
  if (/["\\\ufffd]/.test(text)) return true;
  const isToken = (part: string): boolean =>
    /^[-+.\de]*$/.test(part) || literals.some((each) => each.includes(part));
  if (
    text
      .toLowerCase()
      .split(/[:,[\]{}]/)
      .every(isToken)
  )
    return true;
  return patterns.some((each) => each.test(text)) || names.some(isIn);
}

/** The values that were encoded before the first failure. Value `i` ends at `ends[i]` in `bytes`. */
export interface Encoded {
  readonly bytes: Uint8Array;
  readonly ends: Uint32Array;
  /** Why the next value has failed. */
  readonly failure: string | null;
}

export const tasks = {
  describe,

  /** Returns null for an invalid schema. */
  digest(source: Source) {
    const outcome = attempt(() => describe(source, false));
    return outcome.kind === "ok" ? outcome.value.digests : null;
  },

  /** Both schemas have the same type. */
  compare(reader: Source, writer: Source) {
    const found = formats[reader.schemaType].compare(parse(reader), parse(writer));
    return found.slice(0, incompatibilitiesMax).map(({ rule, path, detail }) => ({
      rule,
      path: boundPath(path),
      detail: abbreviate(detail, reportCharsMax),
    }));
  },

  /** Returns a Protobuf schema as a FileDescriptorProto in base64. */
  serialize(source: Source): string {
    const text = serializeDescriptor(parse(source) as ProtoSchema); // proof: only Protobuf is serialized
    if (text.length <= threadLimits.decodedCharsMax) return text;
    throw new Error(`its descriptor has more than ${threadLimits.decodedCharsMax} characters`);
  },

  /** Fails the remaining payloads once the JSON exceeds `charsMax`. */
  decode(source: Source, payloads: readonly Uint8Array[], charsMax: number): Outcome<string>[] {
    const decode = decoderOf(source);
    let chars = 0;
    return payloads.map((payload) =>
      attempt(() => {
        const json = chars > charsMax ? "" : decode(payload);
        chars += json.length;
        if (chars <= charsMax) return json;
        throw new Error(
          "the records decode to too much JSON for one request; request fewer, or raise server.memory_limit if it is below 4 GiB",
        );
      }),
    );
  },

  /** Defaults can make a record far larger than its JSON, so a value can fail for that. */
  encode(source: Source, values: readonly string[], message: string | null): Encoded {
    const parsed = parse(source);
    const chars = values.reduce((sum, json) => sum + json.length, 0);
    const bytesMax = chars + threadLimits.decodedCharsMax;
    const out = new ByteWriter(chars);
    const ends: number[] = [];
    const outcome = attempt(() => {
      if (values.length === 0) return;
      const encode = formats[source.schemaType].encoderOf(parsed, message);
      for (const json of values) {
        encode(json, out);
        if (out.position > bytesMax)
          throw new Error(
            `the request's records encode to more than ${bytesMax} bytes; send fewer`,
          );
        ends.push(out.position);
      }
    });
    // A view would take its whole buffer along.
    const bytes = out.bytes.slice(0, ends.at(-1) ?? 0);
    out.free();
    const failure = outcome.kind === "ok" ? null : outcome.message;
    return { bytes, ends: Uint32Array.from(ends), failure };
  },
};

export type Tasks = typeof tasks;

/** Runs a task. Rejects with `RegistryCode.invalidSchema` if the task throws or exceeds a limit. */
export type RunTask = <N extends keyof Tasks>(
  name: N,
  ...args: Parameters<Tasks[N]>
) => Promise<ReturnType<Tasks[N]>>;
