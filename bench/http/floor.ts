// `bun floor.ts HTTP_PORT GRPC_PORT`: an Elysia route and a Connect service that parse the same requests
// as Pyralog and serialize the same responses, but store nothing.

import { createServer } from "node:http2";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { Elysia } from "elysia";
import { PyralogService } from "../../src/api/rpc/pyralog.gen.ts";
import { eventOf } from "./loads.ts";

const [httpPort, grpcPort] = process.argv.slice(2).map(Number);
const timestamp = "2027-01-03T10:00:00.000Z";
const metadataOf = (offset: number) => ({ partition: 0, offset, timestamp });
const records = Array.from({ length: 1000 }, (_, i) => ({ ...metadataOf(i), ...eventOf(i) }));
const path = "/v1/topics/:topic/records";

const adapter = connectNodeAdapter({
  routes: (router) =>
    router.rpc(PyralogService.method.produce, (request) => ({
      stored: request.records.map((_, i) => ({ offset: BigInt(i), timestamp: { seconds: 1n } })),
    })),
});
createServer(adapter).listen(grpcPort, "127.0.0.1", () => {
  new Elysia()
    .post(path, ({ body }) => {
      const { records: written = [body] } = body as { records?: unknown[] }; // proof: the benchmark's request
      return { offsets: written.map((_, i) => metadataOf(i)) };
    })
    .get(path, ({ query }) => ({ records: records.slice(0, Number(query["limit"])), next: "0:1" }))
    .listen({ hostname: "127.0.0.1", port: httpPort ?? 0, development: false });
});
