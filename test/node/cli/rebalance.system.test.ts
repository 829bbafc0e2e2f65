// `pyralog cluster rebalance` against real nodes.

import { expect, onTestFinished, test } from "bun:test";
import { cli } from "../../harness/process/cli.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { until } from "../../harness/until.ts";
import { startHttp } from "../http/http.ts";

test("cli: canceling a finished rebalance says that there is nothing to cancel", async () => {
  const { server, base } = await startHttp();
  onTestFinished(() => server.dispose());
  const rebalance = (...args: string[]) => cli(["cluster", "rebalance", ...args, "--http", base()]);
  expect((await rebalance()).out).toContain("completed");
  expect(await rebalance("cancel")).toMatchObject({
    code: 0,
    out: "",
    err: "nothing to cancel: no rebalance was running\n",
  });
  expect(JSON.parse((await rebalance("cancel", "-o", "json")).out).state).toBe("completed");
});

test("cli: only the first cancel of a running rebalance shows its status", async () => {
  const cluster = await Cluster.start(3, { node: { "server.http_addr": "127.0.0.1:0" } });
  onTestFinished(() => cluster.dispose());
  const base = /HTTP\s+(http:\S+)/.exec(cluster.server(1).log())?.[1] ?? "";
  const run = (...args: string[]) => cli(["cluster", ...args, "--http", base]);
  // A rebalance keeps waiting while a node is fenced.
  await cluster.server(3).kill9();
  await until("node 3 is offline", async () => (await run()).out.includes("offline"));
  expect((await run("rebalance", "--no-wait")).out).toContain("running");
  expect(await run("rebalance", "cancel")).toMatchObject({
    out: expect.stringContaining("canceled"),
    err: "",
  });
  expect((await run("rebalance", "cancel")).err).toContain("nothing to cancel");
}, 60_000);
