// Regular expressions supplied by clients. They use RE2 syntax, as in Kafka, and match in linear
// time. JavaScript's own engine backtracks, so one pattern could stall the data thread.

import type * as Re2 from "re2js";

/** Compiling and matching take time in proportion to these. */
const patternCharsMax = 4096;
const instructionsMax = 5000;
const expandedCharsMax = 200_000;
const unicodeClassesMax = 16;

/** Detects, without compiling it, a pattern that could take seconds to compile. */
function isCostlyToCompile(pattern: string): boolean {
  // RE2 limits the product of nested repetition counts to 1,000.
  let copies = 1;
  for (const [, count] of pattern.matchAll(/[{,](\d+),?\}/g))
    copies = Math.min(1000, copies * Math.max(1, Number(count)));
  // Case folding visits every character of a range.
  const costly = /\(\?[a-zA-Z]*i/.test(pattern) ? /\\[pP]|\\x\{|[^ -~]/g : /\\[pP]/g;
  return (
    pattern.length * copies > expandedCharsMax ||
    (pattern.match(costly)?.length ?? 0) > unicodeClassesMax
  );
}

export interface Regex {
  /** Size of the compiled program, which bounds the work per input character. */
  readonly instructions: number;
  /** Whether the whole text matches. */
  matches(text: string): boolean;
}

/** Returns the compiled pattern, or the reason why it is invalid. */
export function compileRegex(pattern: string): Regex | string {
  if (pattern.length > patternCharsMax) return `it is longer than ${patternCharsMax} characters`;
  if (isCostlyToCompile(pattern))
    return "it is too complex; use fewer counted repetitions and Unicode classes";
  // Loaded on first use, because most nodes never need it.
  const { RE2JS, RE2JSException } = require("re2js") as typeof Re2; // proof: its own types
  try {
    const compiled = RE2JS.compile(pattern);
    const instructions = compiled.programSize();
    if (instructions > instructionsMax) return "it is too complex; use smaller repetition counts";
    return { instructions, matches: (text) => compiled.matches(text) };
  } catch (error) {
    if (error instanceof RE2JSException) return error.message;
    throw error;
  }
}
