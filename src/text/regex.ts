// Regular expressions supplied by clients. They use RE2 syntax, as in Kafka, and match in linear
// time. JavaScript's own engine backtracks, so one pattern could stall the data thread.
//
// A pattern that is too large to compile in one step, such as a list of a thousand tables, is split
// at its alternations. The pieces are compiled and matched one after the other.

import type * as Re2 from "re2js";

/** Kafka's limit on a string. Splitting may repeat this many more characters. */
const patternCharsMax = 32_767;
/** Compiling an instruction costs about as much as running it on this many characters. */
const compileCost = 100;
/** The cost of comparing a text with a literal prefix. */
const prefixCost = 4;
/** Bounds the work on one text, which is matched in one step. */
const matchCostMax = 2_000_000;

/** Limits of one piece. Parsing, compiling and matching take time in proportion to these. */
const pieceCharsMax = 4096;
const instructionsMax = 5000;
const unicodeClassesMax = 16;
/** The parser factors out the common prefixes of alternatives in quadratic time. */
const operatorsMax = 512;
/** Case folding visits every character of a class, and a Unicode range can have 100,000. */
const foldedClassesMax = 128;
const foldedUnicodeRangesMax = 2;

/**
 * A DFA state has a table with 8 bytes for each range of characters that the pattern tells apart. With
 * more ranges than this, the data thread matches without a DFA.
 */
const dfaClassesMax = 256;

const tooComplex = "it is too complex; use fewer operators and smaller repetition counts";

/** May overestimate, because it does not tell operators from escaped text. */
function isCostlyToParse(pattern: string): boolean {
  if (pattern.length > pieceCharsMax) return true;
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
  /** Every match starts with this text. */
  readonly prefix: string;
  /** Whether the whole text matches. */
  matches(text: string): boolean;
  /** The work of all matches so far. */
  readonly cost: number;
}

/**
 * Ends a match by the work that it takes. Another user may have chosen the text, and a limit on the
 * worst case would leave a long ID undecided for every pattern of over 61 instructions.
 */
class MatchTooCostly extends Error {}

/**
 * Returns the compiled pattern, the reason why it is invalid, or null if it is too large. A match that
 * would exceed `costMax` throws `MatchTooCostly`.
 */
function* compile(
  pattern: string,
  classesMax: number,
  costMax: number,
): Generator<number, Regex | string | null> {
  yield pattern.length;
  if (isCostlyToParse(pattern)) return null;
  // Loaded on first use, because most nodes never need it.
  const { RE2Set, RE2JSException } = require("re2js") as typeof Re2; // proof: its own types
  // Unlike RE2JS.compile, a set parses and compiles separately. It also skips the one-pass
  // optimization, which takes half a second for some anchored patterns.
  const set = new RE2Set(RE2Set.ANCHOR_BOTH);
  try {
    set.add(pattern);
    if (!isCostlyToCompile(set.regexps)) set.compile();
  } catch (error) {
    if (error instanceof RE2JSException) return error.message;
    throw error;
  }
  const instructions: number = set.prog?.numInst() ?? 2 * instructionsMax;
  // Each Unicode class and each folded range is expanded from a table.
  const tables = pattern.match(/\\[pP]|-(\\x\{|\\?[^ -~])/g)?.length ?? 0;
  yield (instructions + 500 * tables) * compileCost;
  if (instructions > instructionsMax) return null;
  const prefix = String(set.prog.prefix()[1]);
  const { dfa } = set;
  dfa.failed ||= dfa.numClasses > classesMax;
  let costLeft = costMax;
  const charge = (cost: number): void => {
    costLeft -= cost;
    if (costLeft < 0) throw new MatchTooCostly();
    regex.cost += cost;
  };
  const regex = {
    instructions,
    prefix,
    cost: 0,
    matches(text: string): boolean {
      // The DFA can add its work to that of the program, which must not end the match of a short text.
      costLeft = instructions * text.length > costMax ? costMax : Infinity;
      charge(text.length);
      return set.match(text).length > 0;
    },
  };
  // The engine caches the transitions of a DFA. Only a new one runs the program on a character.
  const makeState = dfa.makeState.bind(dfa);
  dfa.makeState = (...args): unknown => {
    charge(instructions + dfa.numClasses);
    return makeState(...args);
  };
  // If the DFA gives up, the program runs on every character.
  const matchSet = dfa.matchSet.bind(dfa);
  dfa.matchSet = (input: { endPos(): number }, ...args) => {
    const ids: number[] | null = matchSet(input, ...args);
    if (ids === null) charge(instructions * input.endPos());
    return ids;
  };
  return regex;
}

/** Compiles a pattern in one piece, for a worker thread. Returns the reason if that fails. */
export function compileRegex(pattern: string): Regex | string {
  const steps = compile(pattern, Infinity, Infinity);
  for (let step = steps.next(); ; step = steps.next())
    if (step.done) return step.value ?? tooComplex;
}

/** Quoted text, an escape, a character class, flags, the start of a group, a bar or its end. */
const tokens =
  /\\Q.*?(?:\\E|$)|\\.|\[\^?\]?(?:\[:\^?\w+:\]|\\.|[^\]])*\]?|\(\?[a-zA-Z-]*\)|\((?:\?(?:P?<\w*>|[a-zA-Z-]*:))?|[|)]/gs;
