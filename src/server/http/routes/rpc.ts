// The RPC service on the port for HTTP: Connect and gRPC-Web. What speaks them is loaded when the
// first call comes.

import { Type } from "@sinclair/typebox";
import type { Rpc } from "../../rpc/rpc.ts";
import { mediaTypeOf } from "../body.ts";
import { type Session } from "../../gateway/session.ts";
import { Problem } from "../../gateway/problems.ts";
import { type Route, route } from "../routes.ts";
import { Shape } from "../shape.ts";

const document = { tag: null, summary: "Call a method of the RPC service", answers: {} };

export function rpcRoutes(session: Session): readonly Route[] {
  let loading: Promise<Rpc> | null = null;
  const load = async (): Promise<Rpc> => {
    const { Rpc } = await import("../../rpc/rpc.ts");
    return new Rpc(session.gateway, false);
  };
  const path = "/pyralog.v1.PyralogService/:method";
  return [
    route("POST", path, new Shape(Type.Object({})), document, async (exchange) => {
      const { request } = exchange;
      if (/^application\/grpc(?!-web)/.test(mediaTypeOf(request))) {
        throw new Problem(
          "unsupported-media-type",
          "this port speaks Connect and gRPC-Web. Set server.grpc_addr and use that port for gRPC.",
        );
      }
      const answer = await (await (loading ??= load())).fetch(request, session, () =>
        exchange.patient(),
      );
      if (answer !== null) return answer;
      throw new Problem("not-found", "the service has Produce, Consume and GetMetadata. Call one.");
    }),
  ];
}
