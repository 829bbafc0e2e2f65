// Generates docs/capacity.md.

import { format } from "./markdown.ts";
import type { Measurements } from "./results.ts";
import { ceilingOf, costOf, medium } from "./targets.ts";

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

1. Find your batch size in the [ceiling table](performance.md#the-ceiling-of-one-node). The Java producer reports it as \`batch-size-avg\`.
2. Divide your peak rate by half of that ceiling. The other half is headroom for bursts, repair and the error of the estimate.
3. Add one node, so that the cluster can lose one. Use at least three.
4. Check the disk and the network. With three replicas, a node that leads 100 MB/s writes and receives 300 MB/s. It sends 200 MB/s, plus 100 MB/s for each consumer group. In coordinator-only mode it sends and receives another 100 MB/s. Sorting [doubles the writes](concepts/storage.md#size-its-throughput) of small batches and may read them back, so provide 900 MB/s and at least 3,600 IOPS.

${example(measured)}

## The data thread ceiling

One thread per node handles all client requests and replication. When it uses a whole core, the node is at its limit, however many cores the machine has. Prefer fast cores, and run [several nodes](operations/machines.md) on a large machine.

The [ceiling table](performance.md#the-ceiling-of-one-node) has the rate that each node can lead, for four sizes of batches, and the cost of a consumer that reads a backlog. Your nodes can fall short of that table for these reasons:

- **Consumers at the tail cost more,** because their fetches are small.
- **A node at a light load spends more CPU per batch,** because fewer batches share each wakeup and fsync. The table is extrapolated from saturated nodes, so it does not predict the CPU use of a [steady load](performance.md#on-a-local-disk).
- **A node compiles its code while it runs,** so it is slower for the first several million records after a start. Leave room for that during a rolling restart.

## Buffered or direct I/O

A write through the page cache of the operating system costs a copy of every byte, but lets later readers find the records in memory. Direct I/O saves that copy, and leaves the records in memory only while they are in the [staging ring](operations/memory.md). By default, a node uses direct I/O while it writes batches of 64 KiB or more at over 140 MB/s, and no consumer is behind that ring. The first consumer that falls behind during such a load reads from the disk, and the node then uses the page cache again. \`pyralog_direct_written_bytes_total\` counts the direct writes.

\`storage.io\` can fix the mode. All modes give the same durability and write the same files, so you can change the setting at any restart. The benchmarks [compare direct I/O with the default](performance.md#direct-io).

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
