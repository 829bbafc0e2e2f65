// Counts the error codes in answers, whatever door they leave by. Where codes lie in an answer is
// read once from its table; an answer without one costs a look at each of its partitions.

import type { FieldSpec } from "../../../proto/schema.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type AnyApi, apiOf } from "../../wire/apis.ts";
import { elementOf, membersOf } from "../../wire/layout.ts";

/** A struct with a code, or with structs below it that have one. */
interface Place {
  readonly hasCode: boolean;
  readonly below: readonly Below[];
}

interface Below {
  readonly name: string;
  readonly isArray: boolean;
  readonly place: Place;
}

type Struct = Readonly<Record<string, unknown>>;

function placeOf(struct: FieldSpec): Place | null {
  let hasCode = false;
  const below: Below[] = [];
  for (const [name, member] of membersOf(struct)) {
    if (name === "errorCode") hasCode = true;
    const isArray = member.kind === "array";
    const inner = isArray ? elementOf(member) : member;
    const place = inner.kind === "struct" ? placeOf(inner) : null;
    if (place !== null) below.push({ name, isArray, place });
  }
  return hasCode || below.length > 0 ? { hasCode, below } : null;
}

const names = new Map<number, string>(
  Object.entries(ErrorCode).map(([name, code]) => [code, name]),
);

export class ResponseErrors {
  /** By API key. */
  readonly #places: (Place | null)[] = [];
  /** Codes by API key. */
  readonly #counts: Map<number, number>[] = [];

  add(apiKey: number, answer: unknown): void {
    let place = this.#places[apiKey];
    if (place === undefined) {
      const api: AnyApi | undefined = apiOf(apiKey);
      place = api === undefined ? null : placeOf(api.response.root.spec);
      this.#places[apiKey] = place;
      this.#counts[apiKey] = new Map();
    }
    const counts = this.#counts[apiKey];
    if (place === null || answer === null || counts === undefined) return;
    count(place, answer as Struct, counts); // proof: an answer has the members of its table
  }

  /** Name of the API, name of the error, how often. */
  *entries(): Generator<readonly [api: string, error: string, count: number]> {
    for (const [key, counts] of this.#counts.entries()) {
      for (const [code, times] of counts ?? [])
        yield [apiOf(key)?.name ?? `${key}`, names.get(code) ?? `${code}`, times];
    }
  }
}

function count(place: Place, struct: Struct, counts: Map<number, number>): void {
  if (place.hasCode) {
    const code = struct["errorCode"] as number; // proof: an int16 of the table
    if (code !== ErrorCode.NONE) counts.set(code, (counts.get(code) ?? 0) + 1);
  }
  for (const { name, isArray, place: inner } of place.below) {
    const member = struct[name];
    if (member === null || member === undefined) continue;
    if (!isArray)
      count(inner, member as Struct, counts); // proof: a struct of the table
    else for (const each of member as readonly Struct[]) count(inner, each, counts); // proof: an array of structs
  }
}
