// Generates docs/performance.md and its chart.

import { kafkaVersion } from "../../test/harness/tools/kafka_jars.ts";
import { partitionCount } from "../cases/partitions.ts";
import { drawChart } from "./chart.ts";
import { format, table } from "./markdown.ts";
import { type Measurements, resultsPath } from "./results.ts";
import { rowOf } from "./rows.ts";

const throughputs = [
  ["1 MB batches, one node", "saturation/large-batches/1"],
  ["1 MB batches, three nodes", "saturation/large-batches/3"],
  ["16 KiB batches, three nodes", "saturation/16k-batches/3"],
  ["Single records, three nodes", "saturation/single-record/3"],
] as const;

const comparisons = [
  ["Steady load, one node: CPU", "typical/1-group/1", "cores"],
  ["Steady load, one node: p99", "typical/1-group/1", "end_to_end_p99_us"],
  ["Steady load, three nodes: CPU", "typical/1-group/3", "cores"],
  ["Steady load, three nodes: p99", "typical/1-group/3", "end_to_end_p99_us"],
  ...throughputs.map(([label, key]) => [`${label}: records`, key, "records_per_s"] as const),
  ["Produce latency, one node: p50", "latency/1", "p50_us"],
  ["Produce latency, one node: p99", "latency/1", "p99_us"],
  ["Produce latency, three nodes: p99", "latency/3", "p99_us"],
  ["Backlog: CPU", "consume/1", "cpu_s_per_gb"],
  ["Backlog, 50 ms away: rate", "distant/1", "mb_per_s"],
  ["Leader crash: pause", "failover/kill-leader/3", "gap_ms"],
  ["Start to first acknowledgment", "startup/1", "startup_ms"],
  ["Memory, one saturated node", "saturation/large-batches/1", "rss_mb"],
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
  const rows = comparisons.map(([label, key, figure]) => rowOf(measured, label, key, figure));
  const losses = rows.filter(({ isLoss }) => isLoss).length;
  const of = (key: string, figure: string, side?: string) =>
    format(measured.median(key, figure, side));
  const gap = (workload: string) => of(`failover/${workload}/3`, "gap_ms");
  const diskMs = (figure: string) => format(measured.median("latency/1", figure, "minimal") / 1000);
  return `# Performance

This page compares Pyralog with Apache Kafka ${kafkaVersion}, both with default durability: Pyralog acknowledges after fsync, and Kafka does not. All nodes and clients share one small virtual machine, so the ratios say more than the rates. To size a cluster, see [capacity planning](capacity.md).

## Results

The ratio is Pyralog's figure divided by Kafka's. It is **bold** where Kafka wins, which is in ${losses} of ${rows.length} rows. ≈ means that the two systems' rounds overlap. † marks a server that was still compiling code, and would do better after a longer warm-up.

${table(
  ["", "Pyralog", "Kafka", "Ratio"],
  rows.map(({ cells }) => cells),
)}

- **Steady load.** Java clients with default settings produce 10,000 records of 1 KB per second to 100 partitions, and one group consumes them. The p99 is end to end.
- **Batches and single records.** Four producers send prepared batches of 100-byte records as fast as possible, one batch per request, to 100 partitions (12 for 1 MB).
- **Produce latency.** Single records arrive at 500 per second on one node, and 250 on three.
- **Backlog.** One consumer with the Java client's fetch sizes reads 200 MB of recent records from 50 partitions on one node. A proxy adds the delay, and limits the rate.
- **Leader crash.** The longest gap between acknowledgments that librdkafka sees after \`kill -9\`. Kafka's is mostly \`broker.session.timeout.ms\`, which you can lower from 9 s.

## Where Pyralog loses

- **A write waits for the disk.** Here, a minimal server that only writes, syncs and responds has a p50 of ${diskMs("p50_us")} ms and a p99 of ${diskMs("p99_us")} ms. Slower disks raise Pyralog's latency, but not Kafka's. A topic can [skip the fsync](concepts/durability.md).
- **One thread handles a node's requests.** A Kafka broker uses all its cores, which this machine cannot show. A large machine needs [several Pyralog nodes](operations/machines.md), and one partition cannot exceed [one thread](capacity.md#the-data-thread-ceiling).
- **Reads are copied.** Kafka uses \`sendfile\` on plaintext connections, while Pyralog reads and verifies stored batches first.
- **The three-node rows favor Pyralog.** Three JVMs and their clients compete for this machine's cores, which raises Kafka's latency and lowers its rates. Kafka also handles one request per connection at a time, so a few producers that do not batch are its worst case.

These results do not cover separate machines, reads that miss the page cache, TLS, compression, transactions, compaction or tiered storage.

## Pyralog alone

- If the crashed leader is also the controller, writes pause for ${gap("kill-controller")} ms.
- If a leader freezes, another node accepts writes after ${gap("freeze-leader")} ms, or ${gap("freeze-controller")} ms if it was also the controller. A connected client also waits for its own timeout.
- An idle node uses ${of("startup/1", "rss_mb")} MB. With ${format(partitionCount)} partitions, it uses ${of("partitions/1", "rss_mb")} MB and restarts after \`kill -9\` in ${of("partitions/1", "restart_ms")} ms.
- In a [test](getting_started/testing.md), a group consumes its first record ${of("test-start/1", "first_record_ms")} ms after \`start()\`.

## Method

${measured.source} [The results](../${resultsPath}) have every round.

The systems alternate, and figures are medians of at least three rounds. Producers use \`acks=all\`. Three nodes keep three replicas, with \`min.insync.replicas=2\`. Kafka runs in combined KRaft mode, with the JVM flags and 1 GB heap of its start script. CPU excludes JIT compilation and the kernel's writeback. The disk is virtual, and a benchmark cannot verify that it honors fsync.
`;
}
