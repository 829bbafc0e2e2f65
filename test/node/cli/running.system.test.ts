// Long-running commands: progress output, signals and resource use.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, readFileSync } from "node:fs";
import { cli, RunningCli } from "../../harness/process/cli.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

let server: Server;

beforeAll(async () => {
  server = await Server.start();
});

afterAll(async () => {
  await server.dispose();
});

async function runOk(args: readonly string[]): Promise<string> {
  const run = await cli([...args, "-b", server.address]);
  expect({ args, code: run.code, err: run.code === 0 ? "" : run.err }).toEqual({
    args,
    code: 0,
    err: "",
  });
  return run.out;
}

test("cli: produce prints each offset immediately, and a summary when interrupted", async () => {
  await runOk(["topic", "create", "typed", "-p", "1"]);
  for (const signal of ["SIGINT", "SIGTERM"] as const) {
    const typing = new RunningCli(["produce", "typed", "-b", server.address]);
    await typing.type("one\n");
    await until("the first offset is printed", async () => / @ \d+ {3}3 B/.test(typing.out));
    await typing.type("two\nnot yet");
    await until("the second offset is printed", async () => typing.out.split("\n").length === 3);
    typing.signal(signal);
    expect(await typing.waitForExit()).toBe(1);
    expect(typing.err).toBe("2 of 2 records were stored\npyralog: interrupted\n");
  }
  expect(await runOk(["consume", "typed", "--raw"])).toBe("one\ntwo\none\ntwo\n");
});

test("cli: produce reports the error that it is retrying, while waiting and when interrupted", async () => {
  await runOk(["topic", "create", "short", "-c", "min.insync.replicas=2"]);
  const waiting = new RunningCli(["produce", "short", "one", "-b", server.address]);
  const notice =
    /^waiting: short\/0: NOT_ENOUGH_REPLICAS\n {2}next: not enough in-sync replicas: /m;
  await until("the notice is printed", async () => notice.test(waiting.err));
  waiting.signal("SIGTERM");
  const stopped = "1 of 1 records are still in flight (short/0: NOT_ENOUGH_REPLICAS)";
  await until("the in-flight count is printed", async () => waiting.err.includes(stopped));
  waiting.signal("SIGINT");
  await waiting.waitForExit();
});

test("cli: an invalid line stops produce, and earlier lines are stored", async () => {
  await runOk(["topic", "create", "invalid-line", "-p", "1"]);
  const typing = new RunningCli(["produce", "invalid-line", "-K", ":", "-b", server.address]);
  await typing.type("a:1\nb:2\nc\nd:4\n");
  expect(await typing.waitForExit()).toBe(1);
  expect(typing.err).toContain('2 of 3 records were stored\npyralog: line 3 has no ":"');
  expect(await runOk(["consume", "invalid-line", "--raw"])).toBe("1\n2\n");
});

test("cli: tail beyond the end warns and shows only new records", async () => {
  await runOk(["topic", "create", "ahead", "-p", "1"]);
  await runOk(["produce", "ahead", "a", "b"]);
  const tail = new RunningCli(["tail", "ahead", "--raw", "--from", "99999", "-b", server.address]);
  const message = "ahead/0: offset 99999 is beyond the end offset 2\n";
  await until("the warning is printed", async () => tail.err === message);
  await until("new records are shown", async () => {
    await runOk(["produce", "ahead", "new"]);
    return tail.out !== "";
  });
  tail.signal("SIGINT");
  expect(await tail.waitForExit()).toBe(0);
  expect(tail.out).toMatch(/^(new\n)+$/);
});

test("cli: bench stays within its duration and memory with large records", async () => {
  const run = new RunningCli([
    ...["bench", "--size", "512KiB", "-d", "1s", "-p", "1", "-o", "json"],
    ...["-b", server.address],
  ]);
  let peakKiB = 0;
  const watch = setInterval(() => {
    peakKiB = Math.max(peakKiB, residentKiB(run.pid));
  }, 20);
  expect(await run.waitForExit()).toBe(0);
  clearInterval(watch);
  const report = JSON.parse(run.out);
  expect(report.failed).toBe(0);
  // At most 64 MiB are unacknowledged at any time.
  expect(peakKiB).toBeGreaterThan(10_000);
  expect(peakKiB).toBeLessThan(500 * 1024);
  // The wait for the last acknowledgments depends on the machine.
  expect(report.seconds - report.latencyMs.max / 1000).toBeLessThan(10);
}, 60_000);

test("cli: an interrupted bench prints its report and deletes its topic", async () => {
  const run = new RunningCli(["bench", "-d", "60s", "--rate", "100", "-b", server.address]);
  // It handles signals only once it produces.
  await until("its topic has records", async () => {
    const topics: { name: string; records: number }[] = JSON.parse(
      await runOk(["topic", "list", "-o", "json"]),
    );
    return topics.some(({ name, records }) => name.startsWith("pyralog-bench") && records > 0);
  });
  run.signal("SIGINT");
  expect(await run.waitForExit()).toBe(1);
  expect(run.out).toContain("records ");
  expect(run.err).toContain("pyralog: interrupted");
  expect(await runOk(["topic", "list"])).not.toContain("pyralog-bench");
}, 60_000);

test("cli: bench does not reuse the topic of a killed run", async () => {
  const run = new RunningCli(["bench", "-d", "60s", "--rate", "100", "-b", server.address]);
  await until("its topic exists", async () =>
    (await runOk(["topic", "list"])).includes("pyralog-bench"),
  );
  run.signal("SIGKILL");
  await run.waitForExit();
  await runOk(["bench", "-d", "200ms", "-p", "3", "--keep"]);
  const topics: { name: string; partitions: number }[] = JSON.parse(
    await runOk(["topic", "list", "-o", "json"]),
  );
  const left = topics.filter(({ name }) => name.startsWith("pyralog-bench"));
  expect(left.map(({ partitions }) => partitions).toSorted()).toEqual([3, 6]);
  await runOk(["topic", "delete", "--yes", ...left.map(({ name }) => name)]);
}, 60_000);

function residentKiB(pid: number): number {
  const status = existsSync(`/proc/${pid}/status`)
    ? readFileSync(`/proc/${pid}/status`, "utf8")
    : "";
  return Number(/VmRSS:\s+(\d+) kB/.exec(status)?.[1] ?? 0);
}
