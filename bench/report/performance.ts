// Generates docs/performance.md and its chart.

import { cloudLimits } from "../../test/harness/disks/throttled_device.ts";
import { kafkaVersion } from "../../test/harness/tools/kafka_jars.ts";
import { httpConnections, recordsPerRequest } from "../cases/http.ts";
import { partitionCount } from "../cases/partitions.ts";
import { drawChart } from "./chart.ts";
import { format, table } from "./markdown.ts";
import { type Measurements, resultsPath } from "./results.ts";
import { type Row, rowOf } from "./rows.ts";

const throughputs = [
  ["1 MB batches, one node", "saturation/large-batches/1"],
  ["1 MB batches, three nodes", "saturation/large-batches/3"],
  ["16 KiB batches, three nodes", "saturation/16k-batches/3"],
  ["Single records, three nodes", "saturation/single-record/3"],
] as const;

const comparisons = [
  ["Steady load: CPU", "typical/1-group/1", "cores"],
  ["Steady load: p99", "typical/1-group/1", "end_to_end_p99_us"],
  ["Steady load, three nodes: CPU", "typical/1-group/3", "cores"],
  ["Steady load, lz4: CPU", "typical/lz4/1", "cores"],
  ["Steady load, transactions: CPU", "typical/transactions/1", "cores"],
  ["1 MB batches: records", "saturation/large-batches/1", "records_per_s"],
  ["1 MB batches, three nodes: records", "saturation/large-batches/3", "records_per_s"],
  ["16 KiB batches, three nodes: records", "saturation/16k-batches/3", "records_per_s"],
  ["Produce latency: p50", "latency/1", "p50_us"],
  ["Produce latency: p99", "latency/1", "p99_us"],
  ["Backlog: CPU", "consume/1", "cpu_s_per_gb"],
  ["Backlog, 50 ms away: rate", "distant/1", "mb_per_s"],
  ["Start to first acknowledgment", "startup/1", "startup_ms"],
  ["Memory when saturated", "saturation/large-batches/1", "rss_mb"],
] as const;

const volumeComparisons = [
  ["Crash: longest pause", "cold/crash/3", "pause_ms"],
  ["Rejoin after 30 s", "cold/rejoin/3", "in_sync_s"],
  ["Rebuild an empty disk", "cold/rebuild/3", "mb_per_s"],
  ["Replay one partition", "replay/8k-one/1", "mb_per_s"],
  ["Replay all partitions", "replay/8k-all/1", "mb_per_s"],
  ["Sustained writes", "sustained/1", "mb_per_s"],
] as const;

export function performanceChart(measured: Measurements): string {
  const panel = (title: string, figure: string) => ({
    title,
    rows: throughputs.map(([label, key]) => rowOf(measured, label, key, figure)),
  });
  const isCold = throughputs.some(([, key]) => measured.isCold(key, "kafka"));
  return drawChart(
    [panel("Records per second", "records_per_s"), panel("Server CPU", "cpu_s_per_gb")],
    `All nodes share one small machine.${isCold ? " In some rows, Kafka was still warming up." : ""}`,
  );
}

