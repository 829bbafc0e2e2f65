// `pyralog test-cluster`, through its line protocol.

import { expect, test } from "bun:test";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { Client } from "../../src/client/client.ts";
import { RunningCli } from "../harness/process/cli.ts";
import { until } from "../harness/until.ts";

function run(...args: string[]) {
  const env = { PYRALOG_SERVER_ADVERTISED_ADDR: "127.0.0.1:1" }; // It must be ignored.
  const cli = new RunningCli(["test-cluster", ...args], { env });
  let count = 0;
  const receive = async () => {
    await until("the cluster responds", () => cli.out.split("\n").length > count + 1);
    return cli.out.split("\n")[count++]?.split("\t") ?? [];
  };
  return { cli, receive, send: (line: string) => cli.type(`${line}\n`).then(receive) };
}

function processesUsing(directory: string): readonly string[] {
  return readdirSync("/proc").filter((pid) => {
    try {
      return /^\d/.test(pid) && readFileSync(`/proc/${pid}/cmdline`, "utf8").includes(directory);
    } catch {
      return false; // The process has just exited.
    }
  });
}

test("test cluster: a record survives a kill, and a paused node ends with the cluster", async () => {
  const { cli, receive, send } = run("--nodes", "3");
  const [status, kafka = "", , registry = "", directory = ""] = await receive();
  expect([status, processesUsing(directory).length]).toEqual(["ok", 3]);
  expect(await send("create-topic orders 3 retention.ms=60000")).toEqual(["ok"]);
  expect(await send("create-topic orders 2")).toEqual(["error", expect.stringContaining("orders")]);
  expect(await send("kill 7")).toEqual(["error", "node 7 does not exist"]);
  expect(await (await fetch(`${registry.split(",")[0]}/subjects`)).json()).toEqual([]);
  await using client = new Client({ bootstrap: kafka.split(","), retryMs: 60_000 });
  await client.producer().send({ topic: "orders", value: "v" });
  expect(await send("kill 1")).toEqual(["ok"]);
  const batches = await Array.fromAsync(client.consumer([{ topic: "orders" }], { untilEnd: true }));
  expect(batches).toHaveLength(1);
  expect([await send("start 1"), await send("pause 2")]).toEqual([["ok"], ["ok"]]);
  cli.signal("SIGTERM");
  expect(await cli.waitForExit()).toBe(0);
  expect([existsSync(directory), processesUsing(directory)]).toEqual([false, []]);
});

test("test cluster: a node that cannot start is reported with its reason", async () => {
  const { cli, receive } = run("--set", "server.no_such_key=1");
  expect(await receive()).toEqual(["error", expect.stringContaining("no_such_key")]);
  expect(await cli.waitForExit()).toBe(1);
});

test("test cluster: a setting that would move a node is rejected", async () => {
  const { receive } = run("--set", "server.http_addr=127.0.0.1:1");
  expect(await receive()).toEqual(["error", expect.stringContaining("remove server.http_addr")]);
});
