import { expect, test } from "bun:test";
import { Elysia } from "elysia";
import { listen } from "./listen.ts";

test("listen: apps are collected after their servers have stopped", async () => {
  const serve = async (): Promise<WeakRef<object>> => {
    const app = new Elysia().get("/", () => "ok");
    const server = listen(app, { hostname: "127.0.0.1", port: 0 });
    expect(await (await fetch(server.url, { keepalive: false })).text()).toBe("ok");
    await server.stop(true);
    return new WeakRef(app);
  };
  const apps = [];
  for (let i = 0; i < 20; i += 1) apps.push(await serve());
  // Bun releases a server's handlers in a later turn, and a stale stack slot can keep a few.
  for (let i = 0; i < 5; i += 1) {
    await Bun.sleep(1);
    Bun.gc(true);
  }
  expect(apps.filter((app) => app.deref() !== undefined).length).toBeLessThan(10);
});

test("listen: a server is not in development mode", () => {
  using server = listen(new Elysia(), { hostname: "127.0.0.1", port: 0 });
  expect(server.development).toBe(false);
});
