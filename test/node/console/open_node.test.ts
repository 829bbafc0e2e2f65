// A node on a trusted network: DNS rebinding in a real browser, and the warnings that the node is open.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { hostname } from "node:os";
import type { Browser } from "playwright-core";
import { freePort } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { curl, type HttpServer, send, startHttp } from "../http/http.ts";
import { ConsolePage, launch } from "./browser.ts";

const ports = { http: freePort(), registry: freePort(), metrics: freePort() };
const settings = {
  "security.trusted_network": true,
  "server.http_addr": `0.0.0.0:${ports.http}`,
  "server.registry_addr": `0.0.0.0:${ports.registry}`,
  "server.allowed_hosts": "Proxy.example,*.allowed.example",
  "observability.metrics_host": "0.0.0.0",
  "observability.metrics_port": ports.metrics,
};
const base = `http://127.0.0.1:${ports.http}`;
const warning = "open to its network (security.trusted_network): no TLS and no authentication on";
let node: HttpServer;
let browser: Browser;

beforeAll(async () => {
  [node, browser] = await Promise.all([startHttp({ node: settings }), launch()]);
  await send(`${base}/v1/topics`, "POST", { name: "orders" });
});

afterAll(() => Promise.all([browser.close(), node.server.dispose()]));

test("open node: each HTTP port rejects a page whose name leads to the node", async () => {
  const page = await browser.newPage();
  const paths = { http: "/v1/topics/orders", registry: "/subjects", metrics: "/metrics" };
  for (const name of ["http", "registry", "metrics"] as const) {
    const rebound = await page.goto(`http://rebound.example:${ports[name]}${paths[name]}`);
    expect([name, rebound?.status()]).toEqual([name, 403]);
    expect(await rebound?.text()).toContain("server.allowed_hosts");
    // A probe's response is a page of that origin, like the attacker's own.
    await page.goto(`http://rebound.example:${ports[name]}/healthz`);
    const statuses = await page.evaluate(
      (path) =>
        Promise.all(
          ["GET", "DELETE"].map(async (method) => (await fetch(path, { method })).status),
        ),
      paths[name],
    );
    expect([name, statuses]).toEqual([name, [403, 403]]);
  }
  const allowed = await page.goto(`http://proxy.example:${ports.http}/v1/topics/orders`);
  expect(allowed?.status()).toBe(200);
});

test("open node: its own names, the listed names and the probes still work", async () => {
  const statusOf = async (host: string, url: string) => [
    host,
    url,
    (await curl(["-H", `host: ${host}`, url]))[1],
  ];
  const metrics = `http://127.0.0.1:${ports.metrics}`;
  for (const url of [`${base}/v1/topics`, `${metrics}/metrics`]) {
    for (const host of ["10.1.2.3:80", "localhost", "db", hostname(), "a.b.allowed.example"])
      expect(await statusOf(host, url)).toEqual([host, url, "200"]);
    for (const host of ["notallowed.example", "proxy.example.evil.example", "evil."])
      expect(await statusOf(host, url)).toEqual([host, url, "403"]);
  }
  for (const url of [`${base}/healthz`, `${base}/readyz`, `${metrics}/readyz`])
    expect(await statusOf("balancer.example", url)).toEqual(["balancer.example", url, "200"]);
  const disguised = `${base}/v1/topics?/healthz`;
  expect(await statusOf("evil.example", disguised)).toEqual(["evil.example", disguised, "403"]);
});

test("open node: the log, the commands and the console say so, and it is healthy", async () => {
  expect(node.server.log()).toMatch(/"level":"warn".*"event":"open-to-network"/);
  const set = Object.entries(settings).flatMap((entry) => ["--set", entry.join("=")]);
  const commands = [["health"], ["doctor"], ["user", "create", "alice"]];
  for (const command of [["config", "check", ...set], ...commands]) {
    const { code, out, err } = await cli([...command, "-b", node.server.address]);
    expect([command, code, out + err]).toEqual([command, 0, expect.stringContaining(warning)]);
  }
  const { page } = await ConsolePage.open(browser, base, "/console");
  await page.getByText(warning).waitFor();
  await page.getByText("The cluster is healthy").waitFor();
});
