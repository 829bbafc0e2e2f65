// Fills in the generated sections of docs/capacity.md from the saved results.

import { latest, medianOf, ratioOf } from "../report/results.ts";
import { coordinatorCurve } from "../striping/page.ts";
import { figuresOf } from "../striping/results.ts";
import {
  CapacityModel,
  checkLoad,
  clusterSizes,
  loadedThreads,
  strategiesOn,
  type Strategy,
  sum,
  type Thread,
  threads,
  unitsOf,
} from "./model.ts";

/** Returns a figure of the `capacity` case on a cluster of `nodes`. */
type Measured = (nodes: number, figure: string) => number;

const strategyNames = { per_partition: "default", per_record_coordinator: "coordinator-only" };
/** Scaling counts as linear if ten real nodes use at most this much more CPU than the model. */
const linearErrorMax = 0.25;

function format(value: number, digits = 2): string {
  return Number.isFinite(value)
    ? value.toLocaleString("en-US", { maximumSignificantDigits: digits })
    : "n/a";
}
const percentOfCore = (cpu: number): string => `${format(cpu / 1e4)}%`;
const signed = (error: number): string =>
  error.toLocaleString("en-US", { style: "percent", signDisplay: "exceptZero" });

function table(header: readonly string[], rows: readonly (readonly (string | number)[])[]): string {
  return [header, header.map(() => ":--"), ...rows]
    .map((row) => `| ${row.join(" | ")} |`)
    .join("\n");
}

const modelOf = (measured: Measured) => new CapacityModel((figure) => measured(3, figure));

export function costTable(measured: Measured): string {
  const roles = [
    ["leader", "Leader"],
    ["follower", "Follower"],
    ["coordinator", "Coordinator-only leader"],
    ["consumer", "Serving one consumer"],
  ] as const;
  return table(
    ["Role", "Thread", "µs per batch", "ns per record", "ns per byte"],
    roles.flatMap(([role, name]) =>
      loadedThreads.map((thread) => {
        const { batch, record, byte } = modelOf(measured).costsOf(role, thread);
        return [
          name,
          thread,
          batch.toFixed(1),
          (record * 1000).toFixed(1),
          (byte * 1000).toFixed(2),
        ];
      }),
    ),
  );
}

function idleTable(measured: Measured): string {
  const figures = [
    ...threads.map((thread) => `idle.${thread}`),
    "idle.controller",
    "per_partition.controller",
  ];
  return table(
    ["Nodes", ...threads, "Controller, idle", "Controller, under load"],
    clusterSizes.map((nodes) => [
      nodes,
      ...figures.map((figure) => percentOfCore(measured(nodes, figure))),
    ]),
  );
}

function check(measured: Measured, nodes: number, strategy: Strategy, of: readonly Thread[]) {
  const predicted = sum(
    of.map((thread) => modelOf(measured).batchCpu(thread, strategy, checkLoad)),
  );
  const actual = sum(of.map((thread) => measured(nodes, `${strategy}.${thread}`)));
  return { predicted, actual, error: actual / predicted - 1 };
}

export function accuracyTable(measured: Measured): string {
  return table(
    [
      "Nodes",
      "Strategy",
      "Data thread: model",
      "Measured",
      "Error",
      "All threads: model",
      "Measured",
      "Error",
      "Busiest data thread",
    ],
    clusterSizes
      .filter((nodes) => measured(nodes, "idle.data") >= 0)
      .flatMap((nodes) =>
        strategiesOn(nodes).map((strategy) => [
          nodes,
          strategyNames[strategy],
          ...[["data"] as const, loadedThreads].flatMap((of) => {
            const { predicted, actual, error } = check(measured, nodes, strategy, of);
            return [format(predicted, 3), format(actual, 3), signed(error)];
          }),
          format(measured(nodes, `${strategy}.busiest`), 3),
        ]),
      ),
  );
}

function ceilingTable(model: CapacityModel): string {
  const shapes = [
    ["One 100 B record", 1, 100],
    ["16 KiB of 100 B records", 148, 100],
    ["16 KiB of 1 KB records", 16, 1000],
    ["128 KiB of 100 B records", 1200, 100],
  ] as const;
  return table(
    [
      "Batch",
      "Records/s",
      "MB/s",
      "Cores in use",
      "Records/s with one consumer",
      "Records/s, coordinator-only",
    ],
    shapes.map(([name, recordsPerBatch, recordBytes]) => {
      const shape = { recordsPerBatch, recordBytes };
      const records = model.ceiling("per_partition", shape);
      const cpuOf = (thread: Thread): number => model.batchCpu(thread, "per_partition", shape);
      const values = [
        records,
        ((records / recordsPerBatch) * unitsOf(shape).byte) / 1e6,
        sum(loadedThreads.map(cpuOf)) / cpuOf("data"),
        model.ceiling("per_partition", shape, 1),
        model.ceiling("per_record_coordinator", shape),
      ];
      return [name, ...values.map((value) => format(value))];
    }),
  );
}

function sizingExample(model: CapacityModel): string {
  const ceiling = Number(model.ceiling("per_partition", checkLoad, 1).toPrecision(2));
  const nodes = Math.max(3, Math.ceil(2e6 / (ceiling / 2)) + 1);
  return `For example, take 2,000,000 records/s of 100 B in 16 KiB batches, with one consumer group. The ceiling is ${format(ceiling)} records/s per node, so plan for ${format(ceiling / 2, 3)}. With the spare, that is ${nodes} nodes.`;
}

