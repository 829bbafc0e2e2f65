// The text, tables and charts of docs/performance.md. Every measured number comes from bench/results.

import { kafkaVersion } from "../../test/harness/tools/kafka_jars.ts";
import { drawChart } from "./chart.ts";
import { latest } from "./results.ts";
import { formatNumber, isLoss, type Row, rowOf, Tables } from "./rows.ts";

const sizes = [
  [1, "1 node"],
  [3, "3 nodes"],
] as const;
const batchNames = {
  "large-batches": "Large batches",
  "16k-batches": "16 KiB batches",
  "single-record": "Single records",
};

/** The newest comparison of both systems' defaults. */
function defaults(caseName: string, workload: string, nodes: number) {
  const result = latest(caseName, workload, nodes, "kafka");
  return result?.durability === "fsync" ? result : undefined;
}

function produceRows(figure: string, suffix = ""): Row[] {
  return sizes.flatMap(([nodes, size]) =>
    Object.entries(batchNames).map(([workload, name]) =>
      rowOf(`${name}, ${size}${suffix}`, defaults("produce", workload, nodes), figure),
    ),
  );
}

function latencyRows(figure: string, name = "Produce"): Row[] {
  return sizes.map(([nodes, size]) =>
    rowOf(`${name}, ${size}`, defaults("latency", "default", nodes), figure),
  );
}

function throughput(tables: Tables): string {
  const rateOf = (nodes: number) =>
    formatNumber(Number(defaults("latency", "default", nodes)?.parameters["rate"]));
  const [consume, replay] = [latest("consume", "default", 1, "kafka"), latest("replay")];
  const produced = tables.render(
    [...produceRows("records_per_s", ": records"), ...produceRows("cpu_s_per_gb", ": CPU")],
    "Kafka",
  );
  const consumed = tables.render(
    [
      rowOf("Consume large batches: records", consume, "records_per_s"),
      rowOf("Consume large batches: CPU", consume, "cpu_s_per_gb"),
      rowOf("Consume single records from 50 partitions: records", replay, "records_per_s"),
      rowOf("Consume single records from 50 partitions: CPU each", replay, "cpu_us_per_record"),
    ],
    "Kafka",
  );
  return `## How fast can I produce?

librdkafka sends 100-byte records with \`acks=all\`. Three nodes use three replicas and \`min.insync.replicas=2\`.

- **Large batches:** one producer, one partition, batches of up to 1 MB.
- **16 KiB batches:** four producers, 100 partitions, the Java client's default \`batch.size\`.
- **Single records:** eight producers, 12 partitions, one record per request and five requests in flight per connection.

${produced}

librdkafka sends one batch per request. The Java client combines partitions in a request, which should narrow the gap for small batches.

With large batches, Pyralog only matches Kafka's throughput, and it misses its target of 0.6 of Kafka's CPU. A profile on three nodes puts over 40% of its CPU in the kernel, where copying costs the most. No single function takes 10%.

## How long does a write take?

One connection sends single records on a fixed schedule: ${rateOf(1)} per second to one node, and ${rateOf(3)} to three. Latency counts from the scheduled time.

![Produce latency of Pyralog and Kafka](performance/latency.svg)

${tables.render([...latencyRows("p50_us", "Produce p50"), ...latencyRows("p99_us", "Produce p99")], "Kafka")}

## How fast can I consume?

One consumer reads from the page cache of one node. The consumer itself uses most of the CPU.

${consumed}`;
}

function typical(tables: Tables): string {
  const runs = [
    ["1 node, 1 group", "1-group", 1],
    ["1 node, 4 groups", "4-groups", 1],
    ["3 nodes, 1 group", "1-group", 3],
  ] as const;
  const rows = (figure: string, name: string): Row[] =>
    runs.map(([label, workload, nodes]) =>
      rowOf(`Steady load, ${label}: ${name}`, defaults("typical", workload, nodes), figure),
    );
  return `## What does a steady load cost?

Java clients with default settings produce 10,000 records of 1 KB per second to 100 partitions, and consumer groups read them at the tail. Latency counts from the time that a record was due until a consumer has it.

${tables.render([...rows("cores", "cores"), ...rows("end_to_end_p99_us", "end-to-end p99")], "Kafka")}

The CPU targets are a third of Kafka's with one group on one node, and half in the other rows. Pyralog meets only the one for four groups. On three nodes, Kafka and the clients fill both cores, which explains Kafka's latency.

In a profile of the first row, the data thread wakes up 2,000 times per second and takes three quarters of the CPU. Of that, 42% is JavaScript, 26% Bun's runtime and 25% the kernel. No named function has more than 5%.`;
}

