// Watches the nodes' logs, exit codes, memory and disks, and adds up their counters across restarts.

import { ok } from "node:assert/strict";
import { appendFileSync, statfsSync } from "node:fs";
import { join } from "node:path";
import type { Member } from "../chaos/cluster/members.ts";
import type { Child } from "../harness/process/child.ts";
import { peakRssBytes, treeOf, treeRssBytes } from "../harness/process/proc.ts";
import { machineOf, memoryBytesMax } from "./topology.ts";
import type { Fixture } from "./workload.ts";

/** Per node, whatever the length of the run. */
const rssMegabytesMax = Math.floor(memoryBytesMax / 1e6);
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

/** Adds up the samples of all nodes of a machine. */
function sumOf(metrics: string, pattern: string): number {
  const samples = metrics.matchAll(new RegExp(`^pyralog_${pattern}\\S* (.+)`, "gm"));
  return samples.reduce((sum, [, value]) => sum + Number(value), 0);
}

export class Monitor {
  readonly #fixture: Fixture;
  /** How much of each process's log has been checked. Infinity once it is complete. */
  readonly #logPositions = new Map<Child, number>();
  readonly #counters = new Map<Child | undefined, readonly number[]>();
  readonly #warnings = new Map<string, number>();
  readonly #peak = { rss: 0, disk: 0 };
  /** Of the largest nodes: the most memory since their start, and the current disk use. */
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
      const nodeCount = machineOf(id).nodes.length;
      // Each process must stay within the limit, and so must the machine with its supervisor. A
      // process that has just exited has no peak.
      const peaks = treeOf(server.pid).map((pid) => peakRssBytes(pid) || 0);
      const bytes = Math.max(treeRssBytes(server.pid) / nodeCount, ...peaks);
      rss = Math.max(rss, Math.round(bytes / 1e6));
      disk = Math.max(disk, Math.round(((blocks - bfree) * bsize) / nodeCount / 1e6));
      ok(rss <= rssMegabytesMax, `machine ${id} uses ${rss} MB of memory for a node`);
      ok(disk <= diskMegabytesMax, `machine ${id} uses ${disk} MB of disk for a node`);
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
      const text = await access.http("admin", "GET /metrics", { member: () => member });
      const values = counters.map((name) => sumOf(text, name));
      this.#counters.set(member.server.runs.at(-1), values);
      const sample = {
        at: new Date(),
        machine: member.id,
        rss: treeRssBytes(member.server.pid),
        heap: sumOf(text, 'heap_bytes.*thread="data"'),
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
