// Commands against a node that responds late, or is restarting.

import { expect, onTestFinished, test } from "bun:test";
import { freePort } from "../harness/process/child.ts";
import { RunningCli } from "../harness/process/cli.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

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
