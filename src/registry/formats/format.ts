// What the registry needs from a schema format. Every function throws an Error for invalid input.

import { type Incompatibility, registryLimits, type Source } from "../contract.ts";

export interface Description {
  /** The text to store. */
  readonly text: string;
  /** Equal for schemas that differ only in formatting. */
  readonly canonical: string;
  /** Also equal for schemas that differ in an order that has no meaning. */
  readonly normalized: string;
  /** Why the schema is not accepted as a new version, although other registries may hold it. */
  readonly defect: string | null;
}

export interface Format<Parsed> {
  parse(source: Source): Parsed;
  describe(parsed: Parsed, text: string): Description;
  compare(reader: Parsed, writer: Parsed): readonly Incompatibility[];
  /** Converts the bytes after the schema ID to one line of JSON. */
  decode(parsed: Parsed, payload: Uint8Array): string;
  /** `message` selects a Protobuf message. The default is the first. */
  encode(parsed: Parsed, json: string, message: string | null): Uint8Array;
}

export function checkFieldCount(count: number): void {
  if (count > registryLimits.fieldsMax)
    throw new Error(`it has more than ${registryLimits.fieldsMax} fields`);
}

export function checkDepth(depth: number): void {
  if (depth > registryLimits.depthMax)
    throw new Error(`it is nested deeper than ${registryLimits.depthMax} levels`);
}

/** JavaScript clients would lose such a field, or change a prototype when they decode it. */
export function checkFieldName(name: unknown): void {
  if (name === "__proto__") throw new Error("a field must not be named __proto__");
}

const reportedMax = 20;

/**
 * Compares each pair of types once. A pair that is still being compared counts as compatible, which
 * ends the recursion of recursive types.
 */
export class PairCache<T> {
  readonly #results = new Map<T, Map<T, readonly Incompatibility[]>>();

  compare(reader: T, writer: T, run: () => readonly Incompatibility[]): readonly Incompatibility[] {
    const byWriter = this.#results.get(reader) ?? new Map<T, readonly Incompatibility[]>();
    const known = byWriter.get(writer);
    if (known !== undefined) return known;
    this.#results.set(reader, byWriter.set(writer, []));
    const result = [...new Set(run())].slice(0, reportedMax);
    byWriter.set(writer, result);
    return result;
  }
}
