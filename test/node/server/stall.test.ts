// A node whose data thread is stalled logs what it is doing, although that thread writes the log.

import { expect, test } from "bun:test";
import { renameSync, writeFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { Child, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { nodeCommand } from "../../harness/servers/pyralog.ts";
import { until } from "../../harness/until.ts";

test("server: a stalled data thread is logged with its system call [Linux: /proc]", async () => {
  const folder = scratchDir("stall");
  const file = join(folder, "node.toml");
  const config = `[server]\nbind_addr = "127.0.0.1:0"\nhttp_addr = "127.0.0.1:0"\ndata_dir = "${folder}/data"\n`;
  writeFileSync(file, config);
  const node = new Child({
    command: [...nodeCommand(), "--config", file],
    logPath: join(folder, "node.log"),
  });
  const eventOf = (event: string) =>
    node
      .log()
      .split("\n")
      .find((line) => line.endsWith(`"event":"${event}"}`));
  try {
    await until("a node", () => node.log().includes("ready in"));
    const topics = `http://${/HTTP\s+(?:http:\/\/)?([\d.]+:\d+)/.exec(node.log())?.[1]}/v1/topics`;
    expect((await fetch(topics)).status).toBe(200);

    // A reload then blocks while it opens the file, as it would on a hung network file system.
    expect(Bun.spawnSync(["/usr/bin/mkfifo", `${file}.fifo`]).exitCode).toBe(0);
    renameSync(`${file}.fifo`, file);
    node.kill("SIGHUP");
    await until("the stall is logged", () => eventOf("data-thread-stalled") !== undefined);
    expect(JSON.parse(eventOf("data-thread-stalled") ?? "")).toMatchObject({
      level: "warn",
      doing: "other",
      lastStep: expect.stringMatching(/./),
      lastHttpRoute: "/v1/topics",
      workCount: 0,
      cpuPercent: 0,
      threadState: "S",
      kernelFunction: expect.any(String),
      systemCall: expect.any(String),
    });

    await writeFile(file, config);
    await until("the end is logged", () => eventOf("data-thread-resumed") !== undefined);
    expect((await fetch(topics)).status).toBe(200);
  } finally {
    node.kill("SIGKILL");
    await node.stop();
    removeScratchDir(folder);
  }
}, 60_000);
