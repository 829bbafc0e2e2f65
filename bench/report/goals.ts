// The performance goals, each with the result that measures it and its bound. They are reported in
// docs/performance.md and never fail a test.

import { lineShape, numberAt, type ResultLine, samplesAt } from "./results.ts";
import { p95, median } from "../harness/stats.ts";

/** A measured median with its lower and upper bounds. */
export interface Value {
  readonly median: number;
  readonly low: number;
  readonly high: number;
  /** The number of pairs in a ratio, or undefined for an absolute figure. */
  readonly pairs?: number;
}

/** With fewer pairs, the confidence interval is too unreliable for a verdict. */
export const pairsMin = 9;

export interface Goal {
  readonly name: string;
  readonly description: string;
  readonly caseName: string;
  /** Fields that the shape must have; absent ones may be anything. */
  readonly shape: Readonly<Record<string, string | number | undefined>>;
  readonly value: (line: ResultLine) => Value | undefined;
  readonly bound: "at least" | "at most";
  readonly limit: number;
}

/** `ratio.<side>.<figure>`: the median of the pairs with its interval. */
function ratioTo(side: string, figure: string): Goal["value"] {
  return (line) => {
    const at = (name: string) => numberAt(line, "ratio", side, figure, name);
    const [middle, low, high] = [at("median"), at("low"), at("high")];
    if (middle === undefined || low === undefined || high === undefined) return undefined;
    return { median: middle, low, high, pairs: numberAt(line, "pairs") ?? 0 };
  };
}

/** The median of Pyralog's runs, bounded by their minimum and maximum. */
function ours(figure: string): Goal["value"] {
  return (line) => {
    const samples = samplesAt(line, "ours", figure);
    if (samples.length === 0) return undefined;
    return { median: median(samples), low: Math.min(...samples), high: Math.max(...samples) };
  };
}

/** The p95 over Pyralog's runs. */
function p95Of(figure: string): Goal["value"] {
  return (line) => {
    const value = p95(samplesAt(line, "ours", figure));
    return Number.isNaN(value) ? undefined : { median: value, low: value, high: value };
  };
}

function middle(figure: string): Goal["value"] {
  return (line) => {
    const value = median(samplesAt(line, "ours", figure));
    return Number.isNaN(value) ? undefined : { median: value, low: value, high: value };
  };
}

function single(...path: readonly string[]): Goal["value"] {
  return (line) => {
    const found = numberAt(line, ...path);
    return found === undefined ? undefined : { median: found, low: found, high: found };
  };
}

type Bound = readonly ["at least" | "at most", number];

function goal(
  name: string,
  description: string,
  caseName: string,
  shape: Goal["shape"],
  value: Goal["value"],
  [bound, limit]: Bound,
): Goal {
  return { name, description, caseName, shape: { rf: 1, ...shape }, value, bound, limit };
}

const atLeast = (limit: number): Bound => ["at least", limit];
const atMost = (limit: number): Bound => ["at most", limit];
const fsync = { durability: "fsync" };
const os = { durability: "os" };

/** CPU and throughput goals against Kafka for shapes B1 and B2 at one durability. */
function versusKafka(
  level: { readonly durability: string },
  cpuB2: number,
  rateB2: number,
): Goal[] {
  const cpu = ratioTo("kafka", "cpu_s_per_gb");
  const rate = ratioTo("kafka", "records_per_s");
  const label = `Kafka ÷ ours, ${level.durability}`;
  return [100, 1024].flatMap((size) => [
    goal(
      "P4",
      `CPU, B1, ${size} B, ${label}`,
      "produce",
      { ...level, size, name: "B1" },
      cpu,
      atLeast(1.5),
    ),
    goal(
      "P4",
      `CPU, B2, ${size} B, ${label}`,
      "produce",
      { ...level, size, name: "B2" },
      cpu,
      atLeast(cpuB2),
    ),
    goal(
      "P4",
      `records/s, B1, ${size} B, ours ÷ Kafka, ${level.durability}`,
      "produce",
      { ...level, size, name: "B1" },
      rate,
      atLeast(1),
    ),
    goal(
      "P4",
      `records/s, B2, ${size} B, ours ÷ Kafka, ${level.durability}`,
      "produce",
      { ...level, size, name: "B2" },
      rate,
      atLeast(rateB2),
    ),
  ]);
}

const three = { nodes: 3, rf: 3 };

/** Goals for the median and p95 gap between acknowledgments, in ms. */
function gap(
  name: string,
  shape: string,
  description: string,
  medianMs: number,
  p95Ms?: number,
): Goal[] {
  const of = { ...three, ...fsync, name: shape };
  const goals = [
    goal(name, `${description}, median ms`, "failover", of, middle("gap_ms"), atMost(medianMs)),
  ];
  if (p95Ms !== undefined)
    goals.push(
      goal(name, `${description}, p95 ms`, "failover", of, p95Of("gap_ms"), atMost(p95Ms)),
    );
  return goals;
}

