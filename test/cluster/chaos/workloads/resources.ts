// Bounds the nodes' memory and disks, and adds up their counters across restarts.

import { ok } from "node:assert/strict";
import { appendFileSync, statfsSync } from "node:fs";
import { join } from "node:path";
import type { Child } from "../../../harness/process/child.ts";
import { peakRssBytes, treeOf, treeRssBytes } from "../../../harness/process/proc.ts";
import type { Fixture, Workload } from "../workload.ts";

/** Per node, whatever the length of the run. */
const diskBytesMax = 200e6;

/** Each must be above zero at the end, which shows that the feature was at work. */
const counters = [
  "cleaner_passes_total",
  "remote_uploaded_bytes_total",
  "remote_read_bytes_total",
  "repair_received_bytes_total",
  "leader_elections_total",
];

export async function startResources({
  access,
  members,
  plan,
  tasks,
  logFolder,
}: Fixture): Promise<Workload> {
  const { memoryBytesPerNode } = plan;
  ok(memoryBytesPerNode !== undefined, "the workload resources needs a preset with a memory limit");
  let rss = 0;
  let disk = 0;
  const check = (): void => {
    for (const { id, server, nodes, volume } of members.all.filter((each) => each.server.running)) {
      const { blocks, bfree, bsize } = statfsSync(volume.path);
      // Each process must stay within the limit, and so must the machine with its supervisor. A
      // process that has just exited has no peak.
      const peaks = treeOf(server.pid).map((pid) => peakRssBytes(pid) || 0);
      rss = Math.max(rss, treeRssBytes(server.pid) / nodes.length, ...peaks);
      disk = Math.max(disk, ((blocks - bfree) * bsize) / nodes.length);
      ok(rss <= memoryBytesPerNode, `machine ${id} uses ${rss} bytes of memory for a node`);
      ok(disk <= diskBytesMax, `machine ${id} uses ${disk} bytes of disk for a node`);
    }
  };
  tasks.repeat("the check of memory and disks", 1000, check);
  const valuesByRun = new Map<Child | undefined, readonly number[]>();
  async function scrape(): Promise<void> {
    for (const member of members.all) {
      const { id: machine, server } = member;
      const sumOf = await access.metrics(member);
      valuesByRun.set(server.runs.at(-1), counters.map(sumOf));
      const heap = sumOf('heap_bytes.*thread="data"');
      const sample = { at: new Date(), machine, rss: treeRssBytes(server.pid), heap };
      appendFileSync(join(logFolder, "memory.jsonl"), `${JSON.stringify(sample)}\n`);
    }
  }
  return {
    // A restart resets the counters.
    beforeFault: scrape,
    async finish() {
      await scrape();
      check();
      const totals = counters.map((name, i) => {
        const total = valuesByRun.values().reduce((sum, values) => sum + Number(values[i]), 0);
        ok(total > 0, `pyralog_${name} is ${total}`);
        return `${name} ${total}`;
      });
      return `peak per node: RSS ${Math.round(rss / 1e6)} MB, disk ${Math.round(disk / 1e6)} MB; ${totals.join(", ")}`;
    },
  };
}
