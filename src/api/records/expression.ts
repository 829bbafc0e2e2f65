// Search expressions in CEL (https://cel.dev). An expression is interpreted, always terminates and can
// reach nothing but the record. Its worker is terminated if it takes too long or grows too much. That
// cannot interrupt one long native call or huge allocation, so `restrict` rules those out.

import { type ASTNode, Environment } from "@marcbachmann/cel-js";
import { storedJsonValuesMax } from "../../limits/limits.ts";
import type { RecordPart } from "../../contracts/log/schema_frame.ts";
import { threadLimits } from "../../registry/formats/tasks.ts";
import { hasMoreJsonValues } from "../../text/json_scanner.ts";
import { compileRegex, type Regex } from "../../text/regex.ts";
import { valueTypeOf } from "../../text/value_type.ts";
import type { StoredRecord } from "../../wire/records.ts";
import { type Decoded, decodeUtf8 } from "../../record_codec/record_codec.ts";

/** Each of these can double the size of a string or list. */
const doublings = new Set(["+", "hex", "base64"]);
const doublingsMax = 3;
/** These can triple the size of a string, but not again and again. */
const triplings = new Set(["lowerAscii", "upperAscii", "bytes"]);
/** The length to which those functions may bring the data of one record. */
export const grownLengthMax = 32 * 1024 * 1024;
const loops = new Set(["all", "exists", "exists_one", "filter", "map"]);
const loopDepthMax = 2;
const patternsMax = 4;
/** The library's `join` and `json` are left out, because their work is not bounded. */
const functions = new Set([
  ...loops,
  ...["has", "bind", "dyn", "type", "size", "bool", "bytes", "double", "int", "uint", "string"],
  ...["startsWith", "endsWith", "contains", "indexOf", "lastIndexOf", "split", "matches"],
  ...["lowerAscii", "upperAscii", "trim", "substring", "hex", "base64", "at"],
  ...["timestamp", "duration", "getFullYear", "getMonth", "getDate", "getDayOfMonth"],
  ...["getDayOfWeek", "getDayOfYear", "getHours", "getMinutes", "getSeconds", "getMilliseconds"],
]);
/** The methods that may compare their argument at every position of a text, and their result types. */
const substringSearches = new Map([
  ["contains", "bool"],
  ["indexOf", "int"],
  ["lastIndexOf", "int"],
  ["split", "list<string>"],
]);
const comparisonsMax = 1_000_000_000;

/** The patterns of the expression that is being evaluated. */
let patterns = new Map<string, Regex>();

const environment = new Environment({ limits: { maxAstNodes: 1000, maxDepth: 32 } })
  .registerVariable("key", "dyn")
  .registerVariable("value", "dyn")
  .registerVariable("headers", "map")
  .registerVariable("partition", "int")
  .registerVariable("offset", "int")
  .registerVariable("time", "dyn")
  .registerFunction(
    "string.matchesRe2(string): bool",
    (text: string, pattern: string) => patterns.get(pattern)?.matches(text) === true,
  );

const unrestricted = new Environment({ unlistedVariablesAreDyn: true });
for (const [name, type] of substringSearches)
  for (const hasInt of name === "contains" ? [false] : [false, true]) {
    const search = unrestricted.parse(`text.${name}(part${hasInt ? ", n" : ""})`);
    environment.registerFunction(
      `string.${name}Bounded(string${hasInt ? ", int" : ""}): ${type}`,
      (text: string, part: string, n?: bigint): unknown => {
        checkSubstringSearch(name, text, part);
        return search({ text, part, n });
      },
    );
  }

function checkSubstringSearch(name: string, text: string, part: string): void {
  if (text.length * part.length > comparisonsMax)
    throw new Error(`the text and the argument of ${name}() are too long`);
  if (name !== "split" || text.length < storedJsonValuesMax) return;
  if (text.split(part, storedJsonValuesMax + 1).length > storedJsonValuesMax)
    throw new Error(`split() finds more than ${storedJsonValuesMax} parts`);
}

type Decode = (part: RecordPart) => Decoded;

/** Throws if the record lacks a field that the expression uses, or has one of another type. */
export type Predicate = (partition: number, record: StoredRecord, decode: Decode) => boolean;

/** The CEL library recognizes a map by its `constructor`. */
function headerMapOf(headers: StoredRecord["headers"]) {
  const map = new Map(headers.map((each) => [each.key, textOf(each.value)]));
  return Object.assign(map, { constructor: Map });
}

