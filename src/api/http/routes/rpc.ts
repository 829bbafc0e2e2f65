// Serves the RPC service over Connect and gRPC-Web on the HTTP port. It is loaded on the first call.

import type { Gateway } from "../../gateway/gateway.ts";
import { Problem } from "../../gateway/problems.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import { chargeResponse } from "../responses.ts";
import { routeGroup } from "../route_group.ts";

export function rpcRoutes(gateway: Gateway) {
  let rpc: Promise<Rpc> | undefined;
  return routeGroup(gateway, { hide: true }).post(
    "/pyralog.v1.PyralogService/:method",
    async ({ request, session, disableTimeout }) => {
      if (/^application\/grpc(?!-web)/i.test(request.headers.get("content-type") ?? ""))
        throw new Problem(
          "unsupported-media-type",
          "this port serves Connect and gRPC-Web only. Set server.grpc_addr and use that port for gRPC.",
        );
      rpc ??= import("../../rpc/rpc.ts").then(({ Rpc }) => new Rpc(false));
      const response = await (await rpc).fetch(request, session, disableTimeout);
      if (response !== null)
        return chargeResponse(response, (onClose) => session.holdOutput(onClose));
      throw new Problem(
        "not-found",
        "unknown RPC method. Call Produce, Consume, Erase, GetErasure or GetMetadata.",
      );
    },
    { parse: "none" },
  );
}
