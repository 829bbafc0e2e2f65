// Matches JSON Schema patterns in linear time. JavaScript's own engine backtracks, and reports no match
// when it gives up.

import { RE2JS } from "re2js";

/** Throws for lookahead and backreferences, which RE2 lacks. */
export function compilePattern(pattern: string) {
  const compiled = RE2JS.compile(RE2JS.translateRegExp(pattern));
  // Ajv identifies a compiled pattern by its string form.
  return {
    test: (text: string): boolean => compiled.matcher(text).find(),
    toString: () => pattern,
  };
}
