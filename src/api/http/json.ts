// Parses JSON from clients within limits on size and nesting.

import { isUtf8 } from "node:buffer";
import { countJsonValues, isJson, JsonScanner } from "../../text/json_scanner.ts";
import { jsonBytesMax, jsonDepthMax, jsonValuesMax } from "../../limits/limits.ts";
import type { Elysia } from "elysia";
import type { Gateway } from "../gateway/gateway.ts";
import { sessionOf } from "./authentication.ts";
import { checkRoute } from "./route_rules.ts";
import { Problem } from "../gateway/problems.ts";
import { withBody } from "../gateway/body_reader.ts";
import { MediaType, requireContentType } from "./media_types.ts";

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const scanner = new JsonScanner();
const containerStarts = [0x5b, 0x7b];
const space = 0x20;
const zero = 0x30;

/**
 * Throws a problem for invalid UTF-8, invalid JSON or deep nesting. A caller that
 * has already scanned the text passes its `depth`.
 */
export function parseJson(bytes: Uint8Array, depth = scanner.reset(bytes).measureDepth()): unknown {
  checkDepth(depth);
  try {
    return JSON.parse(decoder.decode(bytes));
  } catch (error) {
    const reason =
      error instanceof SyntaxError
        ? error.message.replace("JSON Parse error: ", "")
        : "invalid UTF-8";
    throw malformed(reason);
  }
}

/**
 * Like `parseJson`, for a text that carries records. `payloads` are views of values in `bytes`. An array
 * or object among them is checked but not built, and becomes 0.
 */
export function parseEnvelope(
  bytes: Uint8Array,
  payloads: readonly (Uint8Array | undefined)[],
  depth = scanner.reset(bytes).measureDepth(),
): unknown {
  checkDepth(depth);
  let envelope = bytes;
  for (const payload of payloads) {
    if (payload === undefined || !containerStarts.includes(payload[0] ?? 0)) continue;
    const start = payload.byteOffset - bytes.byteOffset;
    if (!isJson(payload) || !isUtf8(payload))
      throw malformed(`the value that starts at byte ${start} is invalid`);
    if (envelope === bytes) envelope = new Uint8Array(bytes);
    envelope.fill(space, start, start + payload.length)[start] = zero;
  }
  return parseJson(envelope, depth);
}

function checkDepth(depth: number): void {
  if (depth <= jsonDepthMax) return;
  const detail = `the JSON is nested deeper than ${jsonDepthMax} levels. To store it without parsing, send it as application/octet-stream.`;
  throw new Problem("validation", detail, { depthMax: jsonDepthMax });
}

function malformed(reason: string): Problem {
  return new Problem("malformed-json", `malformed JSON: ${reason}. Send valid JSON in UTF-8.`);
}

interface ParseContext {
  readonly request: Request;
  readonly server: Elysia["server"];
  readonly route: string;
  readonly params: Record<string, unknown> | undefined;
}

/**
 * The `parse` hook for routes with a JSON body. Elysia's own parser has no limits, and runs before the
 * route's access rule is checked. `ruleNameOf` is as for `routeGroup`.
 */
export function jsonParser(
  gateway: Gateway,
  mediaTypes: readonly string[] = [MediaType.json],
  bytesMax = jsonBytesMax,
  ruleNameOf = (route: string): string => route,
) {
  return async ({ request, server, route, params }: ParseContext): Promise<unknown> => {
    const session = sessionOf(gateway, request, server);
    checkRoute(session, request.method, ruleNameOf(route), params);
    requireContentType(request, mediaTypes);
    return await withBody(session, request, bytesMax, (bytes) => {
      if (countJsonValues(bytes, jsonValuesMax) <= jsonValuesMax) return parseJson(bytes);
      throw new Problem(
        "body-too-large",
        `the body has more than ${jsonValuesMax} JSON values. Split it into several requests.`,
      );
    });
  };
}
