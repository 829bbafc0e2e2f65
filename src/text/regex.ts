// Regular expressions supplied by clients. They use RE2 syntax, as in Kafka, and match in linear
// time. JavaScript's own engine backtracks, so one pattern could stall the data thread.

import type * as Re2 from "re2js";

/** Parsing, compiling and matching take time in proportion to these. */
const patternCharsMax = 4096;
const instructionsMax = 5000;
const unicodeClassesMax = 16;
/** The parser factors out the common prefixes of alternatives in quadratic time. */
const operatorsMax = 512;
/** Case folding visits every character of a class, and a Unicode range can have 100,000. */
const foldedClassesMax = 128;
const foldedUnicodeRangesMax = 2;

/** May overestimate, because it does not tell operators from escaped text. */
function isCostlyToParse(pattern: string): boolean {
  const countOf = (syntax: RegExp): number => pattern.match(syntax)?.length ?? 0;
  if (countOf(/[.[({?*+^$]|\\[a-zA-Z]/g) > operatorsMax) return true;
  let copies = 0;
  for (const [, count] of pattern.matchAll(/[{,](\d+),?\}/g)) copies += Number(count);
  if (copies > instructionsMax || countOf(/\\[pP]/g) > unicodeClassesMax) return true;
  if (!/\(\?[a-zA-Z]*i/.test(pattern)) return false;
  return (
    countOf(/\\[wW]|\[|-\\/g) > foldedClassesMax ||
    countOf(/-(\\x\{|\\?[^ -~])/g) > foldedUnicodeRangesMax
  );
}

/** A node of re2js's syntax tree. The copies of a counted repetition share one node. */
interface SyntaxNode {
  readonly op: number;
  /** The values of `op`. */
  readonly constructor: { readonly Op: { readonly LITERAL: number } };
  readonly subs: readonly SyntaxNode[];
  /** A literal's characters, or the bounds of a class's ranges. */
  readonly runes: ArrayLike<number>;
}

/** Whether the expanded tree is far beyond `instructionsMax`. Visits a bounded number of nodes. */
function isCostlyToCompile(roots: readonly SyntaxNode[]): boolean {
  const pending = [...roots];
  let size = 0;
  for (const { op, constructor, subs, runes } of pending) {
    // Each copy of a class is one instruction, but its ranges are copied too.
    size += subs.length + (op === constructor.Op.LITERAL ? runes.length : runes.length / 64);
    if (size > 2 * instructionsMax) return true;
    pending.push(...subs);
  }
  return false;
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
  const tooComplex = "it is too complex; use fewer operators and smaller repetition counts";
  if (isCostlyToParse(pattern)) return tooComplex;
  // Loaded on first use, because most nodes never need it.
  const { RE2Set, RE2JSException } = require("re2js") as typeof Re2; // proof: its own types
  try {
    // Unlike RE2JS.compile, a set parses and compiles separately. It also skips the one-pass
    // optimization, which takes half a second for some anchored patterns.
    const set = new RE2Set(RE2Set.ANCHOR_BOTH);
    set.add(pattern);
    if (isCostlyToCompile(set.regexps)) return tooComplex;
    set.compile();
    const instructions = set.prog.numInst();
    if (instructions > instructionsMax) return tooComplex;
    return { instructions, matches: (text) => set.match(text).length > 0 };
  } catch (error) {
    if (error instanceof RE2JSException) return error.message;
    throw error;
  }
}
