// The waits of the routes that have no charged session, without a node.

import { expect, mock, spyOn, test } from "bun:test";
import { Elysia } from "elysia";
import { AddressBudget } from "../../../limits/address_budget.ts";
import { gatewayRequestBytes } from "../../../limits/limits.ts";
import { loginMethodsPath } from "../../../contracts/access/console_login.ts";
import { Problem } from "../../gateway/problems.ts";
import { consoleRoutes } from "./console.ts";
import { monitoringRoutes } from "./monitoring.ts";

const sockets = { identify: () => null };

test("http: /restartz holds at most 64 requests until the node is safe to stop", async () => {
  let safe = false;
  const app = monitoringRoutes(
    {
      metrics: () => Promise.resolve(""),
      notReadyReasons: () => [],
      machineRank: () => 2,
      isDetached: () => Promise.resolve(false),
      checkRestart: () => Promise.resolve({ safe, reasons: [], warnings: [] }),
    },
    new AddressBudget(Infinity),
    sockets,
  );
  const responses = Array.from({ length: 65 }, () =>
    app.handle(new Request("http://localhost/restartz?waitSeconds=3600")),
  );
  expect((await Promise.race(responses)).status).toBe(503);
  safe = true;
  expect((await Promise.all(responses)).filter(({ ok }) => ok)).toHaveLength(64);
});

test("http: /restartz keeps its connection open until the node has been detached for 20 polls in a row", async () => {
  using _sleep = spyOn(Bun, "sleep").mockResolvedValue();
  const identify = mock(() => null);
  let polls = 0;
  const monitoring = {
    metrics: () => Promise.resolve(""),
    notReadyReasons: () => [],
    machineRank: () => 2,
    isDetached: () => Promise.resolve((polls += 1) > 100 || polls % 10 > 0),
    checkRestart: () => Promise.resolve({ safe: polls > 200, reasons: [], warnings: [] }),
  };
  const app = monitoringRoutes(monitoring, new AddressBudget(Infinity), { identify });
  const { status } = await app.handle(new Request("http://localhost/restartz?waitSeconds=3600"));
  expect(status).toBe(503);
  expect(identify).toHaveBeenCalledTimes(121);
});

test.each([
  [5, 6],
  [50, 91],
])(
  "http: after %d unsafe polls, /restartz releases the third machine at poll %d",
  async (unsafe, last) => {
    using _sleep = spyOn(Bun, "sleep").mockResolvedValue();
    let polls = 0;
    const monitoring = {
      metrics: () => Promise.resolve(""),
      notReadyReasons: () => [],
      machineRank: () => 2,
      isDetached: () => Promise.resolve(false),
      checkRestart: () =>
        Promise.resolve({ safe: (polls += 1) > unsafe, reasons: [], warnings: [] }),
    };
    const app = monitoringRoutes(monitoring, new AddressBudget(Infinity), sockets);
    const { status } = await app.handle(new Request("http://localhost/restartz?waitSeconds=3600"));
    expect([status, polls]).toEqual([200, last]);
  },
);

test.each(["/metrics", "/restartz", loginMethodsPath])(
  "http: requests that wait for %s are charged and evicted",
  async (path) => {
    const { promise, resolve } = Promise.withResolvers<void>();
    const logins = new AddressBudget(10 * (gatewayRequestBytes + 100));
    const monitoring = {
      metrics: () => promise.then(() => ""),
      notReadyReasons: () => [],
      machineRank: () => 2,
      isDetached: () => Promise.resolve(false),
      checkRestart: () => promise.then(() => ({ safe: true, reasons: [], warnings: [] })),
    };
    const authenticator = { singleSignOn: () => promise.then(() => null) };
    const app = new Elysia()
      .onError(({ error }) => (error instanceof Problem ? error.response(path) : undefined))
      .use(monitoringRoutes(monitoring, logins, sockets))
      .use(
        consoleRoutes(
          { mechanisms: ["OAUTHBEARER"], authenticator } as never,
          logins,
          async () => ({}),
        ),
      );
    const responses = Array.from({ length: 30 }, () =>
      app.handle(new Request(`http://localhost${path}`)),
    );
    for (const { status } of await Promise.all(responses.slice(0, 20))) expect(status).toBe(503);
    resolve();
    expect((await Promise.all(responses)).filter(({ ok }) => ok)).toHaveLength(10);
    expect(logins.used).toBe(0);
  },
);
