// Watches the nodes' logs, exit codes, memory and disks, and adds up their counters across restarts.

import { ok } from "node:assert/strict";
import { appendFileSync, statfsSync } from "node:fs";
import { join } from "node:path";
import type { Member } from "../chaos/cluster/members.ts";
import type { Child } from "../harness/process/child.ts";
import { treeRssBytes } from "../harness/process/proc.ts";
import type { Fixture } from "./workload.ts";

/** Per node, whatever the length of the run. The first is the scenario's server.memory_limit. */
const rssMegabytesMax = 536;
const diskMegabytesMax = 200;

/** After SIGTERM and SIGKILL. */
const expectedExitCodes = [0, 137];
/** No fault here corrupts a file, so these warnings count as errors. */
const corruptionEvents = /corrupt|unreadable/;
/** Both replicas of a batch may be cut off. If the load kept failing, the workloads would stall. */
const transientError = "coordinator-log-unreadable";

/** Each must be above zero at the end, which shows that the feature was at work. */
const counters = [
  "cleaner_passes_total",
  "remote_uploaded_bytes_total",
  "remote_read_bytes_total",
  "repair_received_bytes_total",
  "leader_elections_total",
];

export class Monitor {
  readonly #fixture: Fixture;
  /** How much of each process's log has been checked. Infinity once it is complete. */
  readonly #logPositions = new Map<Child, number>();
  readonly #counters = new Map<Child | undefined, readonly number[]>();
  readonly #warnings = new Map<string, number>();
  readonly #peak = { rss: 0, disk: 0 };
  /** The current usage of the largest nodes. */
  usage = "";

  constructor(fixture: Fixture) {
    this.#fixture = fixture;
    fixture.tasks.repeat("the monitor", 1000, () => this.#check());
    fixture.cleanup.defer(() => {
      for (const member of fixture.access.members.all) this.#checkLogs(member);
    });
  }

  #check(): void {
    let [rss, disk] = [0, 0];
    for (const member of this.#fixture.access.members.all) {
      this.#checkLogs(member);
      const { id, server } = member;
      if (!server.running) continue;
      const { blocks, bfree, bsize } = statfsSync(server.dataDir);
      rss = Math.max(rss, Math.round(treeRssBytes(server.pid) / 1e6));
      disk = Math.max(disk, Math.round(((blocks - bfree) * bsize) / 1e6));
      ok(rss <= rssMegabytesMax, `node ${id} uses ${rss} MB of memory`);
      ok(disk <= diskMegabytesMax, `node ${id} uses ${disk} MB of disk`);
    }
    this.#peak.rss = Math.max(this.#peak.rss, rss);
    this.#peak.disk = Math.max(this.#peak.disk, disk);
    this.usage = `RSS ${rss} MB, disk ${disk} MB`;
  }

  #checkLogs({ id, server }: Member): void {
    const { tasks, logFolder } = this.#fixture;
    for (const child of server.runs) {
      const position = this.#logPositions.get(child) ?? 0;
      if (position === Infinity) continue;
      const log = child.log();
      const end = log.lastIndexOf("\n") + 1;
      this.#logPositions.set(child, child.running ? end : Infinity);
      const text = log.slice(position, end);
      appendFileSync(join(logFolder, `node-${id}.log`), text);
      for (const [line] of text.matchAll(/^\{"level":"(warn|error|fatal)".*/gm)) {
        const { level, event } = JSON.parse(line);
        if (event !== transientError && (level !== "warn" || corruptionEvents.test(event)))
          tasks.fail(`node ${id} logged ${line}`);
        else this.#warnings.set(event, (this.#warnings.get(event) ?? 0) + 1);
      }
      if (child.running) continue;
      tasks.spawn(`node ${id}`, async () => {
        const code = await child.exited;
        ok(expectedExitCodes.includes(code), `it exited with ${code}:\n${log.slice(-3000)}`);
      });
    }
  }

  /** Call while all nodes run, and before each fault, because a restart resets the counters. */
  async scrape(): Promise<void> {
    const { access, logFolder } = this.#fixture;
    for (const member of access.members.all) {
      const text = await access.http("admin", "GET /metrics", { member });
      const values = counters.map((name) =>
        Number(new RegExp(`^pyralog_${name} (.+)`, "m").exec(text)?.[1]),
      );
      this.#counters.set(member.server.runs.at(-1), values);
      const heap = /^pyralog_heap_bytes\{thread="data"\} (.+)/m.exec(text)?.[1];
      const sample = {
        at: new Date(),
        node: member.id,
        rss: treeRssBytes(member.server.pid),
        heap: Number(heap),
      };
      appendFileSync(join(logFolder, "memory.jsonl"), `${JSON.stringify(sample)}\n`);
    }
  }

  /** Returns a summary. */
  async finish(): Promise<string> {
    await this.scrape();
    this.#check();
    const totals = counters.map((name, i) => {
      const total = this.#counters.values().reduce((sum, values) => sum + Number(values[i]), 0);
      ok(total > 0, `pyralog_${name} is ${total}`);
      return `${name} ${total}`;
    });
    return [
      `peak per node: RSS ${this.#peak.rss} of ${rssMegabytesMax} MB, disk ${this.#peak.disk} of ${diskMegabytesMax} MB`,
      `counters: ${totals.join(", ")}`,
      `warnings: ${JSON.stringify(Object.fromEntries(this.#warnings))}`,
    ].join("\n");
  }
}
