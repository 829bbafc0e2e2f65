// Generates docs/performance.md and its chart. The last section of that page is written by hand.

import { cloudLimits } from "../../test/harness/disks/throttled_device.ts";
import { kafkaVersion } from "../../test/harness/tools/kafka_jars.ts";
import { partitionCount } from "../cases/partitions.ts";
import { singleWriteWorkloads } from "../cases/saturation.ts";
import { connectionCount, loads } from "../http/loads.ts";
import { drawChart } from "./chart.ts";
import { format, rangeOf, summarize, table } from "./markdown.ts";
import { networkSection } from "./network.ts";
import { type Measurements, resultsPath } from "./results.ts";
import { labelOf, type Row, rowOf } from "./rows.ts";
import { sizingSections } from "./sizing.ts";

const throughputs = [
  ["1 MB batches, one node", "saturation/large-batches/1"],
  ["1 MB batches, three nodes", "saturation/large-batches/3"],
  ["16 KiB batches, three nodes", "saturation/16k-batches/3"],
  ["Single records, three nodes", "saturation/single-record/3"],
] as const;

const comparisons = [
  ["Steady load: CPU", "typical/1-group/1", "cores"],
  ["Steady load: p50", "typical/1-group/1", "end_to_end_p50_us"],
  ["Steady load: p99", "typical/1-group/1", "end_to_end_p99_us"],
  ["Steady load, three nodes: CPU", "typical/1-group/3", "cores"],
  ["Steady load, three nodes: p50", "typical/1-group/3", "end_to_end_p50_us"],
  ["Steady load, lz4: CPU", "typical/lz4/1", "cores"],
  ["Steady load, transactions: CPU", "typical/transactions/1", "cores"],
  ["Steady load, transactions: p50", "typical/transactions/1", "end_to_end_p50_us"],
  ["1 MB batches: records", "saturation/large-batches/1", "records_per_s"],
  ["1 MB batches, three nodes: records", "saturation/large-batches/3", "records_per_s"],
  ["16 KiB batches, three nodes: records", "saturation/16k-batches/3", "records_per_s"],
  ["16 KiB batches with TLS, three nodes: records", "tls/16k-batches/3", "records_per_s"],
  [
    "Eight 16 KiB batches per request, three nodes: records",
    "saturation/16k-shared/3",
    "records_per_s",
  ],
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
  ["Replay all partitions right after those writes", "sustained/1", "replay_mb_per_s"],
] as const;

const syncedComparisons = [
  ["Produce latency: p50", "same-durability/latency/1", "p50_us"],
  ["Produce latency: p99", "same-durability/latency/1", "p99_us"],
  ["1 MB batches: records", "same-durability/large-batches/1", "records_per_s"],
] as const;

const otherLogs = { etcd: "etcd", nats: "NATS", "nats-fsync": "NATS with fsync" } as const;

function tableOf(rows: readonly Row[]): string {
  return table(
    ["", "Pyralog", "Kafka", "Ratio"],
    rows.map(({ cells, ours, theirs }) =>
      cells.map((cell, i) => cell + (i === 1 || i === 2 ? rangeOf(i === 1 ? ours : theirs) : "")),
    ),
  );
}

/** Leaves out Pyralog's own figures, which the first table has from other runs. */
function sameDurability(measured: Measurements): string {
  const rows = syncedComparisons.map(([label, key, figure]) => {
    const { cells, theirs } = rowOf(measured, label, key, figure, "kafka-fsync");
    const [name = "", , kafka = "", ratio = ""] = cells;
    return [name, kafka + rangeOf(theirs), ratio];
  });
  return `## With the same durability

With \`flush.messages=1\`, Kafka also syncs every batch before it acknowledges it. These rows repeat two workloads on one node, with that setting. The machine's speed varies between runs, so each ratio compares Kafka with the Pyralog node of the same run, and not with the first table.

${table(["", "Kafka with fsync", "Ratio"], rows)}

`;
}

function singleWrites(measured: Measurements): string {
  const rows = Object.entries(singleWriteWorkloads).map(([workload, { partitions, inFlight }]) => {
    const key = `single-writes/${workload}/3`;
    const others = Object.keys(otherLogs).map((side) => {
      const { cells, theirs } = rowOf(measured, "", key, "records_per_s", side);
      return `${summarize(theirs)}, ratio ${cells.at(-1)}`;
    });
    const ours = summarize(measured.samples(key, "records_per_s"));
    return [labelOf(measured, format(partitions), key), format(inFlight ?? 0), ours, ...others];
  });
  return `## Beside etcd and NATS

This table shows the records per second of three nodes with three replicas, when each request has one record of 100 bytes. Every system gets the same number of requests in flight. NATS JetStream has one stream for each partition, and etcd has one log in every row. Pyralog and etcd sync each write. NATS does so only with \`sync_interval: always\`, which is not its default. A ratio is Pyralog's rate divided by the other system's, and is **bold** where that system wins.

${table(["Partitions", "In flight", "Pyralog", ...Object.values(otherLogs)], rows)}

`;
}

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