function saturation(tables: Tables): string {
  const names = { "16k-batches": "16 KiB batches", "large-batches": "Large batches" };
  const rows = Object.entries(names).flatMap(([workload, name]) => {
    const result = latest("saturation", workload, 3, "baseline");
    return [
      rowOf(`${name}: records`, result, "records_per_s", "baseline"),
      rowOf(`${name}: CPU of the data threads`, result, "data_threads_s_per_gb", "baseline"),
      rowOf(`${name}: CPU of all threads`, result, "cpu_s_per_gb", "baseline"),
    ];
  });
  const slow = rowOf(
    "Large batches: records",
    latest("slow-io", "delays"),
    "records_per_s",
    "undelayed",
  );
  const stall = (label: string, figure: string) => rowOf(label, latest("slow-io", "stall"), figure);
  const machine = Object.entries({
    busiest_data_thread_s_per_gb: "Busiest data thread",
    cpu_s_per_gb: "All threads",
    data_threads_s_per_gb: "Data threads",
    storage_threads_s_per_gb: "Storage threads",
    control_threads_s_per_gb: "Control threads",
  }).map(([figure, label]) => rowOf(label, latest("machine"), figure, "one-node"));
  return `## What can three nodes take?

The producer sends prepared batches of 100-byte records to 12 partitions, so the nodes get most of the two cores.

${tables.render(rows, "0.2.0")}

The target for the data threads is 0.6 of the CPU of 0.2.0. Pyralog misses it narrowly with large batches, and by far with 16 KiB batches, for which [ADR 99](adr/0099-send-windows.md) has a profile. Rates on this machine vary by up to 80% between rounds. An earlier run with large batches was aborted when a leader moved under the load.

## What do slow disks and links cost?

Each sync takes 4 ms longer, and each message between the three nodes at least 1 ms. Both sides of the comparison run through the same proxy and tracer, which take much of the CPU.

${tables.render([slow], "No delays")}

The next table counts the bytes that leaders send a second time when a follower's disk stalls for 2 s.

${tables.render([stall("Bytes produced", "produced_bytes"), stall("Bytes sent again", "resent_bytes")])}

## What do four nodes on a machine cost?

A [machine](operations/machines.md) with four nodes and one with a single node each get 148 MB/s in 16 KiB batches, with one replica.

${tables.render(machine, "One node")}

Both targets are missed: 0.35 for the busiest data thread, and 1.3 for all threads. A single node serves several connections with each wakeup and sync. Four nodes each get a quarter of the load and share less; in a separate run at a lower rate, their data threads were scheduled 2.5 times as often and their writers 3.5 times. They also run Raft and heartbeats, which a single node does not need. So add nodes only when a data thread is close to full.`;
}

