// Values that the fuzzer has seen in responses, by field name, for reuse in requests.

import type { FieldSpec } from "../../proto/schema.ts";
import { elementOf, isPresent, membersOf } from "../../src/wire/layout.ts";
import type { Random } from "../cluster/chaos/payload.ts";

/** Values remembered per field. */
const learnedMax = 8;
const learnedStringMax = 300;

export class Vocabulary {
  readonly #learned = new Map<string, unknown[]>();
  #next = 0;

  /** Records the scalar values of a response. */
  learn(field: FieldSpec, version: number, value: unknown, name: string): void {
    if (value === null || value === undefined) return;
    if (field.kind === "struct") {
      const struct = value as Readonly<Record<string, unknown>>; // proof: decoded with this schema
      for (const [member, spec] of membersOf(field)) {
        if (isPresent(spec, version)) this.learn(spec, version, struct[member], member);
      }
    } else if (field.kind === "array") {
      const elements = value as readonly unknown[]; // proof: decoded with this schema
      // Sample only the first and last element, to keep large responses cheap.
      for (const element of [elements[0], elements.at(-1)]) {
        this.learn(elementOf(field), version, element, name);
      }
    } else if (typeof value === "number" || typeof value === "string") {
      if (typeof value === "string" && value.length > learnedStringMax) return;
      const known = this.#learned.get(name);
      if (known === undefined) this.#learned.set(name, [value]);
      else if (known.length < learnedMax) known.push(value);
      else known[this.#next++ % learnedMax] = value;
    }
  }

  draw(name: string, type: "number" | "string", random: Random): unknown {
    const known = this.#learned.get(name);
    if (known === undefined) return undefined;
    const value = known[random.below(known.length)];
    return typeof value === type ? value : undefined;
  }
}

export function pick<T>(values: readonly T[], random: Random): T {
  const value = values[random.below(values.length)];
  if (value === undefined) throw new Error("cannot pick from an empty list");
  return value;
}