const clusterGoals: readonly Goal[] = [
  goal(
    "P3",
    "three nodes: records/s, fsync ÷ os, 100 B",
    "durability",
    { ...three, name: "S1" },
    ratioTo("os", "records_per_s"),
    atLeast(0.9),
  ),
  goal(
    "P5",
    "three nodes: records/s of 100 B, synced",
    "produce",
    { ...three, ...fsync, name: "B1", size: 100 },
    middle("records_per_s"),
    atLeast(1.5e6),
  ),
  goal(
    "P6",
    "three nodes: CPU, 1 KiB, os, NATS ÷ ours",
    "produce",
    { ...three, ...os, size: 1024 },
    ratioTo("nats", "cpu_s_per_gb"),
    atLeast(6),
  ),
  ...[
    { name: "B1", level: os, rate: 1.8, cpu: 2.5 },
    { name: "B2", level: os, rate: 8, cpu: 20 },
  ].flatMap(({ name, level, rate, cpu }) => {
    const shape = { ...three, ...level, name, size: 100 };
    const label = `three nodes: ${name}, 100 B, ${level.durability}`;
    return [
      goal(
        "P7",
        `${label}, records/s, ours ÷ Kafka`,
        "produce",
        shape,
        ratioTo("kafka", "records_per_s"),
        atLeast(rate),
      ),
      goal(
        "P7",
        `${label}, CPU, Kafka ÷ ours`,
        "produce",
        shape,
        ratioTo("kafka", "cpu_s_per_gb"),
        atLeast(cpu),
      ),
    ];
  }),
  goal(
    "P9",
    "three nodes: p99 of one record, os, µs",
    "latency",
    { ...three, ...os },
    middle("p99_us"),
    atMost(1000),
  ),
  goal(
    "P10",
    "three nodes: p99 of one record, fsync ÷ raw fdatasync",
    "latency",
    { ...three, ...fsync },
    ratioTo("fdatasync", "p99_us"),
    atMost(4),
  ),
  goal(
    "P16",
    "bytes that a coordinator writes ÷ produced",
    "copyset",
    { rf: 3 },
    middle("leader_written_share"),
    atMost(0.01),
  ),
  goal(
    "P16",
    "bytes of all disks ÷ produced",
    "copyset",
    { rf: 3 },
    middle("amplification"),
    atMost(3.15),
  ),
  goal(
    "P16",
    "storage nodes: maximum imbalance",
    "copyset",
    { rf: 3 },
    middle("unevenness"),
    atMost(0.1),
  ),
  ...gap("P18", "F1", "kill -9 of a leader", 150, 300),
  ...gap("P18", "F2", "kill -9 of a leader that is the controller", 300),
  ...gap("P19", "F3", "SIGSTOP of a leader", 450),
  ...gap("P19", "F4", "SIGSTOP of a leader that is the controller", 1200),
  goal(
    "P19",
    "false elections under load",
    "failover",
    { ...three, name: "F5" },
    ours("elections"),
    atMost(0),
  ),
  goal(
    "P20",
    "CPU of a gigabyte, 3 ÷ 10 nodes",
    "scale",
    { rf: 3 },
    ratioTo("ten", "cpu_s_per_gb"),
    atLeast(0.9),
  ),
];