function operations(tables: Tables): string {
  const [startup, density] = [latest("startup"), latest("density")];
  const gap = (label: string, workload: string) =>
    rowOf(label, latest("failover", workload), "gap_ms", "");
  const compared = (side: string) => latest("failover", "kill-leader", 3, side);
  const failures = tables.render(
    [
      rowOf(
        "Leader killed, last comparison with Kafka",
        compared("kafka") ?? compared("kafka-fsync"),
        "gap_ms",
      ),
      gap("Leader killed", "kill-leader"),
      gap("Leader killed that is also the controller", "kill-controller"),
      gap("Leader frozen", "freeze-leader"),
      gap("Leader frozen that is also the controller", "freeze-controller"),
      rowOf("Restart after `kill -9` with a 10 GiB log", latest("recovery"), "restart_ms"),
      rowOf("Healthy nodes fenced while every core is saturated", latest("false-alarms"), "fenced"),
    ],
    "Kafka",
  );
  const footprint = tables.render(
    [
      rowOf("Start to first acknowledged record", startup, "startup_ms"),
      rowOf(
        "In a test: `start()` to the first record consumed by a group",
        latest("test-start"),
        "first_record_ms",
      ),
      rowOf("Idle memory (RSS)", startup, "rss_mb"),
      ...sizes.map(([nodes, size]) =>
        rowOf(
          `Total memory after large batches, ${size}`,
          defaults("produce", "large-batches", nodes),
          "rss_mb",
        ),
      ),
      rowOf("Memory with 100,000 partitions", density, "rss_mb", "", "node"),
      rowOf(
        "Restart after `kill -9` with 100,000 partitions",
        density,
        "restart_killed_ms",
        "",
        "node",
      ),
    ],
    "Kafka",
  );
  return `## What happens when a node fails?

For a killed leader, this is the longest gap between acknowledgments that librdkafka sees. Kafka's is mostly \`broker.session.timeout.ms\`, which can be lowered from its 9 s default. For a frozen leader, it is the time until another node accepts a write; a connected client also waits for its own timeout.

${failures}

## What does a node need?

${footprint}

The startup target is 150 ms. An earlier measurement of the same startup code gave 140 ms ([ADR 61](adr/0061-startup-time-before-archive-size.md)).`;
}

function features(tables: Tables): string {
  const [transactions, remote] = [
    latest("transactions", "default", undefined, "kafka"),
    latest("remote"),
  ];
  const size = transactions?.nodes === 1 ? "1 node" : "3 nodes";
  const againstKafka = tables.render(
    [
      rowOf(`Transactions over 10 partitions, ${size}: commits`, transactions, "commits_per_s"),
      rowOf(
        `Transactions over 10 partitions, ${size}: CPU each`,
        transactions,
        "cpu_us_per_commit",
      ),
      ...Object.entries({ batches: "500 records", "single-record": "one record" }).flatMap(
        ([workload, fetch]) => {
          const [label, share] = [
            `Share group, 3 nodes, ${fetch} per fetch`,
            latest("share", workload),
          ];
          return [
            rowOf(`${label}: accepted`, share, "records_per_s"),
            rowOf(`${label}: CPU each`, share, "cpu_us_per_record"),
          ];
        },
      ),
      ...["lz4", "zstd"].flatMap((codec) => [
        rowOf(`Produce JSON with ${codec}: records`, latest("compression", codec), "records_per_s"),
        rowOf(`Produce JSON with ${codec}: CPU`, latest("compression", codec), "cpu_s_per_gb"),
      ]),
      rowOf("Produce with mutual TLS, 3 nodes: CPU", latest("tls"), "cpu_s_per_gb"),
      rowOf("Compaction: MB per CPU-second", latest("compaction"), "mb_per_cpu_s"),
    ],
    "Kafka",
  );
  const againstOff = tables.render(
    [
      rowOf(
        "fsync, large batches of 100 B records",
        latest("produce", "large-batches", 1, "os"),
        "records_per_s",
        "os",
      ),
      rowOf(
        "fsync, large batches of 1 KiB records",
        latest("produce", "16-partitions-1k-records", 1, "os"),
        "records_per_s",
        "os",
      ),
      rowOf("10,000 ACLs: CPU", latest("acls", "16k-batches"), "cpu_s_per_gb", "plain"),
      rowOf("Tiered storage: replay during writes", remote, "probed_replay_mb_per_s", "plain"),
      rowOf("Tiered storage: produce p99 during uploads", remote, "writing_p99_us", "plain"),
      rowOf("Tiered storage: memory", remote, "rss_mb", "plain"),
    ],
    "Feature off",
  );
  const alone = tables.render([
    rowOf("Tracing at the default sample ratio: extra CPU", latest("tracing"), "overhead_percent"),
    rowOf("Noise of that measurement", latest("tracing"), "noise_percent"),
    rowOf(
      "Produce p99 during compaction, relative to before",
      latest("compaction"),
      "p99_ratio",
      "",
    ),
    rowOf(
      "Consumer throughput during repair, relative to before",
      latest("repair"),
      "throughput_ratio",
    ),
    rowOf("2,000 new consumer groups are stable after", latest("groups"), "stable_ms", ""),
    rowOf("Records over HTTP/1.1, one per request", latest("http", "http1"), "records_per_s"),
    rowOf("Records over HTTP/2, one per request", latest("http", "http2"), "records_per_s"),
    rowOf("Records in one NDJSON upload", latest("http", "ndjson"), "records_per_s"),
    rowOf("Schema lookups", latest("registry"), "lookups_per_s"),
  ]);
  return ["## What do features cost?", againstKafka, againstOff, alone].join("\n\n");
}

