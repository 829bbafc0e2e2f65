// Serializes a JSON response that is too large for one turn of the event loop.

import type { Session } from "../../gateway/session.ts";
import { respond } from "./responses.ts";

const sliceChars = 64 * 1024;

/** `value` is plain data. Its text is reserved while it grows, so this throws like `Session.reserve`. */
export async function respondInSlices(session: Session, value: object): Promise<Response> {
  const chunks: Uint8Array[] = [];
  let text = "";
  for (const piece of piecesOf(value)) {
    text += piece;
    if (text.length < sliceChars) continue;
    const chunk = Buffer.from(text);
    text = "";
    session.reserve(chunk.length);
    chunks.push(chunk);
    await session.gateway.nextSlice(session.owner);
  }
  session.checkAccess();
  const body = Buffer.concat([...chunks, Buffer.from(text)]);
  return respond(session, body, { headers: { "content-type": "application/json" } });
}

/** Splits the text at the elements of arrays. */
function* piecesOf(value: object): Generator<string> {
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

function isSplit(value: unknown): value is object {
  if (typeof value !== "object" || value === null) return false;
  return Array.isArray(value) || Object.values(value).some(Array.isArray);
}
