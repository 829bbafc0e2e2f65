// Generates docs/capacity.md.

import { format, summarize, table } from "./markdown.ts";
import type { Measurements } from "./results.ts";
import { ceilingOf, costOf, large, loads, medium, shared, single } from "./targets.ts";

function ceilingTable(measured: Measurements): string {
  const shapes = [
    ["One record", single],
    ["16 KiB", medium],
    ["16 KiB, eight per request", shared],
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

function ioModeTable(measured: Measurements): string {
  const figures = [
    ...loads.map(([load, key]) => [`Records/s with ${load}`, key, "records_per_s"] as const),
    ["CPU seconds per GB written in 1 MB batches", large, "cpu_s_per_gb"],
    ["Median latency of a single write, in µs", "latency/3", "p50_us"],
    ["MB/s of a consumer that is 200 MB behind", "consume/1", "first_read_mb_per_s"],
    ["MB/s that a throttled volume sustains", "sustained/1", "mb_per_s"],
    ["Seconds per GB that sorting takes on that volume later", "sustained/1", "later_s_per_gb"],
  ] as const;
  return table(
    ["", "Default", "`direct`"],
    figures.map(([name, key, figure]) => [
      name,
      ...["pyralog", "direct"].map((side) => summarize(measured.samples(key, figure, side))),
    ]),
  );
}

function example(measured: Measurements): string {
  const cost = costOf(measured, medium) + costOf(measured, "consume/1");
  const ceiling = Number(ceilingOf(cost).toPrecision(2));
  const nodes = Math.max(3, Math.ceil(2e6 / (ceiling / 2)) + 1);
  return `For example, take 2,000,000 records/s of 100 B in 16 KiB batches, with one consumer group. That group's reads lower the ceiling to ${format(ceiling)} records/s per node, so plan for ${format(ceiling / 2)}. With the spare, that is ${nodes} nodes.`;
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

The loads use \`acks=all\`, fsync, and uncompressed batches without idempotence or TLS. The [method](performance.md#method) names the machine and commits.

These are the rates of warm nodes. A node compiles its code while it runs, so it is slower for the first several million records after a start. With one 16 KiB batch per request, three new nodes took ${format(measured.median("first-load/3", "records_per_s"))} records/s. Leave room for that during a rolling restart.

## Buffered or direct I/O

A write through the page cache of the operating system costs a copy of every byte, but lets later readers find the records in memory. Direct I/O saves that copy, and leaves the records in memory only while they are in the [staging ring](operations/memory.md). By default, a node uses direct I/O while it writes batches of 64 KiB or more at over 140 MB/s, and no consumer is behind that ring. The first consumer that falls behind during such a load reads from the disk, and the node then uses the page cache again. \`pyralog_direct_written_bytes_total\` counts the direct writes.

\`storage.io\` can fix the mode. All modes give the same durability and write the same files, so you can change the setting at any restart.

${ioModeTable(measured)}

The last two rows are for one node, and the others for three.

**Choose \`direct\`** if small batches use most of the nodes' CPU, the disks are fast and local, and consumers keep up with the producers. [Sorting](concepts/storage.md#size-its-throughput) then reads from the disk, and every write waits for the disk, even without fsync.

**Choose \`buffered\`** if the load comes close to the bandwidth of the volume, so that a consumer could not catch up from the disk.

Direct I/O needs Linux. The default uses it only on ext4 and XFS. With \`direct\`, a node on a file system without support does not start, and says why.

## Check your own cluster

\`pyralog bench\` writes to a temporary topic, and prints the rate and the latency from send to acknowledgment. Run it without \`--rate\` to measure throughput, and with a limit such as \`--rate 1000\` to measure latency.

One such process is limited to about one core. To load a cluster, run several with the same topic and start time, on machines with synchronized clocks. This example runs two on one machine:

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

## Large clusters

A node's work per record hardly depends on the size of its cluster. In the simulator, which runs the production code, the busiest of 50 nodes does at most 10% more work per record than the busiest of 10, if load and partitions grow with the cluster. We have not run more than ten real nodes.

Two costs do grow. Every node keeps the metadata of every partition in [memory](operations/memory.md#what-fits), and the controller sends each change of that metadata to every node. The [scaling test](../test/sim/scaling/README.md) has the counts and their method, and lists the smaller costs. The benchmarks also check Pyralog's [design targets](../bench/targets.md).
`;
}