/** A repetition operator, after anything that it skips to reach the preceding group. */
const repetition = /(?:\(\?[a-zA-Z-]*\)|\\Q\\E|\?)*[*+{]/y;

interface Group {
  /** The range of its contents. */
  readonly start: number;
  end: number;
  /** The flags, such as `(?i)`, that have been set directly in it so far. */
  flags: string;
  readonly bars: { readonly at: number; readonly flags: string }[];
  /** The longest group in it that can be split. */
  longest: Group | null;
}

/**
 * Rewrites `p(a|b)s` as `p(a)s` and `p(b)s`, at the longest alternation that is not repeated. A text
 * matches the pattern if it matches either result. Returns null if there is no such alternation.
 */
function split(pattern: string): readonly [string, string] | null {
  const open = (start: number): Group => ({ start, end: 0, flags: "", bars: [], longest: null });
  const lengthOf = (group: Group | null): number => (group === null ? -1 : group.end - group.start);
  const close = (group: Group, end: number): Group | null =>
    group.bars.length > 0 ? { ...group, end } : group.longest;
  const parents: Group[] = [];
  let group = open(0);
  for (const { 0: token, index } of pattern.matchAll(tokens)) {
    if (token === "|") group.bars.push({ at: index, flags: group.flags });
    else if (token === ")") {
      const inner = close(group, index);
      const parent = parents.pop();
      if (parent === undefined) return null;
      group = parent;
      repetition.lastIndex = index + 1;
      if (lengthOf(inner) > lengthOf(group.longest) && !repetition.test(pattern))
        group.longest = inner;
    } else if (token.startsWith("(") && token.endsWith(")")) group.flags += token;
    else if (token.startsWith("(")) {
      parents.push(group);
      group = open(index + token.length);
    }
  }
  const found = parents.length === 0 ? close(group, pattern.length) : null;
  const bar = found?.bars[(found.bars.length - 1) >> 1];
  if (found === null || bar === undefined) return null;
  return [
    pattern.slice(0, bar.at) + pattern.slice(found.end),
    pattern.slice(0, found.start) + bar.flags + pattern.slice(bar.at + 1),
  ];
}

/**
 * Returns those of `texts` that match as a whole, or the reason why the pattern is invalid. Yields
 * the cost of each step, in which one unit is about one instruction on one character.
 *
 * A text that exceeds `matchCostMax` is returned too, so that its author can neither fail the search
 * nor hide from it. That takes over 400 characters, which no topic name has.
 */
export function* filterByRegex(
  pattern: string,
  texts: readonly string[],
): Generator<number, Set<string> | string, void> {
  if (pattern.length > patternCharsMax) return `it is longer than ${patternCharsMax} characters`;
  const matches = new Set<string>();
  const pieces = [pattern];
  let repeatedChars = 0;
  for (let piece = pieces.pop(); piece !== undefined; piece = pieces.pop()) {
    const regex = yield* compile(piece, dfaClassesMax, matchCostMax);
    if (typeof regex === "string") return regex;
    if (regex === null) {
      const halves = split(piece);
      if (halves === null) return tooComplex;
      repeatedChars += halves[0].length + halves[1].length - piece.length;
      if (repeatedChars > patternCharsMax) return tooComplex;
      pieces.push(...halves);
      yield prefixCost * piece.length;
      continue;
    }
    for (const text of texts) {
      const costBefore = regex.cost;
      try {
        if (text.startsWith(regex.prefix) && regex.matches(text)) matches.add(text);
      } catch (error) {
        if (!(error instanceof MatchTooCostly)) throw error;
        matches.add(text);
      }
      yield prefixCost + regex.cost - costBefore;
    }
  }
  return matches;
}
