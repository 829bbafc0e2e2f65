// Detects names that were chosen to collide. JavaScriptCore's string hash has no secret, so they take
// quadratic time in a Map, and in JSON.parse, which interns keys and short values.

import { collidingNamesMax } from "../limits/limits.ts";

/** A shorter text parses in milliseconds even if all its strings collide. */
const jsonBytesMin = 16 * 1024;
/** At least one in this many consecutive strings of a JSON text is checked. */
const sampleGapMax = 32;
const quote = 0x22;
const backslash = 0x5c;
const beyondAscii = /[\u0080-\uffff]/;
const beyondLatin1 = /[\u0100-\uffff]/;
const jsonEscape = /\\(?:u([0-9a-fA-F]{4})|(.))/g;
const escaped: Readonly<Record<string, string>> = { b: "\b", f: "\f", n: "\n", r: "\r", t: "\t" };
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** Source: RapidHash.h in WebKit. */
export function engineHashOf(text: string): number {
  const bytes = beyondAscii.test(text)
    ? Buffer.from(text, beyondLatin1.test(text) ? "utf16le" : "latin1")
    : text;
  return Number(BigInt.asUintN(24, Bun.hash.rapidhash(bytes, 0n)));
}

/**
 * Returns a function that adds a name, and returns whether its bucket has too many different ones.
 * Honest names never fill a bucket if there are at most a few for each of `bucketsMin`.
 */
function collisionDetector(bucketsMin: number): (name: string) => boolean {
  const mask = 2 ** Math.ceil(Math.log2(bucketsMin)) - 1;
  // Unlike a Map, an array cannot be made to collide.
  const buckets = new Array<string[] | undefined>(mask + 1);
  return (name) => {
    const bucket = (buckets[engineHashOf(name) & mask] ??= []);
    return !bucket.includes(name) && bucket.push(name) > collidingNamesMax;
  };
}

/**
 * Checks the keys and string values of a JSON text, which need not be valid. Hashing all of them would
 * take four times as long as parsing, so it takes a sample that the client cannot predict.
 */
export function hasCollidingStrings(json: Uint8Array): boolean {
  if (json.length < jsonBytesMin) return false;
  const collides = collisionDetector(json.length / 16 / sampleGapMax);
  let gap = 0;
  for (let at = 0; at < json.length; at += 1) {
    if (json[at] !== quote) continue;
    const start = at + 1;
    for (at = start; at < json.length && json[at] !== quote; at += 1)
      if (json[at] === backslash) at += 1;
    gap -= 1;
    if (gap >= 0) continue;
    gap = Math.floor(Math.random() * sampleGapMax);
    if (collides(decoder.decode(json.subarray(start, at)).replace(jsonEscape, unescapeOne)))
      return true;
  }
  return false;
}

function unescapeOne(_: string, hex: string | undefined, letter: string): string {
  return hex === undefined
    ? (escaped[letter] ?? letter)
    : String.fromCharCode(Number.parseInt(hex, 16));
}
