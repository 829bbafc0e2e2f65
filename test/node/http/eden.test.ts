import { expect, expectTypeOf, test } from "bun:test";
import { treaty } from "@elysiajs/eden";
import type { HttpApi } from "../../../src/api/http/app.ts";
import { startHttp } from "./http.ts";

test("http: a typed client can be derived from the application's type", async () => {
  const { server, base } = await startHttp();
  try {
    const { v1 } = treaty<HttpApi>(base());
    expect((await v1.topics.post({ name: "orders", partitions: 3 })).status).toBe(201);
    const { data } = await v1.topics.get({ query: { limit: 1 } });
    expectTypeOf(data?.items[0]?.partitions).toEqualTypeOf<number | undefined>();
    expect(data?.items).toMatchObject([{ name: "orders", partitions: 3 }]);
    expect((await v1.nodes({ node: 7 }).get()).error?.status).toBe(404);
  } finally {
    await server.dispose();
  }
});