export function performancePage(measured: Measurements): string {
  const rowsOf = (list: readonly (readonly [label: string, key: string, figure: string])[]) =>
    list.map((each) => rowOf(measured, ...each));
  const [local, onVolumes] = [rowsOf(comparisons), rowsOf(volumeComparisons)];
  const rows = [...local, ...onVolumes];
  const tableOf = (list: readonly Row[]) =>
    table(
      ["", "Pyralog", "Kafka", "Ratio"],
      list.map(({ cells }) => cells),
    );
  const losses = rows.filter(({ isLoss }) => isLoss).length;
  const of = (key: string, figure: string, side?: string) =>
    format(measured.median(key, figure, side));
  const gap = (fault: string) =>
    `${of(`failover/${fault}-leader/3`, "gap_ms")} ms (${of(`failover/${fault}-controller/3`, "gap_ms")})`;
  const diskMs = (figure: string) => format(measured.median("latency/1", figure, "minimal") / 1000);
  return `# Performance

This page compares Pyralog ${measured.comparedVersions.join(" and ")} with Apache Kafka ${kafkaVersion}, both with default durability: Pyralog acknowledges after fsync, and Kafka does not. All nodes and clients share one small virtual machine, so the ratios say more than the rates. See also [capacity planning](capacity.md).

The ratio is Pyralog's figure divided by Kafka's. It is **bold** where Kafka wins: ${losses} of ${rows.length} rows. ≈ means that the two systems' rounds overlap. † marks a server that was still compiling code.

## On a local disk

One node, unless noted.

${tableOf(local)}

- **Steady load.** Java clients with default settings produce 10,000 records of 1 KB per second to 100 partitions, and one group consumes them. The p99 is end to end. Transactions commit every 100 ms.
- **Batches.** Four producers send prepared batches of 100-byte records at full speed, one per request.
- **Produce latency.** Single records arrive at 500 per second.
- **Backlog.** One consumer reads 200 MB of recent records from 50 partitions. A proxy adds the delay, and limits the rate.

## On throttled volumes

A local device models a cloud volume: it is limited to ${format(cloudLimits.iops)} IOPS and ${cloudLimits.bytesPerSecond / 2 ** 20} MiB/s, with added latency. Scrubbing is off, because the systems share it.

${tableOf(onVolumes)}

- **Crash, rejoin and rebuild.** Three nodes each hold 3 GB of uncached records in 1,000 partitions. Both clusters share the cores. Rejoin and rebuild ran once, under up to 10 MB/s of writes. The failed node is not the controller. Kafka's pause includes \`broker.session.timeout.ms\`, which you can lower from 9 s.
- **Replay and sustained writes.** One node stores 8 KB batches in 120 partitions. A replay starts uncached, after sorting. The write rate includes sorting and writeback, which we start every second for Kafka.

## Where Pyralog loses

- **A write waits for the disk.** Here, a minimal server that only writes, syncs and responds has a p50 of ${diskMs("p50_us")} ms and a p99 of ${diskMs("p99_us")} ms. A topic can [skip the fsync](concepts/durability.md).
- **Small batches are written twice.** [Sorting](concepts/storage.md#size-its-throughput) them for replays lowers the write rate that a volume sustains.
- **One thread handles a node's requests.** A Kafka broker uses all its cores, which this machine cannot show. A large machine needs [several Pyralog nodes](operations/machines.md), and one partition cannot exceed [one thread](capacity.md#the-data-thread-ceiling).
- **Reads are copied.** Kafka uses \`sendfile\` on plaintext connections, while Pyralog reads and verifies stored batches first.
- **The three-node rows favor Pyralog.** Three JVMs and their clients compete for this machine's cores. Kafka also handles one request per connection at a time, so a few producers with small requests are its worst case.

These results do not cover separate machines, TLS, compaction or tiered storage.

## Pyralog alone

- In an empty cluster, a failover takes ${gap("kill")} after a crash, ${gap("drop")} with dropped packets, and ${gap("freeze")} for a frozen process, which gets \`raft.pause_grace_ms\`. The figures in parentheses are for the controller. Except after a crash, connected clients also await their own timeout.
- Over ${httpConnections} HTTP connections, a node writes ${of("http/1", "single_writes_per_s")} small JSON records per second. With ${recordsPerRequest} per request, it writes ${of("http/1", "batched_writes_per_s")} and reads ${of("http/1", "reads_per_s")}.
- An idle node uses ${of("startup/1", "rss_mb")} MB. With ${format(partitionCount)} partitions and a 4 GiB limit, it uses ${of("partitions/1", "rss_mb")} MB and restarts after \`kill -9\` in ${of("partitions/1", "restart_ms")} ms.
- In a [test](getting_started/testing.md), a group consumes its first record ${of("test-start/1", "first_record_ms")} ms after \`start()\`.

## Method

${measured.source} [The results](../${resultsPath}) have every round.

The systems alternate, and figures are medians of at least three rounds unless noted. Producers use \`acks=all\`. Three nodes keep three replicas, with \`min.insync.replicas=2\`. Kafka runs in combined KRaft mode, with the JVM flags and 1 GB heap of its start script. CPU excludes JIT compilation and the kernel's writeback. The disk is virtual, and a benchmark cannot verify that it honors fsync.
`;
}
