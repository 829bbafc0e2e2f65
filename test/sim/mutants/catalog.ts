// All planted bugs, each with its simulator and the seed that last found it.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { SimulatorName } from "../simulators.ts";
import { clusterBugs } from "./cluster.ts";
import { compactionBugs } from "./compaction.ts";
import { conditionalWriteBugs } from "./conditional_writes.ts";
import { keyReadBugs } from "./key_reads.ts";
import { consumerGroupBugs } from "./consumer_groups.ts";
import { erasureBugs } from "./erasure.ts";
import { leaseBugs } from "./leases.ts";
import { linkBugs } from "./links.ts";
import { portionBugs } from "./leaving.ts";
import { mirrorBugs } from "./mirror.ts";
import { operationsBugs } from "./operations.ts";
import { outageBugs } from "./outages.ts";
import type { PlantedBug } from "./plant.ts";
import { poolBugs } from "./pools.ts";
import { producerBugs } from "./producers.ts";
import { raftBugs } from "./raft.ts";
import { replicationBugs } from "./replication.ts";
import { retentionBugs } from "./retention.ts";
import { saturationBugs } from "./saturation.ts";
import recordedSeeds from "./seeds.json" with { type: "json" };
import { jobBugs } from "./jobs.ts";
import { jobOrderBugs } from "./job_order.ts";
import { shareBugs } from "./share.ts";
import { stripingBugs } from "./striping.ts";
import { transactionBugs } from "./transactions.ts";
import { remoteStorageBugs } from "./remote_storage.ts";
import { diskMistakeBugs } from "./disk_mistakes.ts";
import { delayBugs } from "./delays.ts";

export interface CatalogEntry extends PlantedBug {
  readonly simulator: SimulatorName;
  /** Tried first. If a code change has altered its schedule, seeds 1 to `seedsMax` follow. */
  readonly seed: number;
  readonly seedsMax: number;
}

const seeds: Readonly<Record<string, number>> = recordedSeeds;

function entries(
  simulator: SimulatorName,
  seedsMax: number,
  bugs: readonly PlantedBug[],
): CatalogEntry[] {
  // With full pools and portions, a change to a limit does not alter the schedule of a recorded seed.
  const defaults =
    simulator === "cluster" ? { pools: "full", portions: "full", topology: "none" } : {};
  return bugs.map((bug) => ({
    ...bug,
    overrides: { ...defaults, ...bug.overrides },
    simulator,
    seedsMax,
    seed: seeds[bug.name] ?? 1,
  }));
}

export const plantedBugs: readonly CatalogEntry[] = [
  ...entries("cluster", 1000, clusterBugs),
  ...entries("cluster", 1000, compactionBugs),
  ...entries("cluster", 1000, conditionalWriteBugs),
  ...entries("cluster", 1000, keyReadBugs),
  ...entries("cluster", 1000, consumerGroupBugs),
  ...entries("cluster", 1000, leaseBugs),
  ...entries("cluster", 1000, delayBugs),
  ...entries("cluster", 1000, transactionBugs),
  ...entries("cluster", 1000, remoteStorageBugs),
  ...entries("cluster", 1000, mirrorBugs),
  ...entries("cluster", 1000, shareBugs),
  ...entries("cluster", 1000, jobBugs),
  ...entries("cluster", 1000, operationsBugs),
  ...entries("cluster", 1000, outageBugs),
  ...entries("cluster", 1000, stripingBugs),
  ...entries("cluster", 1000, retentionBugs),
  ...entries("cluster", 1000, producerBugs),
  ...entries("cluster", 1000, poolBugs),
  ...entries("cluster", 1000, portionBugs),
  ...entries("cluster", 1000, diskMistakeBugs),
  ...entries("saturation", 5, saturationBugs),
  ...entries("links", 10, linkBugs),
  ...entries("erasure", 200, erasureBugs),
  ...entries("job-ids", 500, jobOrderBugs),
  ...entries("raft", 10_000, raftBugs),
  ...entries("replication", 10_000, replicationBugs),
];

export function bugNamed(name: string | undefined): CatalogEntry {
  const bug = plantedBugs.find((each) => each.name === name);
  if (bug === undefined) throw new Error(`no planted bug "${name}" in test/sim/mutants`);
  return bug;
}

export function recordSeed(name: string, seed: number): void {
  const path = join(import.meta.dir, "seeds.json");
  // Another process may be recording other bugs.
  const updated = { ...JSON.parse(readFileSync(path, "utf8")), [name]: seed };
  const names = plantedBugs.map((bug) => bug.name).sort();
  writeFileSync(path, `${JSON.stringify(updated, names, 2)}\n`);
}
