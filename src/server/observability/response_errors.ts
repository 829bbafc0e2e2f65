// Counts the error codes in responses, for all listeners. The paths to an API's `errorCode` fields
// are derived once from its schema, so counting costs one check per partition.

import type { FieldSpec } from "../../../proto/schema.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type AnyApi, apiOf } from "../../wire/apis.ts";
import { elementOf, membersOf } from "../../wire/layout.ts";

/** A struct that contains an error code, directly or in nested structs. */
interface ErrorPaths {
  readonly hasCode: boolean;
  readonly children: readonly Child[];
}

interface Child {
  readonly name: string;
  readonly isArray: boolean;
  readonly paths: ErrorPaths;
}

type Struct = Readonly<Record<string, unknown>>;

function findErrorPaths(struct: FieldSpec): ErrorPaths | null {
  let hasCode = false;
  const children: Child[] = [];
  for (const [name, member] of membersOf(struct)) {
    if (name === "errorCode") hasCode = true;
    const isArray = member.kind === "array";
    const inner = isArray ? elementOf(member) : member;
    const paths = inner.kind === "struct" ? findErrorPaths(inner) : null;
    if (paths !== null) children.push({ name, isArray, paths });
  }
  return hasCode || children.length > 0 ? { hasCode, children } : null;
}

const names = new Map<number, string>(
  Object.entries(ErrorCode).map(([name, code]) => [code, name]),
);

export class ResponseErrors {
  /** By API key. */
  readonly #paths: (ErrorPaths | null)[] = [];
  /** Codes by API key. */
  readonly #counts: Map<number, number>[] = [];

  add(apiKey: number, response: unknown): void {
    let paths = this.#paths[apiKey];
    if (paths === undefined) {
      const api: AnyApi | undefined = apiOf(apiKey);
      paths = api === undefined ? null : findErrorPaths(api.response.root.spec);
      this.#paths[apiKey] = paths;
      this.#counts[apiKey] = new Map();
    }
    const counts = this.#counts[apiKey];
    if (paths === null || response === null || counts === undefined) return;
    count(paths, response as Struct, counts); // proof: a response matches its schema
  }

  *entries(): Generator<readonly [api: string, error: string, count: number]> {
    for (const [key, counts] of this.#counts.entries()) {
      for (const [code, times] of counts ?? [])
        yield [apiOf(key)?.name ?? `${key}`, names.get(code) ?? `${code}`, times];
    }
  }
}

function count(paths: ErrorPaths, struct: Struct, counts: Map<number, number>): void {
  if (paths.hasCode) {
    const code = struct["errorCode"] as number; // proof: an int16 in the schema
    if (code !== ErrorCode.NONE) counts.set(code, (counts.get(code) ?? 0) + 1);
  }
  for (const { name, isArray, paths: inner } of paths.children) {
    const member = struct[name];
    if (member === null || member === undefined) continue;
    if (!isArray)
      count(inner, member as Struct, counts); // proof: a struct in the schema
    else for (const each of member as readonly Struct[]) count(inner, each, counts); // proof: an array of structs
  }
}
