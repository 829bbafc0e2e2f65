// Measures what the subscribers of an event stream cost one node, beside a bare Bun server that stores
// nothing and broadcasts the same events. Another client writes to another topic meanwhile.

import { join } from "node:path";
import { freePort, output } from "../../test/harness/process/child.ts";
import { treeCpuSeconds, treeRssBytes } from "../../test/harness/process/proc.ts";
import { until } from "../../test/harness/until.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side } from "../harness/rounds.ts";
import { withServers, withTopic } from "../harness/servers.ts";

interface Workload {
  readonly subscribers: number;
  readonly recordsPerSecond: number;
  /** Each subscriber follows a key of its own, so each record has one receiver. */
  readonly hasKeys?: true;
}

export const subscriberWorkloads: Readonly<Record<string, Workload>> = {
  "2000": { subscribers: 2000, recordsPerSecond: 10 },
  "10000": { subscribers: 10_000, recordsPerSecond: 1 },
  "10000-keys": { subscribers: 10_000, recordsPerSecond: 200, hasKeys: true },
};

const roundSeconds = 3;
const topic = "live";
const helper = [process.execPath, join(import.meta.dir, "../load/subscribers_helper.ts")];

/** The subscribers stay connected through all rounds, in a process with a file limit of its own. */
async function subscribe(port: number, workload: Workload, cleanup: DisposableStack) {
  const counts = { opened: 0, delivered: 0 };
  const command = workload.hasKeys ? "subscribe-keys" : "subscribe";
  const child = Bun.spawn([...helper, command, `${port}`, `${workload.subscribers}`], {
    ipc: (message: typeof counts) => Object.assign(counts, message),
  });
  cleanup.defer(() => child.kill());
  await until("the streams are open", () => counts.opened === workload.subscribers);
  return counts;
}

async function startSide(
  name: string,
  { port, pid }: { readonly port: number; readonly pid: number },
  workload: Workload,
  cleanup: DisposableStack,
): Promise<Side> {
  const { subscribers, recordsPerSecond, hasKeys } = workload;
  const base = `http://127.0.0.1:${port}/v1/topics`;
  const write = async (n: number): Promise<void> => {
    const response = await fetch(`${base}/${topic}/records`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ key: `${n % subscribers}`, value: { status: "shipped", n } }),
    });
    if (!response.ok) throw new Error(`a write failed: ${await response.text()}`);
  };
  await write(0);
  const idleBytes = treeRssBytes(pid);
  const counts = await subscribe(port, workload, cleanup);
  const run = async (): Promise<number> => {
    const records = roundSeconds * recordsPerSecond;
    const deliveries = records * (hasKeys ? 1 : subscribers);
    const before = counts.delivered;
    const start = performance.now();
    for (let n = 0; n < records; n += 1) {
      await write(n);
      await Bun.sleep(start + (1000 * (n + 1)) / recordsPerSecond - performance.now());
    }
    await until("every event has arrived", () => counts.delivered >= before + deliveries);
    return deliveries;
  };
  await run();
  return {
    name,
    async measure() {
      const cpuBefore = treeCpuSeconds(pid);
      const deliveries = await run();
      const cpuSeconds = treeCpuSeconds(pid) - cpuBefore;
      // The other writes have a run of their own, because they take CPU too.
      const writes = output([...helper, "write", `${base}/other/records`, `${roundSeconds}`]);
      await run();
      return {
        cpu_us_per_delivery: (1e6 * cpuSeconds) / deliveries,
        kb_per_subscriber: (treeRssBytes(pid) - idleBytes) / 1000 / subscribers,
        ...JSON.parse(await writes),
      };
    },
  };
}

export async function benchSubscribers(options: Options): Promise<void> {
  for (const [name, workload] of Object.entries(subscriberWorkloads)) {
    if (!options.workloads.includes(name)) continue;
    const port = freePort();
    const barePort = freePort();
    const settings = [`server.http_addr=127.0.0.1:${port}`, ...options.settings];
    await withServers({ ...options, settings }, (server) =>
      withTopic([server], topic, 1, async () => {
        await using bare = Bun.spawn([...helper, "serve", `${barePort}`], { stdout: "pipe" });
        await bare.stdout.getReader().read();
        using cleanup = new DisposableStack();
        const pid = server.system.members[0]?.pid ?? 0;
        const sides = [
          await startSide("pyralog", { port, pid }, workload, cleanup),
          await startSide("bare", { port: barePort, pid: bare.pid }, workload, cleanup),
        ];
        await compare(sides, options, name);
      }),
    );
  }
}
