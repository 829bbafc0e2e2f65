// The base of the registry's route plugins.

import type { Gateway } from "../../../gateway/gateway.ts";
import { jsonParser } from "../../json.ts";
import { negotiate } from "../../media_types.ts";
import { routeGroup } from "../../route_group.ts";
import { mediaTypes, registryPrefix, v1 } from "./protocol.ts";

/** The registry's own port serves the routes without their prefix, under the same access rules. */
function ruleNameOf(route: string): string {
  return (route.startsWith(registryPrefix) ? route : registryPrefix + route).replace(/\/$/, "");
}

export function registryGroup(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Schema registry"] }, ruleNameOf).onTransform(
    ({ request, set }) => {
      const accept = request.headers.get("accept") ?? "*/*";
      set.headers["content-type"] =
        accept === "*/*" || accept.startsWith(v1) ? v1 : negotiate(request, mediaTypes);
    },
  );
}

export function registryParser(gateway: Gateway) {
  return jsonParser(gateway.bodies, mediaTypes);
}
