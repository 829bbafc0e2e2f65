// Generates docs/capacity.md.

import { diskBytesPerSecond } from "../cases/coordinator.ts";
import { batchesPerNodeSecond } from "../cases/same_load.ts";
import { recordBytes } from "../cases/saturation.ts";
import { format, table } from "./markdown.ts";
import type { Measurements } from "./results.ts";

/** Scaling counts as linear if a record costs ten nodes at most this many times what it costs three. */
const linearCostMax = 1.25;
const [large, medium, single] = [
  "saturation/large-batches/3",
  "saturation/16k-batches/3",
  "saturation/single-record/3",
] as const;

/** The data threads' CPU seconds per GB of values, on all nodes together. */
const costOf = (measured: Measurements, key: string) =>
  measured.median(key, "data_threads_s_per_gb");

/** The records per second that fill one core. */
const ceilingOf = (secondsPerGb: number) => 1e9 / secondsPerGb / recordBytes;

function ceilingTable(measured: Measurements): string {
  const shapes = [
    ["One record", single],
    ["16 KiB", medium],
    ["1 MB", large],
  ] as const;
  return table(
    ["Batch", "Records/s", "MB/s", "Cores in use"],
    shapes.map(([name, key]) => {
      const cost = costOf(measured, key);
      const values = [ceilingOf(cost), 1000 / cost, measured.median(key, "cpu_s_per_gb") / cost];
      return [name, ...values.map((value) => format(value, 2))];
    }),
  );
}

function example(measured: Measurements): string {
  const cost = costOf(measured, medium) + costOf(measured, "consume/1");
  const ceiling = Number(ceilingOf(cost).toPrecision(2));
  const nodes = Math.max(3, Math.ceil(2e6 / (ceiling / 2)) + 1);
  return `For example, take 2,000,000 records/s of 100 B in 16 KiB batches, with one consumer group. The ceiling is ${format(ceiling)} records/s per node, so plan for ${format(ceiling / 2)}. With the spare, that is ${nodes} nodes.`;
}

function verdict(isMet: boolean, basis: "measured" | "modeled"): string {
  return `**${isMet ? basis : "missed"}**`;
}

function targetTable(measured: Measurements): string {
  const rate = (key: string, side?: string) => measured.median(key, "records_per_s", side);
  const [tenMedium, tenLarge] = ["scale/coordinator-16k/10", "scale/coordinator-large/10"];
  const tenNodes = (key: string) => 10 * ceilingOf(costOf(measured, key));
  const sameLoad = (size: string) => measured.median("same-load/10", `${size}_s_per_gb`);
  const growth = sameLoad("ten") / sameLoad("three");
  const saturatedGrowth = costOf(measured, "scale/16k-batches/10") / costOf(measured, medium);
  const p99Ms = (nodes: number) => measured.median(`latency/${nodes}`, "p99_us") / 1000;
  const overEtcd = (key: string) => rate(key) / rate("etcd/3", "etcd");
  const dedicated = (figure: string) => measured.median("coordinator/9", figure);
  const led = dedicated("coordinator") / dedicated("per_partition");
  const ledAtCeiling = led / dedicated("coordinator_cores");
  return table(
    ["Target", "Status", "Evidence"],
    [
      [
        "1 million writes/s on 3 nodes",
        verdict(rate(large) >= 1e6, "measured"),
        `${format(rate(large))} records/s of 100 B in 1 MB batches, which decide the status, and ${format(rate(medium))} in 16 KiB batches, with fsync.`,
      ],
      [
        "5 million writes/s on 10 coordinator-only nodes",
        verdict(tenNodes(tenMedium) >= 5e6, "modeled"),
        `Ten nodes on this machine took ${format(rate(tenMedium))} records/s in 16 KiB batches, which decide the status, and ${format(rate(tenLarge))} in 1 MB batches. At the same cost per record, a core for each data thread would allow ${format(tenNodes(tenMedium))} and ${format(tenNodes(tenLarge))}, without headroom or consumers.`,
      ],
      [
        "Linear scaling to 50 nodes",
        verdict(Math.max(growth, saturatedGrowth) <= linearCostMax, "modeled"),
        `Side by side, at a light load of ${batchesPerNodeSecond} batches of 16 KiB per second and node, a record cost the data threads of ten nodes ${format(growth)} times what it cost those of three; we accept ${linearCostMax}. ${measured.isCold("same-load/10", "pyralog") ? "Both had the same warm-up, but were still compiling code. " : ""}When each cluster saturated this machine, which gives ten nodes less load each, the ratio was ${format(saturatedGrowth)}. The worse ratio decides the status. A busy node with more peers [combines fewer messages](scaling.md#what-still-grows). Larger clusters are [only simulated](scaling.md).`,
      ],
      [
        "p99 latency under 1 ms",
        verdict(Math.max(p99Ms(1), p99Ms(3)) < 1, "measured"),
        `${format(p99Ms(1))} ms on one node and ${format(p99Ms(3))} ms on three. A minimal server that only writes and syncs took ${format(measured.median("latency/1", "p99_us", "minimal") / 1000)} ms.`,
      ],
      [
        "100 times the throughput of consensus per record",
        verdict(overEtcd(large) >= 100, "measured"),
        `${format(overEtcd(large))} times the rate of etcd on three nodes with 1 MB batches, and ${format(overEtcd(single), 2)} times with one record per request.`,
      ],
      [
        "20 to 50 times the partitions on a dedicated coordinator, if disks are the limit",
        verdict(ledAtCeiling >= 20, "modeled"),
        `With ${dedicated("storage_nodes")} storage nodes whose disks write ${diskBytesPerSecond / 1e6} MB/s, [a coordinator](concepts/copyset_strategies.md#dedicate-nodes-to-leading) led ${format(led, 2)} times the partitions of a default node. With more storage nodes, its data thread would allow ${format(ledAtCeiling, 2)} times. That falls below 20 with disks faster than ${format(((ledAtCeiling / 20) * diskBytesPerSecond) / 1e6, 2)} MB/s.`,
      ],
    ],
  );
}

