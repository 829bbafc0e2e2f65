// Commands that go on for a while: what they say meanwhile, how a signal ends them, and what they need.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, readFileSync } from "node:fs";
import { cli, RunningCli } from "../harness/process/cli.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

let server: Server;

beforeAll(async () => {
  server = await Server.start();
});

afterAll(async () => {
  await server.dispose();
});

async function good(args: readonly string[]): Promise<string> {
  const run = await cli([...args, "-b", server.address]);
  expect({ args, code: run.code, err: run.code === 0 ? "" : run.err }).toEqual({
    args,
    code: 0,
    err: "",
  });
  return run.out;
}

test("cli: produce says where a record went as soon as it is there, and what a Ctrl-C left", async () => {
  await good(["topic", "create", "typed", "-p", "1"]);
  for (const signal of ["SIGINT", "SIGTERM"] as const) {
    const typing = new RunningCli(["produce", "typed", "-b", server.address]);
    await typing.type("one\n");
    await until("the first is told", async () => / @ \d+ {3}3 B/.test(typing.out));
    await typing.type("two\nnot yet");
    await until("the second is told", async () => typing.out.split("\n").length === 3);
    typing.signal(signal);
    expect(await typing.waitForExit()).toBe(1);
    expect(typing.err).toBe("2 of 2 records are stored\npyralog: stopped by hand\n");
  }
  expect(await good(["consume", "typed", "--raw"])).toBe("one\ntwo\none\ntwo\n");
});

test("cli: produce says why a record waits, soon and when it is stopped", async () => {
  await good(["topic", "create", "short", "-c", "min.insync.replicas=2"]);
  const waiting = new RunningCli(["produce", "short", "one", "-b", server.address]);
  const why = /^waiting: short\/0: NOT_ENOUGH_REPLICAS\n {2}next: too few copies are in sync: /m;
  await until("it says why", async () => why.test(waiting.err));
  waiting.signal("SIGTERM");
  const stopped = "1 of 1 records wait for their answer (short/0: NOT_ENOUGH_REPLICAS)";
  await until("it says so again", async () => waiting.err.includes(stopped));
  waiting.signal("SIGINT");
  await waiting.waitForExit();
});

test("cli: a line that is refused ends produce at once, and what came before is stored", async () => {
  await good(["topic", "create", "refused", "-p", "1"]);
  const typing = new RunningCli(["produce", "refused", "-K", ":", "-b", server.address]);
  await typing.type("a:1\nb:2\nc\nd:4\n");
  expect(await typing.waitForExit()).toBe(1);
  expect(typing.err).toContain('2 of 3 records are stored\npyralog: line 3 has no ":"');
  expect(await good(["consume", "refused", "--raw"])).toBe("1\n2\n");
});

test("cli: tail beyond the end says so, and shows only what comes", async () => {
  await good(["topic", "create", "ahead", "-p", "1"]);
  await good(["produce", "ahead", "a", "b"]);
  const tail = new RunningCli(["tail", "ahead", "--raw", "--from", "99999", "-b", server.address]);
  const words = "ahead/0 has no offset 99999 yet: the next record gets 2\n";
  await until("it says so", async () => tail.err === words);
  await until("new records are shown", async () => {
    await good(["produce", "ahead", "new"]);
    return tail.out !== "";
  });
  tail.signal("SIGINT");
  expect(await tail.waitForExit()).toBe(0);
  expect(tail.out).toMatch(/^(new\n)+$/);
});

test("cli: bench keeps to its time and its memory, however large the records are", async () => {
  const run = new RunningCli([
    ...["bench", "--size", "512KiB", "-d", "1s", "-p", "1", "-o", "json"],
    ...["-b", server.address],
  ]);
  let mostKiB = 0;
  const watch = setInterval(() => {
    mostKiB = Math.max(mostKiB, residentKiB(run.pid));
  }, 20);
  expect(await run.waitForExit()).toBe(0);
  clearInterval(watch);
  const report = JSON.parse(run.out);
  expect(report.failed).toBe(0);
  // At most 64 MiB wait for their acknowledgement at any time.
  expect(mostKiB).toBeGreaterThan(10_000);
  expect(mostKiB).toBeLessThan(500 * 1024);
  expect(report.seconds).toBeLessThan(10);
}, 60_000);

test("cli: bench that is stopped reports, takes its topic away, and is no wrong use", async () => {
  const run = new RunningCli(["bench", "-d", "60s", "--rate", "100", "-b", server.address]);
  await until("its topic is there", async () =>
    (await good(["topic", "list"])).includes("pyralog-bench"),
  );
  await Bun.sleep(300);
  run.signal("SIGINT");
  expect(await run.waitForExit()).toBe(1);
  expect(run.out).toContain("records ");
  expect(run.err).toContain("pyralog: stopped by hand");
  expect(await good(["topic", "list"])).not.toContain("pyralog-bench");
}, 60_000);

test("cli: bench does not use what a killed run left", async () => {
  const run = new RunningCli(["bench", "-d", "60s", "--rate", "100", "-b", server.address]);
  await until("its topic is there", async () =>
    (await good(["topic", "list"])).includes("pyralog-bench"),
  );
  run.signal("SIGKILL");
  await run.waitForExit();
  await good(["bench", "-d", "200ms", "-p", "3", "--keep"]);
  const topics: { name: string; partitions: number }[] = JSON.parse(
    await good(["topic", "list", "-o", "json"]),
  );
  const left = topics.filter(({ name }) => name.startsWith("pyralog-bench"));
  expect(left.map(({ partitions }) => partitions).toSorted()).toEqual([3, 6]);
  await good(["topic", "delete", "--yes", ...left.map(({ name }) => name)]);
}, 60_000);

function residentKiB(pid: number): number {
  const status = existsSync(`/proc/${pid}/status`)
    ? readFileSync(`/proc/${pid}/status`, "utf8")
    : "";
  return Number(/VmRSS:\s+(\d+) kB/.exec(status)?.[1] ?? 0);
}
