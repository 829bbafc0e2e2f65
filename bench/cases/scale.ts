// Measures total CPU per produced GB as the cluster grows. Ideally it stays constant. Throughput
// means little here, because all nodes share the same cores.
//
// Every cluster has the same partition count, because more partitions would shrink the batches.
// Each cluster runs the load once beforehand to warm up the JIT.

import { tmpdir } from "node:os";
import { FreshClusters } from "../harness/fresh_clusters.ts";
import { produceInParallel } from "../load/rdkafka.ts";
import type { Options } from "../harness/options.ts";
import { type ClusterSize, clusterSizes, startSystem } from "../systems/systems.ts";
import { publish } from "../report/report.ts";
import { runRounds, type Side } from "../harness/rounds.ts";
import { replaceTopic } from "../harness/servers.ts";
import { shapeFields, shapeOf } from "../harness/workloads.ts";
import { loadOf } from "./produce.ts";

const topic = "scale";
/** Divides evenly among 3, 5 and 10 nodes. */
const partitions = 30;
/** Lets a new cluster stabilize. */
const pauseMs = 2_000;

export async function benchScale(options: Options, command: string): Promise<void> {
  const { subject, durability, settings, replicationFactor } = options;
  const shape = shapeOf(options);
  const clusters = new FreshClusters();
  const loadAt = (address: string) => ({ ...loadOf(shape, true), address, topic });
  const side = (name: ClusterSize): Side => {
    const nodes = clusterSizes[name];
    return clusters.side({
      name,
      fillsBytes: shape.count * shape.sizeBytes * replicationFactor,
      start: () => startSystem(subject, { durability, settings, nodes, replicationFactor }),
      async setUp(system) {
        await replaceTopic(system, topic, partitions, undefined);
        await produceInParallel(loadAt(system.address), shape.producers);
        await Bun.sleep(pauseMs);
      },
      async measure({ address, members }) {
        const before = members.map((member) => member.cpuSeconds());
        const load = loadAt(address);
        const { bytes, records, seconds } = await produceInParallel(load, shape.producers);
        const each = members.map((member, index) => member.cpuSeconds() - (before[index] ?? 0));
        const total = each.reduce((sum, one) => sum + one, 0);
        return {
          cpu_s_per_gb: total / (bytes / 1e9),
          busiest: Math.max(...each) / (total / each.length),
          records_per_s: records / seconds,
        };
      },
    });
  };
  const names: readonly ClusterSize[] = ["three", "five", "ten"];
  const runs = await runRounds(names.map(side), options);
  publish({
    options,
    folder: tmpdir(),
    shape: { ...shapeFields(shape, { ...options, idempotent: true }), partitions },
    ours: clusters.report("three", runs),
    others: [clusters.report("five", runs), clusters.report("ten", runs)],
    compared: { cpu_s_per_gb: "cost" },
    command,
  });
}
