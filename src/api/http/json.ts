// Parses JSON from clients within limits on size and nesting.

import { countJsonValues } from "../../text/json_scanner.ts";
import { jsonBytesMax, jsonValuesMax } from "../../limits/limits.ts";
import type { Elysia } from "elysia";
import type { Gateway } from "../gateway/gateway.ts";
import { sessionOf } from "./authentication.ts";
import { decodeSlashes } from "./path_parameters.ts";
import { checkRoute } from "./route_rules.ts";
import { Problem } from "../gateway/problems.ts";
import { readTextBody } from "../gateway/body_reader.ts";
import { MediaType, requireContentType } from "./media_types.ts";
import { parseJson } from "../../record_codec/record_codec.ts";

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
  parse: (bytes: Uint8Array) => unknown = parseJson,
) {
  return async ({ request, server, route, params }: ParseContext): Promise<unknown> => {
    const session = sessionOf(gateway, request, server);
    // `routeGroup` decodes the parameters themselves, after this hook.
    const names = { ...params };
    decodeSlashes(request, route, names);
    checkRoute(session, request.method, ruleNameOf(route), names);
    requireContentType(request, mediaTypes);
    const bytes = await readTextBody(session, request, bytesMax);
    if (countJsonValues(bytes, jsonValuesMax) <= jsonValuesMax) return parse(bytes);
    throw new Problem(
      "body-too-large",
      `the body has more than ${jsonValuesMax} JSON values. Split it into several requests.`,
    );
  };
}

/** For a body whose numbers are all the user's data. `JSON.stringify` then writes them with their own digits. */
export function exactJsonParser(gateway: Gateway) {
  const keepDigits = (_: string, value: unknown, parsed?: { readonly source?: string }) =>
    typeof value === "number" ? JSON.rawJSON(parsed?.source ?? `${value}`) : value;
  return jsonParser(gateway, undefined, undefined, undefined, (bytes) =>
    parseJson(bytes, keepDigits),
  );
}
