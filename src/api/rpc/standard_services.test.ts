import { heapStats } from "bun:jsc";
import { expect, test } from "bun:test";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { standardHandlers } from "./standard_services.ts";

test("grpc: a reflection stream does not keep the requests that it has answered", async () => {
  const path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
  const count = 2000;
  const objectCounts: number[] = [];
  async function* requests(): AsyncGenerator<Uint8Array> {
    for (let round = 0; round < 2; round += 1) {
      for (let i = 0; i < count; i += 1) yield encodeEnvelope(0, new Uint8Array(0));
      Bun.gc(true);
      objectCounts.push(heapStats().objectCount);
    }
  }
  const handler = standardHandlers(() => true).get(path);
  const response = await handler?.({
    httpVersion: "2.0",
    method: "POST",
    url: `http://localhost${path}`,
    header: new Headers({ "content-type": "application/grpc" }),
    body: requests(),
    signal: new AbortController().signal,
  });
  let responseCount = 0;
  for await (const chunk of response?.body ?? []) if (chunk.length > 0) responseCount += 1;
  expect(responseCount).toBe(2 * count);
  const [before = 0, after = Infinity] = objectCounts;
  expect(after - before).toBeLessThan(count);
});
