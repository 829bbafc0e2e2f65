// Serializes a JSON response that is too large for one turn of the event loop.

import type { Session } from "../gateway/session.ts";
import { checkResponseRoom, respond } from "./responses.ts";

const sliceChars = 64 * 1024;

/** `value` is plain data. Its text is charged while it grows, so this throws like `Session.retain`. */
export async function respondInSlices(session: Session, value: object): Promise<Response> {
  const chunks: Uint8Array[] = [];
  let text = "";
  for (const piece of piecesOf(value)) {
    text += piece;
    if (text.length < sliceChars) continue;
    const chunk = Buffer.from(text);
    text = "";
    session.retain(chunk.length);
    chunks.push(chunk);
    await session.nextSlice();
  }
  session.checkAccess();
  const body = Buffer.concat([...chunks, Buffer.from(text)]);
  checkResponseRoom(session, body.length);
  return respond(session, body, { headers: { "content-type": "application/json" } });
}

/** Splits the text at the elements of arrays, and within long strings. */
function* piecesOf(value: object | string): Generator<string, void> {
  if (typeof value === "string") return yield* piecesOfString(value);
  const isArray = Array.isArray(value);
  let separator = "";
  yield isArray ? "[" : "{";
  for (const [key, each] of isArray ? value.entries() : Object.entries(value)) {
    if (each === undefined) continue;
    const prefix = isArray ? separator : `${separator}${JSON.stringify(key)}:`;
    separator = ",";
    if (isSplit(each)) {
      yield prefix;
      yield* piecesOf(each);
    } else yield prefix + JSON.stringify(each);
  }
  yield isArray ? "]" : "}";
}

/** A surrogate pair that is split becomes two escapes, which JSON joins again. */
function* piecesOfString(value: string): Generator<string, void> {
  yield '"';
  for (let at = 0; at < value.length; at += sliceChars)
    yield JSON.stringify(value.slice(at, at + sliceChars)).slice(1, -1);
  yield '"';
}

function isSplit(value: unknown): value is object | string {
  if (typeof value === "string") return value.length > sliceChars;
  if (typeof value !== "object" || value === null) return false;
  return Array.isArray(value) || Object.values(value).some(isSplit);
}