/** The end of the published page, whose figures are measured by other commands than `bench release`. */
function handWrittenPart(published: string): string {
  const heading = "## Queues, delays, keys and live pages\n";
  const start = published.indexOf(heading);
  if (start === -1) throw new Error(`docs/performance.md has no heading "${heading.trim()}"`);
  return published.slice(start);
}

export function performancePage(measured: Measurements, published: string): string {
  const rowsOf = (list: readonly (readonly [label: string, key: string, figure: string])[]) =>
    list.map((each) => rowOf(measured, ...each));
  const local = rowsOf(comparisons);
  const onVolumes = rowsOf(volumeComparisons);
  const sortingSeconds = measured.median("sustained/1", "later_s_per_gb");
  const rows = [...local, ...onVolumes];
  const losses = rows.filter(({ isLoss }) => isLoss).length;
  const of = (key: string, figure: string, side?: string) =>
    format(measured.median(key, figure, side));
  const faults = [
    ["The process crashes", "kill"],
    ["The network drops the node's packets", "drop"],
    ["The process is frozen", "freeze"],
  ] as const;
  const failovers = table(
    ["Fault", "Pause", "Pause if the node was also the controller"],
    faults.map(([name, fault]) => [
      name,
      ...["leader", "controller"].map((role) => {
        const key = `failover/${fault}-${role}/3`;
        return labelOf(measured, summarize(measured.samples(key, "gap_ms"), " ms"), key);
      }),
    ]),
  );
  const httpRow = (label: string, key: string, hasFloor = false) => {
    const cpu = (side?: string) =>
      summarize(measured.samples(key, "cpu_us_per_record", side), " µs");
    return [
      labelOf(measured, label, key),
      summarize(measured.samples(key, "records_per_s")),
      cpu(),
      hasFloor ? cpu("floor") : "",
    ];
  };
  const httpLoads = table(
    ["Load", "Records per second", "CPU per record", "CPU of a server that stores nothing"],
    [
      ...Object.entries(loads)
        .filter(([name]) => measured.has(`http/${name}/1`))
        .map(([name, { label, hasFloor }]) => httpRow(label, `http/${name}/1`, hasFloor)),
      httpRow("Write 100, three nodes", "http/write-100/3"),
      httpRow("Write 1,000, three nodes", "http/write-1000/3"),
    ],
  );
  const diskMs = (figure: string) => format(measured.median("latency/1", figure, "minimal") / 1000);
  return `# Performance

This page has Pyralog's benchmarks. Its first sections compare Pyralog with Apache Kafka ${kafkaVersion}, and later ones cover [HTTP](#http-and-grpc) and [queues](#queues-delays-keys-and-live-pages). The [method](#method) names the version that was measured, and the machine.

Pyralog and Kafka both run with their default durability, so Pyralog acknowledges a write only after it is synced to disk (fsync), and Kafka does not wait for the disk. All nodes and clients share one small virtual machine. The speed of that machine can vary by a factor of two or more from one row to the next, so rely on the ratio between the two systems rather than on the rates. To estimate how many nodes you need, see [capacity planning](capacity.md).

![Throughput and CPU use of Pyralog and Apache Kafka](performance/kafka.svg)

## On a local disk

Each figure is the median of all rounds, with the lowest and the highest in parentheses. The ratio is Pyralog's figure divided by Kafka's. It is **bold** where Kafka wins, which is in ${losses} of the ${rows.length} rows of the first two tables. The sign ≈ means that the difference is within the variation between runs. The sign † marks a server that was still warming up, and ‡ one that ran out of CPU in a round. In every table, § marks a row in which other processes disturbed at least half of the rounds. Each system has one node, unless the row says otherwise.

${tableOf(local)}

The rows use these workloads:

- **Steady load** is closest to an ordinary application. Java clients with default settings write 10,000 records of 1 KB per second to 100 partitions, and one consumer group reads them. The p99 is the time within which 99% of the records get from the producer to the consumer. In the row with transactions, the producer commits every 100 ms.
- **Batches** measure the highest write rate. Four producers send prepared batches of 100-byte records as fast as the servers accept them. A request carries one batch, unless the row says otherwise. Real producers put the batches of several partitions into one request when they are busy. In the row with TLS, both the producers and the nodes use TLS with client certificates. With 1 MB batches, the disk limits Pyralog but not Kafka, which does not wait for it. On a machine with faster cores and an unsteady disk, the ratio of those two rows was about 0.3.
- **Produce latency** is the time until a single record is acknowledged, at 500 writes per second. The p50 is the median.
- **Backlog** is one consumer that reads 200 MB of recent records from 50 partitions. In the second of these rows, a proxy adds a delay of 50 ms, and the proxy also limits the rate.

## On throttled volumes

Cloud disks limit how much a server may read and write. For these rows, a local device imitates such a disk: it allows ${format(cloudLimits.iops)} operations and ${cloudLimits.bytesPerSecond / 2 ** 20} MiB per second, and adds latency. Pyralog's background check for corruption is off, because both systems share the device.

${tableOf(onVolumes)}

- **Crash, rejoin and rebuild** use three nodes. Each node holds 3 GB of records in 1,000 partitions, and none of those records are cached in memory. The node that fails is not the controller. Kafka's pause includes \`broker.session.timeout.ms\`, which you can lower from 9 s. Rejoin and rebuild ran once, while producers wrote up to 10 MB/s.
- **Replay and sustained writes** use one node, which stores batches of 8 KB in 120 partitions. A replay reads records that are not cached. Pyralog has sorted the records of the first two replays, but not those of the last. The write rate is what the node acknowledges while producers saturate its volume with about 500 MB. Kafka acknowledges before it writes, so the benchmark starts Kafka's writes every second, and waits for the last of them.

${sameDurability(measured)}${singleWrites(measured)}## Where Pyralog loses

- **A write waits for the disk.** On this machine, even a minimal server that only writes, syncs and responds has a p50 of ${diskMs("p50_us")} ms and a p99 of ${diskMs("p99_us")} ms. A topic can [skip the fsync](concepts/durability.md).
- **Small batches are written twice.** Pyralog first appends the batches of all partitions to one file, and later [sorts](concepts/storage.md#size-its-throughput) them by partition so that replays are fast. Sorting waits while the volume is busy, so it does not lower the write rate. Afterward, it kept the throttled volume busy for ${format(sortingSeconds, 2)} s per GB. Until then, a replay of only a few partitions [is slow](concepts/storage.md#replay-unsorted-records).
- **One thread handles a node's requests.** A Kafka broker uses all the cores of its machine, and this machine is too small to show that advantage. On a large machine, you run [several Pyralog nodes](operations/machines.md). A single partition cannot be faster than [one thread](#the-ceiling-of-one-node).
- **Reads are copied.** Without TLS, Kafka lets the kernel send records straight from its files. Pyralog reads each batch and verifies its checksum first.

The rows with three nodes favor Pyralog, because three JVMs and their clients compete for this machine's cores. Kafka also handles one request per connection at a time, so a few producers with small requests are its worst case. No row covers separate machines, compaction or tiered storage.

## Failover

When a node fails, the partitions that it led cannot take writes until another node has taken them over. This table shows that pause in a nearly empty cluster of three nodes. The [crash on throttled volumes](#on-throttled-volumes) has the pause with 1,000 partitions.

${failovers}

A frozen process is given \`raft.pause_grace_ms\` to continue, so that a short pause does not move its partitions. After a crash, clients notice at once that their connection is closed. After the other two faults, a client that is connected to the failed node also waits for its own request timeout.

${networkSection(measured, tableOf)}## HTTP and gRPC

In this table, up to ${connectionCount} clients send requests to one node, as fast as it responds. In the last two rows, the clients use all three nodes of a cluster with three replicas, and the CPU is that of all nodes. A record is a JSON object of about 250 bytes with a key, and every write is synced to disk. The last column shows what the libraries alone cost. It is measured on a server whose Elysia route or Connect handler receives the same requests and returns a prepared response.

${httpLoads}

Most of the cost of a small request is the request itself, so send records in lists when you have several.

${sizingSections(measured)}## Other figures

- **Memory.** An idle node uses ${of("startup/1", "rss_mb")} MB. With ${format(partitionCount)} partitions and a memory limit of 4 GiB, a node uses ${of("partitions/1", "rss_mb")} MB, and it restarts after \`kill -9\` in ${of("partitions/1", "restart_ms")} ms.
- **Tests.** In a [test](getting_started/testing.md), a consumer group gets its first record ${of("test-start/1", "first_record_ms")} ms after the call to \`start()\`.

## Method

${measured.source} [The results](../${resultsPath}) have every round, and the commit that it measured.

The systems take turns, and a run has at least three rounds unless noted. If the same code ran more than once, the figure covers the rounds of all its runs. Before the rounds, each system runs the workload until it has compiled its code and its rate has stopped rising, or until a time limit. Producers use \`acks=all\`. Three nodes keep three replicas, with \`min.insync.replicas=2\`. Kafka runs on Java 25 in combined KRaft mode, with the JVM flags and the 1 GB heap of its start script. CPU time excludes the kernel's writeback and the threads of the JIT compilers, which on Bun also do a part of the garbage collection. The disk is virtual, and a benchmark cannot verify that it honors fsync.

${handWrittenPart(published)}`;
}
