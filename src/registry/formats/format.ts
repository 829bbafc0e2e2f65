// What the registry needs from a schema format. Every function throws an Error for invalid input.

import type { ByteWriter } from "../../record_codec/byte_writer.ts";
import { type Incompatibility, registryLimits, type Source } from "../contract.ts";

export interface Description {
  /** The text to store. */
  readonly text: string;
  /** Equal for schemas that differ only in formatting. */
  readonly canonical: string;
  /** Also equal for schemas that differ in an order that has no meaning. */
  readonly normalized: string;
  /** Equal for schemas that define the same types, whether inline or through references. */
  readonly resolved?: string;
  /** Why the schema is not accepted as a new version, although other registries may hold it. */
  readonly defect: string | null;
}

/** The strings that `decode` can write although the payload does not have them as UTF-8. */
export interface AddedText {
  readonly names: readonly string[];
  /** For converted values, such as base64. Every part of one matches a pattern, or is in the payload. */
  readonly patterns: readonly RegExp[];
}

export interface Format<Parsed> {
  parse(source: Source): Parsed;
  describe(parsed: Parsed, text: string): Description;
  compare(reader: Parsed, writer: Parsed): readonly Incompatibility[];
  /** Converts the bytes after the schema ID to one line of JSON. */
  decode(parsed: Parsed, payload: Uint8Array): string;
  addedText(parsed: Parsed): AddedText;
  /** `message` selects a Protobuf message. The default is the first. */
  encoderOf(parsed: Parsed, message: string | null): (json: string, out: ByteWriter) => void;
}

export type Outcome<T> =
  { readonly kind: "ok"; readonly value: T } | { readonly kind: "error"; readonly message: string };

/** Errors quote the invalid input. */
const messageCharsMax = 500;

export function attempt<T>(run: () => T): Outcome<T> {
  try {
    return { kind: "ok", value: run() };
  } catch (error) {
    const message = error instanceof Error ? error.message : String(error);
    return { kind: "error", message: message.slice(0, messageCharsMax) };
  }
}

export function checkFieldCount(count: number): void {
  if (count > registryLimits.fieldsMax)
    throw new Error(`it has more than ${registryLimits.fieldsMax} fields`);
}

export function checkFullName(name: string): string {
  if (name.length <= registryLimits.nameCharsMax) return name;
  throw new Error(`a full name has more than ${registryLimits.nameCharsMax} characters`);
}

export function checkDepth(depth: number): void {
  if (depth > registryLimits.depthMax)
    throw new Error(`it is nested deeper than ${registryLimits.depthMax} levels`);
}

/** Libraries repeat a name for each use, and join the text in one step that no limit can interrupt. */
export function checkRepeatedChars(chars: number): void {
  if (chars > registryLimits.repeatedCharsMax)
    throw new Error("it repeats long names or options too often; shorten them");
}

export const reportCharsMax = 4096;

/** Reading any part of a path would copy all of it, and recursive types repeat their names. */
export function boundPath(path: string): string {
  return path.length > reportCharsMax ? "a very long path" : path;
}

/** JavaScript clients would lose such a field, or change a prototype when they decode it. */
export function checkFieldName(name: unknown): void {
  if (name === "__proto__") throw new Error("a field must not be named __proto__");
}

const reportedMax = 20;

/**
 * Remembers the result for each pair of types. A pair that is still being compared counts as compatible,
 * which ends the recursion of recursive types. If that turns out to be wrong, the compatible results
 * that were found meanwhile are forgotten, because a union may go on to try another branch.
 */
export class PairCache<T> {
  readonly #results = new Map<T, Map<T, readonly Incompatibility[]>>();
  readonly #compatible: (readonly [reader: T, writer: T])[] = [];
  readonly #assumed = new Set<readonly Incompatibility[]>();

  compare(reader: T, writer: T, run: () => readonly Incompatibility[]): readonly Incompatibility[] {
    const byWriter = this.#results.get(reader) ?? new Map<T, readonly Incompatibility[]>();
    const known = byWriter.get(writer);
    if (known !== undefined) {
      this.#assumed.add(known);
      return known;
    }
    const assumption: readonly Incompatibility[] = [];
    const start = this.#compatible.length;
    this.#results.set(reader, byWriter.set(writer, assumption));
    const result = [...new Set(run())].slice(0, reportedMax);
    byWriter.set(writer, result);
    if (result.length === 0) this.#compatible.push([reader, writer]);
    else if (this.#assumed.has(assumption))
      for (const [each, other] of this.#compatible.splice(start))
        this.#results.get(each)?.delete(other);
    return result;
  }
}
