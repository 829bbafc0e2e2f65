// Media types of the API, and the `Content-Type` and `Accept` request headers.

import Negotiator from "negotiator";
import { Problem } from "../gateway/problems.ts";
import { elementAt } from "../../base/arrays.ts";

export const MediaType = {
  json: "application/json",
  ndjson: "application/x-ndjson",
  binary: "application/octet-stream",
  text: "text/plain",
  events: "text/event-stream",
  msgpack: "application/vnd.msgpack",
  /** Not registered, but used by most libraries. */
  msgpackAlias: "application/msgpack",
  batch: "application/vnd.pyralog.batch",
} as const;

/** Returns the request's media type without parameters. Throws a 415 problem if it is not supported. */
export function requireContentType(request: Request, supported: readonly string[]): string {
  const header = request.headers.get("content-type") ?? "";
  if (header === supported[0]) return header;
  const type = header.replace(/;.*/, "").trim().toLowerCase();
  if (supported.includes(type)) return type;
  const reason = type === "" ? "Content-Type is missing" : `Content-Type ${type} is not supported`;
  const list = supported.join(", ");
  const detail = `${reason}. Use one of ${list}, for example: curl -H 'content-type: ${supported[0]}'`;
  throw new Problem("unsupported-media-type", detail, {}, { "accept-post": list });
}

/** All our text is UTF-8. Offering the parameter lets an `Accept` value that names it match. */
const charset = ";charset=utf-8";
/** Negotiator takes quadratic time. */
const acceptCharsMax = 1024;

/**
 * Returns the offered media type that the client prefers, or the first one if it has no preference.
 * Throws a 406 problem if none is acceptable. Source: RFC 9110, 12.5.1.
 */
export function negotiate(request: Request, offered: readonly string[]): string {
  const accept = request.headers.get("accept")?.slice(0, acceptCharsMax) || "*/*";
  if (offered.includes(accept)) return accept;
  if (accept === "*/*") return elementAt(offered, 0);
  const best = new Negotiator({ headers: { accept } }).mediaType(
    offered.map((type) => type + charset),
  );
  if (best !== undefined) return best.slice(0, -charset.length);
  throw new Problem(
    "not-acceptable",
    `no representation matches "Accept: ${accept}". Accept one of ${offered.join(", ")}.`,
  );
}
