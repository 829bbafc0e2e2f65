// `bun run bench:clients [NAME...]`: the CPU time that JavaScript clients take per record.
// Each consumer reads what its own client has produced.

import { join } from "node:path";
import { Command } from "commander";
import { bundleForNode } from "../../release/archive/node_bundle.ts";
import { Client } from "../../src/client/client.ts";
import { exitOnSignals, output, scratchDir } from "../../test/harness/process/child.ts";
import { Server } from "../../test/harness/servers/server.ts";
import { confluentPackage } from "../../test/harness/tools/confluent.ts";
import { needTool, root } from "../../test/harness/tools/tools.ts";
import { median } from "../harness/stats.ts";

const program = new Command("bun run bench:clients")
  .argument("[names...]", "bun, node, kafkajs, platformatic, confluent; default: all")
  .option("--records <count>", "records per run", Number, 500_000)
  .option("--bytes <size>", "size of a value", Number, 100)
  .option("--batch <count>", "records that a producer sends before it waits", Number, 1000)
  .option("--rounds <count>", "runs of each client, of which the median counts", Number, 3)
  .option("--baseline <file>", "also run this client.js of another release, on Node")
  .parse();
const { rounds, baseline, ...load } = program.opts<{ rounds: number; baseline?: string }>();

interface Contender {
  readonly runtime: string;
  /** An adapter in measure.mjs. */
  readonly client: string;
  readonly entry: string;
  readonly env?: Readonly<Record<string, string>>;
}

exitOnSignals();
const node = needTool("node", "nodejs");
const bundle = join(scratchDir("bench-clients"), "client.mjs");
await bundleForNode(join(root, "src/client/client.ts"), bundle);
const kinds: Readonly<Record<string, () => Contender>> = {
  bun: () => ({ runtime: process.execPath, client: "pyralog", entry: bundle }),
  node: () => ({ runtime: node, client: "pyralog", entry: bundle }),
  kafkajs: () => ({ runtime: node, client: "kafkajs", entry: "kafkajs" }),
  platformatic: () => ({ runtime: node, client: "platformatic", entry: "@platformatic/kafka" }),
  confluent() {
    const { home, libraryPath } = confluentPackage(node);
    const entry = Bun.resolveSync("@confluentinc/kafka-javascript", home);
    return { runtime: node, client: "confluent", entry, env: { LD_LIBRARY_PATH: libraryPath } };
  },
};
const contenders = new Map(
  (program.args.length > 0 ? program.args : Object.keys(kinds)).map((name) => [
    name,
    kinds[name]?.() ?? program.error(`there is no client "${name}"; see --help`),
  ]),
);
if (baseline !== undefined)
  contenders.set("baseline", { runtime: node, client: "pyralog", entry: baseline });

const server = await Server.start({ kafka: { "group.initial.rebalance.delay.ms": 0 } });
const client = new Client({ bootstrap: [server.address] });
const figures = new Map<string, number[]>();
try {
  for (let round = 0; round < rounds; round += 1) {
    for (const [name, { runtime, env = {}, ...rest }] of contenders) {
      const topic = `${name}-${round}`;
      await client.admin.createTopic({ name: topic, partitions: 6 });
      for (const mode of ["produce", "consume"]) {
        const options = JSON.stringify({ ...load, ...rest, mode, topic, address: server.address });
        const command = [runtime, join(import.meta.dir, "measure.mjs"), options];
        // The program ends with SIGKILL.
        const text = await output(command, { env, codes: [137], timeoutMs: 300_000 });
        const key = `${name} ${mode}`;
        console.error(`round ${round + 1}: ${key} ${text.trim()}`);
        figures.set(key, [...(figures.get(key) ?? []), Number.parseFloat(text)]);
      }
      await client.admin.deleteTopic(topic);
    }
  }
} finally {
  await client.close();
  await server.dispose();
}
for (const [key, all] of figures) {
  const runs = all.map((each) => each.toFixed(2)).join(", ");
  console.log(`${key.padEnd(22)}${median(all).toFixed(2).padStart(8)} µs per record (${runs})`);
}
