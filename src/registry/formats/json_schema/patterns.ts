// Matches JSON Schema patterns in linear time. JavaScript's own engine backtracks, and reports no match
// when it gives up.

import { RE2JS } from "re2js";
import { attempt } from "../format.ts";

/** Throws for lookahead and backreferences, which RE2 lacks. */
export function compilePattern(pattern: string) {
  const compiled = RE2JS.compile(RE2JS.translateRegExp(pattern));
  // Ajv identifies a compiled pattern by its string form.
  return {
    test: (text: string): boolean => compiled.matcher(text).find(),
    toString: () => pattern,
  };
}

/**
 * Matches a property name of a schema. A pattern that RE2 lacks falls back to JavaScript's engine, under
 * the worker's time limit.
 */
export function matchesName(pattern: string, name: string): boolean {
  const outcome = attempt(() => compilePattern(pattern));
  return (outcome.kind === "ok" ? outcome.value : RegExp(pattern)).test(name);
}
