// The process of `bun run bench network` that runs in a network namespace. Its argument is the options
// as JSON, and it prints one result per line. Each system has its own three hosts.

import { elementAt } from "../../src/base/arrays.ts";
import { EmulatedNetwork, enterNamespace } from "../../test/harness/network/emulated_links.ts";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures } from "../harness/rounds.ts";
import { startSystem } from "../systems/systems.ts";
import { measureDistance, measureRepair } from "./replication.ts";
import type { Site } from "./site.ts";
import { measureWorkers } from "./worker.ts";
import { distances, repairs } from "./workloads.ts";

await enterNamespace();
exitOnSignals();
const options: Options = JSON.parse(elementAt(process.argv, 2));
const hasDistance = options.workloads.some((workload) => workload in distances);
const names = ["pyralog" as const, ...options.systems].filter(
  (name) => name !== "kafka" || hasDistance,
);
const network = await EmulatedNetwork.create(options.nodes * names.length);
const sites: Site[] = [];

async function run(
  workload: string,
  measure: (site: Site, name: string) => Promise<Figures>,
): Promise<void> {
  if (!options.workloads.includes(workload)) return;
  const sides = sites
    .filter(({ name }) => name !== "kafka" || workload in distances)
    .map((site) => ({
      name: site.name,
      measure: (round: number) => measure(site, `${workload}-${round}`),
    }));
  await compare(sides, options, workload);
}

try {
  for (const [index, name] of names.entries()) {
    console.error(`starting ${name} ...`);
    const hosts = network.hosts.slice(index * options.nodes, (index + 1) * options.nodes);
    sites.push({ name, network, hosts, system: await startSystem(name, { ...options, hosts }) });
  }
  for (const [workload, repair] of Object.entries(repairs))
    await run(workload, (site, name) => measureRepair(site, name, repair));
  await run("worker", measureWorkers);
  for (const [workload, roundTripMs] of Object.entries(distances))
    await run(workload, (site, name) => measureDistance(site, name, roundTripMs));
} catch (error) {
  for (const { name, system } of sites)
    console.error(`log of ${name}:\n${system.log().slice(-3000)}`);
  console.error(error);
  process.exitCode = 1;
}
await Promise.all(sites.map(({ system }) => system.stop()));
process.exit();