/** A key or value that starts like this is parsed if it is JSON. */
const jsonKeyStart = /^\s*([-{[\d]|true|false)/;
const jsonValueStart = /^\s*([-{["\d]|true|false)/;

/** Throws if the expression is invalid. */
export function compileExpression(text: string): Predicate {
  const evaluate = environment.parse(text);
  const usage: Usage = {
    doublings: 0,
    triplings: new Set(),
    patterns: new Map(),
    variables: new Set(),
  };
  restrict(evaluate.ast, 0, usage);
  const { error, type } = evaluate.check();
  if (error) throw error;
  if (type !== "bool" && type !== "dyn") throw new Error("the result is not true or false");
  const [usesKey, usesValue, usesHeaders, usesTime] = ["key", "value", "headers", "time"].map(
    (name) => usage.variables.has(name),
  );
  const growth = 2 ** usage.doublings * 3 ** usage.triplings.size;
  const checkGrowth = (length = 0): void => {
    if (growth > 1 && growth * length > grownLengthMax)
      throw new Error("it is too large for +, hex(), base64(), bytes() or a change of case");
  };
  const checkedValueOf = (
    bytes: Uint8Array | null,
    decoded: Decoded,
    jsonStart: RegExp | null,
  ): unknown => {
    checkGrowth(decoded !== null && "json" in decoded ? decoded.json.length : bytes?.length);
    return valueOf(bytes, decoded, jsonStart);
  };
  return (partition, { key, value, headers, offset, timestamp }, decode) => {
    patterns = usage.patterns;
    if (usesHeaders)
      for (const each of headers) checkGrowth(each.key.length + (each.value?.length ?? 0));
    const result: unknown = evaluate({
      key: usesKey && checkedValueOf(key, decode("key"), jsonKeyStart),
      value:
        usesValue &&
        checkedValueOf(
          value,
          decode("value"),
          valueTypeOf(headers, value) === "string" ? null : jsonValueStart,
        ),
      headers: usesHeaders && headerMapOf(headers),
      partition: BigInt(partition),
      offset: BigInt(offset),
      time: usesTime && (timestamp < 0 ? null : new Date(timestamp)),
    });
    if (typeof result !== "boolean") throw new Error("the result is not true or false");
    return result;
  };
}

interface Usage {
  doublings: number;
  readonly triplings: Set<string>;
  readonly patterns: Map<string, Regex>;
  readonly variables: Set<string>;
}

function restrict(node: ASTNode, loopDepth: number, usage: Usage): void {
  if (node.op === "value") return;
  if (node.op === "id") return void usage.variables.add(node.args);
  const isCall = node.op === "call" || node.op === "rcall";
  const name = isCall ? node.args[0] : node.op;
  if (isCall && !functions.has(name)) throw new Error(`${name}() is not supported`);
  // The library parses a duration in cubic time, and a worker cannot be interrupted meanwhile.
  if (node.op === "call" && node.args[0] === "duration" && !isShortLiteral(node.args[1][0]))
    throw new Error('the argument of duration() must be a short literal, such as "5m"');
  if (doublings.has(name) && (usage.doublings += 1) > doublingsMax)
    throw new Error(`it uses +, hex() and base64() more than ${doublingsMax} times`);
  if (triplings.has(name)) usage.triplings.add(name === "bytes" ? name : "case");
  if (loops.has(name) && node.op === "rcall" && loopDepth >= loopDepthMax)
    throw new Error(`its loops are nested more than ${loopDepthMax} deep`);
  if (node.op === "rcall" && name === "matches") {
    addPattern(node.args[2][0], usage.patterns);
    // The library's own `matches` uses JavaScript's backtracking engine.
    node.args[0] = "matchesRe2";
  }
  if (node.op === "rcall" && substringSearches.has(name)) node.args[0] = `${name}Bounded`;
  const children: readonly unknown[] = [node.args].flat(3);
  for (const child of children) {
    if (typeof child !== "object") continue;
    const isBody = node.op === "rcall" && loops.has(name) && child !== node.args[1];
    restrict(child as ASTNode, loopDepth + Number(isBody), usage); // proof: operands are names or nodes
  }
}

function isShortLiteral(node: ASTNode | undefined): boolean {
  return node?.op === "value" && typeof node.args === "string" && node.args.length <= 32;
}

function addPattern(node: ASTNode | undefined, known: Usage["patterns"]): void {
  if (typeof node?.args !== "string" || node.op !== "value")
    throw new Error("the argument of matches() must be a string literal");
  if (known.size >= patternsMax) throw new Error(`it has more than ${patternsMax} patterns`);
  // As CEL specifies, the pattern may match any part of the text.
  const regex = compileRegex(`(?s:.*)(?:${node.args})(?s:.*)`);
  if (typeof regex === "string") throw new Error(`the pattern is invalid: ${regex}`);
  known.set(node.args, regex);
}

function textOf(bytes: Uint8Array | null): unknown {
  return bytes && (decodeUtf8(bytes) ?? bytes);
}

/** JSON is parsed, other text is a string, and the rest is bytes. */
function valueOf(bytes: Uint8Array | null, decoded: Decoded, jsonStart: RegExp | null): unknown {
  if (decoded !== null) return "json" in decoded ? parseJson(decoded.json) : bytes;
  const text = textOf(bytes);
  if (typeof text !== "string" || jsonStart?.test(text) !== true) return text;
  try {
    return parseJson(text);
  } catch {
    return text;
  }
}

/** A number whose double does not show whether it is an integer, or which one. */
const ambiguousNumber =
  /(?:^|[:,[])\s*-?(?:\d{16}|\d+(?:\.\d{9,}|\.0+|(?:\.\d+)?[eE][-+]?\d+)\s*(?:[,}\]]|$))/;

/** Integers become CEL's `int`, with all 64 bits. A reviver is slow, so it is the exception. */
function parseJson(text: string): unknown {
  const { jsonValuesMax } = threadLimits;
  if (text.length > jsonValuesMax && hasMoreJsonValues(Buffer.from(text), jsonValuesMax))
    throw new Error(`it has more than ${jsonValuesMax} JSON values`);
  return ambiguousNumber.test(text) ? JSON.parse(text, keepIntegers) : withInts(JSON.parse(text));
}

function withInts(value: unknown): unknown {
  if (typeof value === "number") return Number.isInteger(value) ? BigInt(value) : value;
  if (typeof value !== "object" || value === null) return value;
  const fields = value as Record<string, unknown>; // proof: a parsed object or array
  for (const name of Object.keys(fields))
    if (typeof fields[name] !== "string") fields[name] = withInts(fields[name]);
  return fields;
}

function keepIntegers(_key: string, value: unknown, parsed?: { source?: string }): unknown {
  const source = typeof value === "number" ? (parsed?.source ?? "") : "";
  return /^-?\d{1,20}$/.test(source) ? BigInt(source) : value;
}
