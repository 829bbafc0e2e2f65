import { heapStats } from "bun:jsc";
import { expect, test } from "bun:test";
import { Elysia } from "elysia";
import { Problem } from "../gateway/problems.ts";
import type { Session } from "../gateway/session.ts";
import { checkRoute } from "./route_rules.ts";

test("http: a path parameter that is kept does not keep its URL", async () => {
  const kept: string[] = [];
  const session = {
    authorize: (_operation: string, _type: string, name: string) => kept.push(name),
    throttle: { admit() {} },
  } as unknown as Session;
  const app = new Elysia().get("/v1/groups/:group", ({ route, params }) => {
    checkRoute(session, "GET", route, params);
    return kept.push(params.group);
  });
  const keep = (i: number) =>
    app.handle(
      new Request(`http://localhost/v1/groups/${"n".repeat(40)}${i}?${"&".repeat(15_000)}`),
    );
  await keep(0);
  const heapBytes = () => (Bun.gc(true), heapStats().heapSize);
  const before = heapBytes();
  for (let i = 1; i < 1000; i += 1) await keep(i);
  expect(heapBytes() - before).toBeLessThan(5_000_000);
  expect(kept).toHaveLength(2000);
});

test("http: a path parameter with an invalid escape does not reach the handler", async () => {
  const session = { authorize() {}, throttle: { admit() {} } } as unknown as Session;
  const app = new Elysia()
    .onError(({ error }) => (error instanceof Problem ? error.slug : undefined))
    .get("/v1/topics/:topic", ({ route, params }) => {
      checkRoute(session, "GET", route, params);
      return "handled";
    });
  const response = await app.handle(new Request("http://localhost/v1/topics/%ff/"));
  expect(await response.text()).toBe("not-found");
});
