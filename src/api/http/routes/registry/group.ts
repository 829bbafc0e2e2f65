// The base of the registry's route plugins.

import type { Gateway } from "../../../gateway/gateway.ts";
import { jsonParser } from "../../json.ts";
import { negotiate } from "../../media_types.ts";
import { routeGroup } from "../../route_group.ts";
import { mediaTypes, registryPrefix, v1 } from "./protocol.ts";

/** The registry's own port serves the routes without their prefix, under the same access rules. */
function ruleNameOf(route: string): string {
  const path = route.endsWith("/") ? route.slice(0, -1) : route;
  return path.startsWith(registryPrefix) ? path : registryPrefix + path;
}

export function responseTypeOf(request: Request): string {
  const accept = request.headers.get("accept") ?? "*/*";
  return accept === "*/*" || accept.startsWith(v1) ? v1 : negotiate(request, mediaTypes);
}

export const tags = ["Schema registry"];

export function registryGroup(gateway: Gateway) {
  return routeGroup(gateway, { tags }, ruleNameOf).onTransform(({ request, set }) => {
    set.headers["content-type"] = responseTypeOf(request);
  });
}

export function registryParser(gateway: Gateway) {
  return jsonParser(gateway, mediaTypes, undefined, ruleNameOf);
}