/** `margin` is at least 1 if the target is met, and NaN if there is no result. */
export function verdict(margin: number, basis: "measured" | "modeled"): string {
  if (Number.isNaN(margin)) return "not run";
  return margin >= 1 ? `**${basis}**` : "**missed**";
}

function targetTable(measured: Measured): string {
  const rate = medianOf(latest("saturation", "large-batches", 3), "pyralog", "records_per_s");
  const errorOf = (strategy: Strategy): number => check(measured, 10, strategy, ["data"]).error;
  const error = Math.max(...strategiesOn(10).map(errorOf));
  const cpu = (figure: string): number => figuresOf("cpu")[figure] ?? Number.NaN;
  const tenNodes = 10e9 / cpu("data_thread_ns_per_record");
  const p99Ms = (nodes: number): number =>
    medianOf(latest("latency", "default", nodes), "pyralog", "p99_us") / 1000;
  const overEtcd = (side: string): number =>
    ratioOf(latest("consensus"), side, "etcd", "records_per_s");
  const { points, ratioAt, bandwidthAt20 } = coordinatorCurve();
  const [slowest] = points;
  return table(
    ["Target", "Status", "Evidence"],
    [
      [
        "1 million writes/s on 3 nodes",
        verdict(rate / 1e6, "measured"),
        `${format(rate)} records/s of 100 B in large, prepared batches, with fsync.`,
      ],
      [
        "5 million writes/s on 10 coordinator-only nodes",
        verdict(tenNodes / 5e6, "modeled"),
        `Ten real nodes that saturated two cores took ${format(cpu("records_per_s"))} records/s of 100 B in 16 KiB batches (\`bun run striping cpu\`). Their data threads together used ${format(cpu("data_thread_ns_per_record"), 3)} ns per record (${format(cpu("data_thread_ns_min"), 3)} to ${format(cpu("data_thread_ns_max"), 3)} in five rounds), so a core for each would allow ${format(tenNodes, 3)} records/s, without headroom. The target allows 2,000 ns, and needs ${format((5e5 * cpu("all_threads_ns_per_record")) / 1e9)} cores per node for all threads, and 165 MB/s of each disk. There were no consumers.`,
      ],
      [
        "Linear scaling to 50 nodes",
        verdict((1 + linearErrorMax) / (1 + error), "modeled"),
        `On 10 real nodes, data thread CPU is at worst ${signed(error)} from the linear model; we accept ${signed(linearErrorMax)}. Larger clusters are [only simulated](scaling.md).`,
      ],
      [
        "p99 latency under 1 ms",
        verdict(1 / Math.max(p99Ms(1), p99Ms(3)), "measured"),
        `${format(p99Ms(1))} ms on one node and ${format(p99Ms(3))} ms on three.`,
      ],
      [
        "100 times the throughput of consensus per record",
        verdict(overEtcd("pyralog") / 100, "measured"),
        `${format(overEtcd("pyralog"), 3)} times etcd with large batches, and ${format(overEtcd("single-record"))} times with one record per request.`,
      ],
      [
        "20 to 50 times the partitions on a dedicated coordinator, if disks are the limit",
        verdict(ratioAt(slowest?.bandwidth ?? Number.NaN) / 20, "modeled"),
        `Real nodes reached ${format(slowest?.ratio ?? Number.NaN)} times a default node, with ${slowest?.storageNodes} storage nodes whose disks write ${format((slowest?.bandwidth ?? Number.NaN) / 1e6)} MB/s. Per node of the whole cluster, it is ${format(slowest?.perNode ?? Number.NaN)} times. The [model](concepts/copyset_strategies.md#dedicate-nodes-to-leading) exceeds 20 with more storage nodes, but only for disks slower than ${format(bandwidthAt20 / 1e6)} MB/s.`,
      ],
    ],
  );
}

function idlePartitions(): string {
  const result = latest("idle-partitions");
  const cores = (side: string): string => format(medianOf(result, side, "cores"));
  const ratio = format(ratioOf(result, "many-partitions", "one-partition", "cores"));
  return `With one Java consumer on ${format(Number(result?.parameters["partitions"]))} partitions and 200 records/s on one of them, a node uses ${cores("many-partitions")} cores. On a one-partition topic it uses ${cores("one-partition")}. The median ratio is ${ratio} (\`bun run bench idle-partitions\`).`;
}

/** Replaces the text between each `<!-- generated: NAME -->` and the next `<!-- end -->`. */
export function updateCapacityPage(page: string): string {
  const result = latest("capacity");
  const measured: Measured = (nodes, figure) => medianOf(result, `${nodes}-nodes`, figure);
  const sections = {
    targets: targetTable(measured),
    source: `Measured with \`${result?.command}\` at commit ${result?.commit}, on ${result?.cpus} cores (${result?.cpu}). Rounds: ${result?.rounds}, of which ${result?.quiet_rounds} had the machine to themselves.`,
    costs: costTable(measured),
    idle: idleTable(measured),
    accuracy: accuracyTable(measured),
    ceiling: ceilingTable(modelOf(measured)),
    example: sizingExample(modelOf(measured)),
    "idle-partitions": idlePartitions(),
  };
  return Object.entries(sections).reduce(
    (text, [name, body]) =>
      text.replace(
        new RegExp(`(?<=<!-- generated: ${name} -->\n).*?(?=<!-- end -->)`, "s"),
        () =>
          `\n${result === undefined ? "No results yet. Run `bun run bench capacity`." : body}\n\n`,
      ),
    page,
  );
}
