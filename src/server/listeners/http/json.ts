// Parses JSON from clients within limits on size and nesting.

import { hasCollidingStrings } from "../../requests/colliding_names.ts";
import { countJsonValues, JsonScanner } from "../../../text/json_scanner.ts";
import {
  gatewayElementBytes,
  jsonBytesMax,
  jsonDepthMax,
  jsonValuesMax,
} from "../../../base/limits.ts";
import type { Elysia } from "elysia";
import type { Gateway } from "../../gateway/gateway.ts";
import { sessionOf } from "./authentication.ts";
import { checkRoute } from "./route_rules.ts";
import { Problem } from "../../gateway/problems.ts";
import { withBody } from "./body.ts";
import { MediaType, requireContentType } from "./media_types.ts";

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const scanner = new JsonScanner();

/**
 * Throws a problem for invalid UTF-8, invalid JSON, deep nesting or colliding strings. A caller that
 * has already scanned the text passes its `depth`.
 */
export function parseJson(bytes: Uint8Array, depth = scanner.reset(bytes).measureDepth()): unknown {
  if (depth > jsonDepthMax) {
    const detail = `the JSON is nested deeper than ${jsonDepthMax} levels. To store it without parsing, send it as application/octet-stream.`;
    throw new Problem("validation", detail, { depthMax: jsonDepthMax });
  }
  if (hasCollidingStrings(bytes))
    throw new Problem(
      "validation",
      "too many strings in the JSON have the same hash. To store it without parsing, send it as application/octet-stream.",
    );
  try {
    return JSON.parse(decoder.decode(bytes));
  } catch (error) {
    const reason =
      error instanceof SyntaxError
        ? error.message.replace("JSON Parse error: ", "")
        : "invalid UTF-8";
    throw new Problem("malformed-json", `malformed JSON: ${reason}. Send valid JSON in UTF-8.`);
  }
}

interface ParseContext {
  readonly request: Request;
  readonly server: Elysia["server"];
  readonly route: string;
  readonly params: Readonly<Record<string, unknown>> | undefined;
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
      // Elysia also pretty-prints an invalid body into its error, on the data thread.
      const count = countJsonValues(bytes, jsonValuesMax);
      if (count <= jsonValuesMax) {
        session.reserve(count * gatewayElementBytes);
        return parseJson(bytes);
      }
      throw new Problem(
        "body-too-large",
        `the body has more than ${jsonValuesMax} JSON values. Split it into several requests.`,
      );
    });
  };
}
