// Matches JSON Schema patterns in linear time. JavaScript's own engine backtracks, and reports no match
// when it gives up. Terminating a worker does not interrupt it, so no pattern is given to `RegExp`.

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

/** Matches a property name of a schema. Returns null for a pattern that RE2 cannot compile. */
export function matchesName(pattern: string, name: string): boolean | null {
  const outcome = attempt(() => compilePattern(pattern));
  return outcome.kind === "ok" ? outcome.value.test(name) : null;
}

/**
 * Throws for an unbalanced group or class, an unfinished escape, or a quantifier at the start of an
 * alternative. RE2 cannot check the syntax, because it rejects valid patterns, and `RegExp` takes
 * seconds to parse a few thousand named groups.
 */
export function checkPatternSyntax(pattern: string): void {
  let depth = 0;
  let isInClass = false;
  let isAtStart = true;
  let at = 0;
  for (; at < pattern.length && depth >= 0; at += 1) {
    const char = pattern[at];
    if (isAtStart && (char === "*" || char === "+" || (char === "?" && pattern[at - 1] !== "(")))
      break;
    isAtStart = !isInClass && (char === "(" || char === "|");
    if (char === "\\") at += 1;
    else if (isInClass || char === "[") isInClass = char !== "]";
    else if (char === "(") depth += 1;
    else if (char === ")") depth -= 1;
  }
  if (at !== pattern.length || depth !== 0 || isInClass)
    throw new Error(`Invalid regular expression: ${pattern}`);
}
