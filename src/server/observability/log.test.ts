import { expect, spyOn, test } from "bun:test";
import { closeSync, openSync } from "node:fs";
import { createLog, prettyLine } from "./log.ts";

function lines(level: "debug" | "info" | "warn" | "error"): string[] {
  const written: string[] = [];
  const log = createLog(level, { write: (line) => void written.push(line) });
  log.debug("opened", { connection: 7 });
  log.info("ready", { address: "127.0.0.1:9092", ms: 41 });
  log.warn("recovered", { tornBytes: 0 });
  log.error("corruption", { segment: 3 });
  return written;
}

test("server: a log line is JSON with level, time, event and flat fields", () => {
  const line: unknown = JSON.parse(lines("info")[0] ?? "");
  expect(line).toEqual({
    level: "info",
    time: expect.stringMatching(/^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9:.]{12}Z$/),
    event: "ready",
    address: "127.0.0.1:9092",
    ms: 41,
  });
});

test("server: the log drops events below its level", () => {
  expect(lines("debug")).toHaveLength(4);
  expect(lines("info")).toHaveLength(3);
  expect(lines("warn")).toHaveLength(2);
  expect(lines("error")).toHaveLength(1);
});

test("server: a log line is human-readable on a terminal", () => {
  const json =
    '{"level":"warn","time":"2026-11-24T10:00:01.204Z","event":"slow","disk":"a b","ms":7}\n';
  expect(prettyLine(json, false)).toBe('10:00:01.204 warn  slow disk="a b" ms=7\n');
  expect(prettyLine(json, true)).toContain("\u001b[33mwarn \u001b[0m slow");
});

test("server: the final log line waits for the sink to drain, with a timeout", async () => {
  let drained = (): void => {};
  const lines: string[] = [];
  const log = createLog("info", {
    write: (line) => void lines.push(line),
    once: (_event, then) => {
      drained = then;
    },
  });
  let flushed = false;
  const last = log.last("stopped").then(() => {
    flushed = true;
  });
  await Promise.resolve();
  expect([lines.length, flushed]).toEqual([1, false]);
  drained();
  await last;
  await log.last("stopped");
});

test("server: a name from a client cannot send escape sequences to the terminal", () => {
  expect(prettyLine(JSON.stringify({ principal: "\u001b[2J" }), false)).not.toContain("\u001b");
});

test("server: a full log drops every line but committed changes", () => {
  const script = `
    import { createLog, unwrittenChangeBytesMax } from "./log.ts";
    const log = createLog("info");
    const request = "x".repeat(2 ** 20);
    // No write completes in this turn.
    for (let bytes = 0; bytes < unwrittenChangeBytesMax; bytes += request.length)
      log.info("admin-change", { logger: "audit", request });
    for (const event of ["admin-change", "offsets-reset", "admin-change-failed"]) {
      const before = log.progress.queuedBytes;
      log.info(event, { logger: "audit", request });
      console.log(log.progress.queuedBytes > before);
    }
    process.kill(process.pid, "SIGKILL");`;
  const command = [process.execPath, "-e", script];
  const { stdout } = Bun.spawnSync(command, { cwd: import.meta.dir, stderr: "ignore" });
  expect(stdout.toString()).toBe("true\ntrue\nfalse\n");
});

test("server: the final log line waits for earlier audit lines, even after its timeout", async () => {
  const progress = { queuedBytes: 0, writtenBytes: 0 };
  const write = (line: string): void => void (progress.queuedBytes += line.length);
  const log = createLog("info", { progress, write, once() {} });
  log.info("admin-change", { logger: "audit" });
  const auditEnd = progress.queuedBytes;
  let sleepCount = 0;
  using _sleep = spyOn(Bun, "sleep").mockImplementation(async () => {
    if ((sleepCount += 1) === 5) progress.writtenBytes = auditEnd;
  });
  await log.last("stopped");
  expect(progress.writtenBytes).toBe(auditEnd);
});

test("server: a log that cannot be written is kept until it can, and does not prevent an exit", () => {
  const script = `
    import fs from "node:fs";
    import { createLog } from "./log.ts";
    const write = fs.write;
    const fail = (...args) => setImmediate(args.at(-1), Object.assign(new Error(), { code: "ENOSPC" }));
    fs.write = fail;
    const log = createLog("info");
    log.info("kept", {});
    while (!log.progress.isFailing) await Bun.sleep(5);
    fs.write = write;
    while (log.progress.isFailing) await Bun.sleep(5);
    fs.write = fail;
    fs.writeSync = () => { throw new Error("ENOSPC"); };
    log.info("admin-change", { logger: "audit" });
    await log.last("stopped");
    process.exit(0);`;
  const options = { cwd: import.meta.dir, timeout: 30_000, killSignal: "SIGKILL" };
  const { exitCode, stderr } = Bun.spawnSync([process.execPath, "-e", script], options);
  expect([exitCode, stderr.toString()]).toEqual([0, expect.stringContaining('"event":"kept"')]);
}, 60_000);

test("server: a banner that cannot be written does not end the process", () => {
  const script = `
    import { createLog } from "./log.ts";
    const log = createLog("info");
    process.stderr.write("banner");
    await log.last("stopped");
    console.log("running");
    process.exit(0);`;
  const options = { cwd: import.meta.dir, timeout: 30_000, killSignal: "SIGKILL" };
  const stderr = openSync(import.meta.path, "r");
  const { stdout, exitCode } = Bun.spawnSync([process.execPath, "-e", script], {
    ...options,
    stderr,
  });
  closeSync(stderr);
  expect([exitCode, stdout.toString()]).toEqual([0, "running\n"]);
}, 60_000);

test("server: an immediate exit writes the queued lines, or gives up if it cannot", () => {
  const script = `
    import { createLog } from "./log.ts";
    const log = createLog("info");
    for (const event of ["first", "second"]) log.info(event, {});
    process.exit(7);`;
  const command = [process.execPath, "-e", script];
  const options = { cwd: import.meta.dir, timeout: 30_000, killSignal: "SIGKILL" };
  expect(Bun.spawnSync(command, options).stderr.toString()).toContain('"event":"second"');
  const stderr = openSync(import.meta.path, "r");
  const { exitCode } = Bun.spawnSync(command, { ...options, stderr });
  closeSync(stderr);
  expect(exitCode).toBe(7);
}, 90_000);

test("server: a small node buffers fewer lines, and the largest change displaces none", () => {
  const script = `
    import { planMemory } from "../../limits/memory_plan.ts";
    import { createLog, standardError } from "./log.ts";
    const request = "x".repeat(2 ** 16);
    // No write completes in this turn.
    for (const changeCount of [0, 128]) {
      const log = createLog("info", standardError(false, planMemory(512e6)));
      for (let i = 0; i < changeCount; i += 1) log.info("admin-change", { logger: "audit", request });
      for (const logger of ["root", "audit"]) {
        for (let i = 0; i < 256; i += 1) log.info("other", { logger, request });
        console.log(Math.round(log.progress.queuedBytes / 2 ** 20));
      }
    }
    process.kill(process.pid, "SIGKILL");`;
  const command = [process.execPath, "-e", script];
  const { stdout } = Bun.spawnSync(command, { cwd: import.meta.dir, stderr: "ignore" });
  expect(stdout.toString()).toBe("4\n12\n9\n12\n");
});
