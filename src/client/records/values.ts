// Converts between the values of a topic or queue and the bytes of its records. In every format, null is
// a record without a value.

import { isJson } from "../../text/json_scanner.ts";
import { isValueType, valueTypeHeaders, valueTypeOf } from "../../text/value_type.ts";
import { checkOptions, fieldOf, oneOf, type Rule } from "../arguments/arguments.ts";
import { UsageError } from "../errors.ts";
import { type Bytes, type ConsumedRecord, headersOf, type OutgoingRecord } from "./records.ts";

/** The part of Standard Schema 1 (https://standardschema.dev) that the client uses. */
export interface Schema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly version: 1;
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

type Validation<T> =
  { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

export interface ValueOptions {
  /** Default "json". */
  readonly format?: "json" | "text" | "bytes" | undefined;
  /** Validates each JSON value, both when it is sent and before a handler gets it. */
  readonly schema?: Schema | undefined;
}

/** A stored value is not in the expected format. */
export class DecodeError extends Error {
  override readonly name = "DecodeError";
}

export const schemaRule: Rule = [
  "a Standard Schema, such as one from zod or valibot",
  (value) => typeof fieldOf(fieldOf(value, "~standard"), "validate") === "function",
];
export const valueRules = { format: oneOf("json", "text", "bytes"), schema: schemaRule };
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** The methods return a promise only if the schema does, so that sends keep their order. */
export class ValueCodec {
  readonly #format: NonNullable<ValueOptions["format"]>;
  readonly #schema: Schema | undefined;

  constructor(call: string, options: ValueOptions) {
    checkOptions(call, options, valueRules);
    this.#format = options.format ?? "json";
    this.#schema = options.schema;
    if (this.#schema !== undefined && this.#format !== "json")
      throw new UsageError(`${call}: a schema needs the format "json"`);
  }

  /** @throws UsageError */
  encode(value: unknown): Bytes | Promise<Bytes> {
    // The producer checks the type.
    if (this.#format !== "json") return value as Bytes; // proof: see above
    const json = value === null ? null : stringify(value);
    if (this.#schema === undefined) return json;
    // A handler gets what JSON has made of the value. A Date, for example, has become a string.
    const result = this.#schema["~standard"].validate(JSON.parse(json ?? "null"));
    return andThen(result, ({ issues }) => {
      if (issues) throw new UsageError(describeIssues(issues));
      return json;
    });
  }

  /** Adds the headers that make other readers take a text for a string. */
  headersFor(value: unknown, given: OutgoingRecord["headers"]): OutgoingRecord["headers"] {
    if (this.#format !== "text" || typeof value !== "string") return given;
    const added = valueTypeHeaders("string", Buffer.from(value));
    return [...(given === undefined ? [] : headersOf(given)), ...added];
  }

  /** @throws DecodeError, and whatever the schema throws. */
  decode({ value: bytes, headers }: Pick<ConsumedRecord, "value" | "headers">): unknown {
    if (this.#format === "bytes") return bytes;
    const isText = this.#format === "text" || isString(bytes, headers);
    const value = bytes === null ? null : parse(bytes, isText);
    if (this.#schema === undefined) return value;
    return andThen(this.#schema["~standard"].validate(value), (result) => {
      if (result.issues) throw new DecodeError(describeIssues(result.issues));
      return result.value;
    });
  }
}

/** A text that was derived from a string, and has got its headers, is a string unless it is JSON. */
function isString(bytes: Uint8Array | null, headers: ConsumedRecord["headers"]): boolean {
  if (bytes === null || !headers.some(isValueType)) return false;
  const type = valueTypeOf(headers, bytes);
  return type === null ? !isJson(bytes) : type === "string";
}

function parse(bytes: Uint8Array, isText: boolean): unknown {
  try {
    const text = decoder.decode(bytes);
    // RFC 8259 allows a parser to ignore a byte order mark.
    return isText ? text : JSON.parse(text.startsWith("\ufeff") ? text.slice(1) : text);
  } catch (cause) {
    const expected = isText ? "UTF-8" : "JSON";
    throw new DecodeError(`the value is not ${expected} (${String(cause)})`, { cause });
  }
}

export function stringify(value: unknown): string {
  if (value instanceof Uint8Array)
    throw new UsageError('the value is bytes, not JSON; use the option { format: "bytes" }');
  let json: string | undefined;
  try {
    json = JSON.stringify(value);
  } catch (cause) {
    throw new UsageError(`the value cannot be sent as JSON (${String(cause)})`, { cause });
  }
  if (json === undefined) throw new UsageError(`a value of type ${typeof value} is not JSON`);
  return json;
}

function andThen<A, B>(value: A | Promise<A>, map: (value: A) => B): B | Promise<B> {
  return value instanceof Promise ? value.then(map) : map(value);
}

function describeIssues(issues: readonly Issue[]): string {
  const described = issues.slice(0, 5).map(({ message, path = [] }) => {
    const names = path.map((each) => String(typeof each === "object" ? each.key : each));
    return names.length === 0 ? message : `${names.join(".")}: ${message}`;
  });
  return `the value does not match the schema: ${described.join("; ")}`;
}