export function capacityPage(measured: Measurements): string {
  return `# Capacity planning

This page estimates how many nodes a workload needs, from the CPU time of nodes that shared one small machine. Pyralog has not been benchmarked on separate machines, so [check your own cluster](#check-your-own-cluster).

## Size a cluster

1. Find your batch size in the [ceiling table](#the-data-thread-ceiling). The Java producer reports it as \`batch-size-avg\`.
2. Divide your peak rate by half of that ceiling. The other half is headroom for bursts, repair and the error of the estimate.
3. Add one node, so that the cluster can lose one. Use at least three.
4. Check the disk and the network. With three replicas, a node that leads 100 MB/s writes and receives 300 MB/s. It sends 200 MB/s, plus 100 MB/s for each consumer group. In coordinator-only mode it sends and receives another 100 MB/s. Sorting [doubles the writes](concepts/storage.md#size-its-throughput) of small batches and may read them back, so provide 900 MB/s and at least 3,600 IOPS.

${example(measured)}

## The data thread ceiling

One thread per node handles all client requests and replication. When it uses a whole core, the node is at its limit, however many cores the machine has. Prefer fast cores, and run [several nodes](operations/machines.md) on a large machine.

The table shows the rate of 100-byte records that **each node** can lead while it also stores its share of three replicas. It is extrapolated from the CPU time per record of three saturated nodes, none of which had a whole core. "Cores in use" is the whole process at that rate.

${ceilingTable(measured)}

Each consumer of a backlog adds ${format(costOf(measured, "consume/1") * 100, 2)} ms of the data thread per 100 MB. Consumers at the tail cost more, because their fetches are small. A node at a light load also spends more CPU per batch, because fewer batches share each wakeup and fsync: under the [steady load](performance.md) of 10 MB/s, three nodes together used ${format(measured.median("typical/1-group/3", "cores"), 2)} cores.

The loads use \`acks=all\`, fsync, and uncompressed batches without idempotence or TLS. ${measured.source}

## Check your own cluster

One \`pyralog bench\` process is limited to about one core. To load a cluster, run several with the same topic and start time, on machines with synchronized clocks. This example runs two on one machine:

<!-- setup: start_node -->
\`\`\`sh
pyralog topic create load --partitions 30
start=$(date -u -d '+3 seconds' +%FT%TZ)
pyralog bench load --start-at "$start" --rate 5000 -d 2s -o json > a.json &
first=$!
pyralog bench load --start-at "$start" --rate 5000 -d 2s -o json > b.json
wait $first
pyralog bench --merge a.json b.json
pyralog topic delete load --yes
\`\`\`

On a real cluster, run for a minute or more, pass \`-b\` or \`--profile\` with the usual TLS and SASL options, and copy the files to one machine to merge them.

- The merged rate counts all records from the first start to the last acknowledgment. The command warns if the runs overlap for less than 90% of that time.
- Percentiles come from the sum of the runs' histograms. The \`histogram\` field is a compressed HdrHistogram of microseconds.
- With \`--rate\`, latency counts from the time that a record was due, so it includes the wait during a stall.

Meanwhile, watch \`rate(pyralog_thread_cpu_seconds_total{thread="pyralog"}[1m])\` on each Linux node. This is the data thread, which has the name of the executable. At 1, the node has reached its ceiling.

## Design targets

A target is **measured** if real processes reached it, **modeled** if only an extrapolation supports it, and **missed** otherwise. The machine's speed varies by almost a factor of two, which affects the ratios that were not measured side by side.

${targetTable(measured)}
`;
}
