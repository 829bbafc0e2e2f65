// Finds one record in an LZ4 topic of six partitions, with `pyralog consume` and with kcat and grep.
// Both times include starting the client. A second measurement repeats the search without a pause,
// and compares another topic's produce latency with that of an idle node.

import { join } from "node:path";
import {
  freePort,
  output,
  removeScratchDir,
  scratchDir,
} from "../../test/harness/process/child.ts";
import { nodeCommand } from "../../test/harness/servers/pyralog.ts";
import { kcat } from "../../test/harness/tools/kcat.ts";
import { needTool } from "../../test/harness/tools/tools.ts";
import { until } from "../../test/harness/until.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUp } from "../harness/rounds.ts";
import { replaceTopic, withServers } from "../harness/servers.ts";
import { measureLatency } from "../load/open_loop.ts";
import type { System } from "../systems/system.ts";
import { writeEvents } from "./compression.ts";

const topic = "search";
const latencyTopic = "latency";
const keyOf = (id: number) => `customer-${id}-eu`;

interface Target {
  readonly system: System;
  readonly base: string;
  readonly key: string;
  readonly options: Options;
}

async function fetchedBytes(base: string): Promise<number> {
  const metrics = await (await fetch(`${base}/metrics`)).text();
  return Number(/topic_fetched_bytes_total\{topic="search"\} (\d+)/.exec(metrics)?.[1] ?? 0);
}

/** Runs a command that must print exactly the record with the key. */
async function timeSearch({ system, key }: Target, command: readonly string[]) {
  const [startCpu, startMs] = [system.cpuSeconds(), performance.now()];
  const text = await output(command);
  const search_ms = performance.now() - startMs;
  if (!text.startsWith(`${key} `) || text.trim().includes("\n"))
    throw new Error(`${command.join(" ")} printed ${text.slice(0, 500)}`);
  return { search_ms, server_cpu_s: system.cpuSeconds() - startCpu };
}

/** The produce p99 alone, and while `search` runs back to back. */
async function latencyDuring({ system, options }: Target, search: () => Promise<unknown>) {
  const load = {
    address: system.address,
    topic: latencyTopic,
    sizeBytes: 100,
    requestsPerSecond: options.rate,
    count: 20 + options.rate * (options.quick ? 1 : 5),
    warmupCount: 20,
  };
  const idle = await measureLatency(load);
  let isMeasuring = true;
  const measured = measureLatency(load).finally(() => (isMeasuring = false));
  while (isMeasuring) await search();
  const { p99_us } = await measured;
  return { idle_p99_us: idle.p99_us, searching_p99_us: p99_us, p99_ratio: p99_us / idle.p99_us };
}

function pyralogSide(target: Target, workload: string): Side {
  const { base, key } = target;
  const [flag, field, value] =
    workload === "expression"
      ? ["--where", "expression", `value.quantity > 0 && key == "${key}"`]
      : [workload === "key" ? "--key" : "--grep", workload, key];
  /** Sends the CLI's requests, and returns the size of the responses. */
  const download = async (): Promise<number> => {
    let bytes = 0;
    for (let ranges: string | null = ""; ranges !== null; ) {
      const response: Response = await fetch(`${base}/v1/topics/${topic}/search`, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ [field]: value, timeoutMs: 250, ...(ranges && { ranges }) }),
      });
      const text = await response.text();
      if (!response.ok) throw new Error(text);
      bytes += text.length;
      ranges = (JSON.parse(text) as { next: string | null }).next; // proof: the route's schema
    }
    return bytes;
  };
  const command = [...nodeCommand(), "consume", topic, "--http", base, "--format", "%k %s\\n"];
  return {
    name: "pyralog",
    measure: async () => ({
      ...(await timeSearch(target, [...command, flag, value])),
      downloaded_bytes: await download(),
      ...(await latencyDuring(target, download)),
    }),
  };
}

function kcatSide(target: Target): Side {
  const { system, base, key } = target;
  // By default, kcat waits half a second at the end, and pauses whenever its queue is full.
  const tuning = "-X fetch.wait.max.ms=10 -X queued.min.messages=10000000";
  const read = `${needTool("kcat", "kcat")} -C -b ${system.address} -t ${topic} -e -q ${tuning}`;
  const command = ["sh", "-c", `${read} -f '%k %s\\n' | grep -F ${key}`];
  return {
    name: "kcat",
    async measure() {
      const start = await fetchedBytes(base);
      return {
        ...(await timeSearch(target, command)),
        downloaded_bytes: (await fetchedBytes(base)) - start,
        ...(await latencyDuring(target, () => output(command))),
      };
    },
  };
}

export async function benchSearch(options: Options): Promise<void> {
  const count = options.count ?? (options.quick ? 100_000 : 1_000_000);
  const address = `127.0.0.1:${freePort()}`;
  const base = `http://${address}`;
  const settings = [...options.settings, `server.http_addr=${address}`];
  const folder = scratchDir("search");
  try {
    const path = join(folder, "events");
    writeEvents(path, count, (id) => `${keyOf(id)}\t`);
    await withServers({ ...options, settings }, async ({ system }) => {
      await until("the HTTP listener is ready", async () =>
        Boolean((await fetch(`${base}/readyz`).catch(() => null))?.ok),
      );
      await replaceTopic(system, topic, 6, undefined);
      await replaceTopic(system, latencyTopic, 1, undefined);
      const flags = ["-P", "-t", topic, "-K", "\t", "-z", "lz4", "-X", "partitioner=murmur2"];
      await kcat(system.address, [...flags, "-l", path]);
      const target = { system, base, key: keyOf(count >> 1), options };
      for (const workload of options.workloads) {
        const sides = [pyralogSide(target, workload), kcatSide(target)];
        await warmUp(sides.slice(0, 1), options.quick ? 0 : 1);
        await compare(sides, options, { workload, count });
      }
    });
  } finally {
    removeScratchDir(folder);
  }
}