function design(tables: Tables): string {
  const consensus = (label: string, side: string) =>
    rowOf(label, latest("consensus"), "records_per_s", "etcd", side);
  const partitions = rowOf(
    "Partitions on three nodes, coordinator-only",
    latest("partition-capacity"),
    "partitions",
    "per_partition",
    "per_record_coordinator",
  );
  return `## How does it compare with consensus per record?

etcd commits each write through Raft, and also indexes it. Both systems sync 100-byte values on three nodes; etcd gets 512 concurrent gRPC Puts. The target is 100 times etcd's rate. Most of the difference comes from client batching, as the second row shows.

${tables.render([consensus("Large batches", "pyralog"), consensus("Single records", "single-record")], "etcd")}

## Does coordinator-only mode support more partitions?

The count grows until produce p99 exceeds 20 ms or failover exceeds 1 s. Disks are not the limit here; [copyset strategies](concepts/copyset_strategies.md#dedicate-nodes-to-leading) measures dedicated coordinators when they are.

${tables.render([partitions], "`per_partition`")}`;
}

const method = `## How was this measured?

\`bun run build && bun run bench produce\` repeats the first comparison, and \`bun run bench --help\` lists the others. \`bun run bench page\` generates this page from the newest results in [bench/results](../bench/results).

- The systems alternate within each round, and no round is discarded. Figures are medians, with the range in parentheses. A ratio is Pyralog's figure divided by the other's in the same round.
- Kafka runs in combined KRaft mode, with the JVM flags and 1 GB heap of its start script. It deletes old segments sooner than by default, to bound disk use.
- CPU is that of the server processes. It omits the kernel's background writeback, which favors Kafka.
- The steady load, produce, saturation, consume, latency and transaction benchmarks warm up until JIT compilation takes under 10% of a server's CPU, or until a time limit. Compiler threads do not count toward either system's CPU. † marks a server that was still above 10%, and would do better after a longer \`--warm-up\`.
- The disk is virtual. A benchmark cannot verify that it honors fsync.
- Footnotes give the commit (\`+\` means uncommitted changes), the machine, and the rounds that other processes did not disturb.`;

/** Returns the page and its charts, by path relative to docs/. */
export function performanceFiles(): Record<string, string> {
  const tables = new Tables();
  const sections = [typical, throughput, saturation, operations, features, design].map((section) =>
    section(tables),
  );
  const page = `# Performance

This page compares Pyralog, which acknowledges after fsync, with Apache Kafka ${kafkaVersion}, which by default does not. All nodes and clients share one small virtual machine, so the ratios say more than the rates. For larger machines and clusters, see [capacity](capacity.md).

![Produce throughput and CPU of Pyralog and Kafka](performance/kafka.svg)

## Where Pyralog loses

These are all the comparisons on this page in which Kafka did better.

${tables.render(tables.rows.filter(isLoss), "Kafka")}

A small machine also hides some of Kafka's advantages. These were not measured:

- **Many cores.** A Pyralog node handles requests on one thread, so a large machine needs several nodes. A Kafka broker uses all its cores.
- **Slow disks.** Every acknowledgment waits for an fsync, unless the topic sets \`pyralog.durability=os\`.
- **Many consumers of old data.** Kafka uses \`sendfile\` on plaintext connections. Pyralog reads and verifies each batch first.

${[...sections, method, tables.footnotes()].join("\n\n")}
`;
  return {
    "performance.md": page,
    "performance/kafka.svg": drawChart([
      { title: "Records produced (higher is better)", rows: produceRows("records_per_s") },
      { title: "Server CPU (lower is better)", rows: produceRows("cpu_s_per_gb") },
    ]),
    "performance/latency.svg": drawChart([
      { title: "p50 latency (lower is better)", rows: latencyRows("p50_us") },
      { title: "p99 latency (lower is better)", rows: latencyRows("p99_us") },
    ]),
  };
}