const singleNodeGoals: readonly Goal[] = [
  goal(
    "P1",
    "produce 100 B, records/s ÷ null broker",
    "produce",
    { ...fsync, name: "B1", size: 100 },
    ratioTo("null", "records_per_s"),
    atLeast(0.9),
  ),
  goal(
    "P2",
    "produce 1 KiB, server CPU ÷ floor, os",
    "produce",
    { ...os, name: "B1", size: 1024, io: "buffered" },
    ratioTo("floor", "cpu_s_per_gb"),
    atMost(1.4),
  ),
  goal(
    "P2",
    "produce 1 KiB, server CPU ÷ floor, fsync",
    "produce",
    { ...fsync, name: "B1", size: 1024, io: "buffered" },
    ratioTo("floor", "cpu_s_per_gb"),
    atMost(1.7),
  ),
  goal(
    "P2",
    "the same with storage.io = direct",
    "produce",
    { ...fsync, name: "B1", size: 1024, io: "direct" },
    ratioTo("floor", "cpu_s_per_gb"),
    atMost(1.7),
  ),
  goal(
    "P3",
    "records/s, fsync ÷ os, 100 B (S1)",
    "durability",
    { name: "S1" },
    ratioTo("os", "records_per_s"),
    atLeast(0.9),
  ),
  goal(
    "P3",
    "records/s, fsync ÷ os, 1 KiB (S2)",
    "durability",
    { name: "S2" },
    ratioTo("os", "records_per_s"),
    atLeast(0.75),
  ),
  goal(
    "P1",
    "produce 100 B, B2, os, records/s ÷ null broker",
    "produce",
    { ...os, name: "B2", size: 100 },
    ratioTo("null", "records_per_s"),
    atLeast(0.9),
  ),
  ...versusKafka(os, 4, 3),
  ...versusKafka(fsync, 10, 8),
  goal(
    "P9",
    "latency p99 of one record, os ÷ null broker",
    "latency",
    os,
    ratioTo("null", "p99_us"),
    atMost(2.5),
  ),
  goal(
    "P10",
    "latency p99 of one record, fsync ÷ raw fdatasync",
    "latency",
    fsync,
    ratioTo("fdatasync", "p99_us"),
    atMost(2),
  ),
  goal(
    "P11",
    "synced MB/s of 64 KiB records ÷ fio",
    "produce",
    { ...fsync, size: 65_536 },
    ratioTo("fio", "records_per_s"),
    atLeast(0.5),
  ),
  goal(
    "P12",
    "fetch, server CPU ÷ send floor",
    "fetch",
    { name: "B1", size: 1024 },
    ratioTo("floor", "cpu_s_per_gb"),
    atMost(1.6),
  ),
  goal(
    "P12",
    "fetch CPU 1 KiB, Kafka ÷ ours",
    "fetch",
    { name: "B1", size: 1024 },
    ratioTo("kafka", "cpu_s_per_gb"),
    atLeast(1.5),
  ),
  goal(
    "P12",
    "fetch CPU 100 B, Kafka ÷ ours",
    "fetch",
    { name: "B1", size: 100 },
    ratioTo("kafka", "cpu_s_per_gb"),
    atLeast(4),
  ),
  goal(
    "P13",
    "fetch 100 B, records/s of one consumer",
    "fetch",
    { name: "B1", size: 100 },
    ours("records_per_s"),
    atLeast(3e6),
  ),
  goal(
    "P13",
    "the same ÷ null broker",
    "fetch",
    { name: "B1", size: 100 },
    ratioTo("null", "records_per_s"),
    atLeast(0.98),
  ),
  goal(
    "P13",
    "tail cache hit rate",
    "fetch",
    { size: 100 },
    single("tail", "hit_rate"),
    atLeast(0.99),
  ),
  goal(
    "P17",
    "resident bytes per partition",
    "density",
    { partitions: 100_000 },
    single("rss_bytes_per_partition"),
    atMost(1024),
  ),
  goal(
    "P17",
    "produce p99 ÷ that with one partition",
    "density",
    { partitions: 100_000 },
    ratioTo("one", "p99_us"),
    atMost(1.5),
  ),
  goal(
    "P17",
    "restart after kill -9, ms",
    "density",
    { partitions: 100_000 },
    single("restart_killed_ms"),
    atMost(10_000),
  ),
  goal(
    "P24",
    "exec to first acknowledged record, empty, ms",
    "startup",
    {},
    ours("empty_ms"),
    atMost(120),
  ),
  goal(
    "P24",
    "the same on an existing directory, ms",
    "startup",
    {},
    ours("existing_ms"),
    atMost(120),
  ),
  goal(
    "P25",
    "restart after kill -9 with 10 GiB, ms",
    "recovery",
    { gib: 10 },
    ours("restart_ms"),
    atMost(1000),
  ),
  goal("P26", "resident MB, idle", "memory", { name: "S1" }, ours("idle_rss_mb"), atMost(80)),
  goal("P26", "resident MB under S1", "memory", { name: "S1" }, ours("load_rss_mb"), atMost(160)),
  goal(
    "P29",
    "data calls per batch at B2",
    "syscalls",
    { ...fsync, name: "B2" },
    ours("data_calls_per_batch"),
    atMost(3),
  ),
  goal(
    "P29",
    "storage calls per group at B2",
    "syscalls",
    { ...fsync, name: "B2" },
    ours("storage_per_group"),
    atMost(2),
  ),
  goal(
    "P30",
    "idle with 10,000 partitions, % of a core",
    "idle",
    { partitions: 10_000 },
    ours("cpu_percent"),
    atMost(1),
  ),
  goal(
    "P30",
    "the same, bytes written per second",
    "idle",
    { partitions: 10_000 },
    ours("written_bytes_per_s"),
    atMost(0),
  ),
];

/** Single-node results have no `nodes` field. */
const singleNode = { nodes: undefined };

export const goals: readonly Goal[] = [
  ...singleNodeGoals.map((one) => ({ ...one, shape: { ...one.shape, ...singleNode } })),
  ...clusterGoals,
];

export type Verdict = "met" | "missed" | "inconclusive";

/** A goal is met or missed only if the whole interval is on one side of the bound. */
export function verdictOf({ bound, limit }: Goal, { low, high, pairs }: Value): Verdict {
  if (pairs !== undefined && pairs < pairsMin) return "inconclusive";
  const [worst, best] = bound === "at least" ? [low, high] : [high, low];
  const isMet = (value: number) => (bound === "at least" ? value >= limit : value <= limit);
  if (isMet(worst)) return "met";
  return isMet(best) ? "inconclusive" : "missed";
}

/** Returns the newest result that measures the goal. `lines` must be oldest first. */
export function evidenceOf(
  target: Goal,
  lines: readonly ResultLine[],
): { readonly line: ResultLine; readonly value: Value } | undefined {
  for (const line of [...lines].reverse()) {
    const shape = lineShape(line);
    const fits = Object.entries(target.shape).every(([name, value]) => shape[name] === value);
    if (line["case"] !== target.caseName || !fits) continue;
    const value = target.value(line);
    if (value !== undefined) return { line, value };
  }
  return undefined;
}
