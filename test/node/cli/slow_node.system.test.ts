// Commands against a node that responds late, is restarting, or loses its controller.

import { expect, onTestFinished, test } from "bun:test";
import { freePort } from "../../harness/process/child.ts";
import { cli, RunningCli } from "../../harness/process/cli.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

test("cli: commands wait for a node that is not up yet, or misses the first probe", async () => {
  const env = { PYRALOG_HTTP: `127.0.0.1:${freePort()}` };
  const server = await Server.create({ node: { "server.http_addr": env.PYRALOG_HTTP } });
  onTestFinished(() => server.dispose());
  const check = new RunningCli(["cluster", "restart-check", "1", "--wait", "1m"], { env });
  await until("the check has failed once", () => check.err.includes("cannot reach"));
  await server.start();
  expect(await check.waitForExit()).toBe(0);

  process.kill(server.pid, "SIGSTOP");
  const finalize = new RunningCli(["cluster", "upgrade", "finalize", "--yes"], { env });
  await until("the first probe has ended", () => finalize.err.trim().includes("\n"));
  process.kill(server.pid, "SIGCONT");
  expect(await finalize.waitForExit()).toBe(0);
}, 120_000);

test("cli: a change is repeated if its outcome is unknown", async () => {
  const cluster = await Cluster.start(3, { node: { "server.http_addr": "127.0.0.1:0" } });
  onTestFinished(() => cluster.dispose());
  const { controller } = cluster;
  const survivor = cluster.server((controller % 3) + 1);
  const base = /HTTP\s+(http:\S+)/.exec(survivor.log())?.[1] ?? "";
  const statuses: number[] = [];
  using proxy = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    idleTimeout: 0,
    async fetch({ url, method }) {
      const isFirst = method !== "GET" && statuses.length === 0;
      if (isFirst) process.kill(cluster.server(controller).pid, "SIGSTOP");
      const response = await fetch(base + new URL(url).pathname, { method });
      if (method !== "GET") statuses.push(response.status);
      // The removal has committed, but the node does not learn that.
      return response.status === 204 ? Response.json({}, { status: 504 }) : response;
    },
  });
  const run = (command: string) =>
    cli(["cluster", command, `${controller}`, "--http", proxy.url.origin]);
  expect(await run("drain")).toMatchObject({ code: 0 });
  expect([statuses[0], statuses.at(-1)]).toEqual([504, 200]);
  await cluster.server(controller).kill9();
  await until("the node is removed", async () => {
    await run("remove").then(({ code }) => statuses.push(code));
    return statuses.includes(204);
  });
  expect(statuses.slice(-3)).toEqual([204, 404, 0]);
}, 120_000);
