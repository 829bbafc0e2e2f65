// The command line of `bun run bench`.

import { resolve } from "node:path";
import type { Durability } from "../systems/system.ts";
import { type LimitName, limitNames, type SystemName, systemNames } from "../systems/systems.ts";
import { type ShapeName, shapeNames } from "./workloads.ts";
import { UsageError } from "./usage_error.ts";

export interface Options {
  readonly caseName: string;
  /** Absolute path of another Pyralog executable to compare with. */
  readonly baseline: string | undefined;
  /** The system under test, normally Pyralog. */
  readonly subject: SystemName;
  /** The systems to compare with. */
  readonly systems: readonly SystemName[];
  /** The hardware limits to compare with. */
  readonly limits: readonly LimitName[];
  /** The shape of this run. `shapes` lists all requested shapes, which run one after another. */
  readonly shape: ShapeName;
  readonly shapes: readonly ShapeName[];
  /** Defaults to the shape's record size. */
  readonly sizeBytes: number | undefined;
  readonly partitions: number | undefined;
  /** Records per run. The default depends on the case and shape. */
  readonly count: number | undefined;
  /** Requests per second of the open-loop cases. */
  readonly rate: number;
  /** GiB of records, recovery only. */
  readonly gib: number;
  /** Minutes under load, F5 of failover only. */
  readonly minutes: number;
  /** The cluster size. */
  readonly nodes: number;
  readonly replicationFactor: number;
  readonly durability: Durability;
  readonly pairs: number;
  readonly idempotent: boolean;
  /** How many times to check for a quiet machine before each run. */
  readonly gateTries: number;
  /** A smoke test: two pairs and a tenth of the records. */
  readonly quick: boolean;
  readonly settings: readonly string[];
}

/** A case's defaults for options that the command line omits. */
export interface Defaults {
  readonly vs: string;
  readonly defaultShapes: readonly ShapeName[];
  readonly pairs: number;
  /** The cluster size, or undefined if the case supports only one node. */
  readonly nodes?: number;
}

export const optionsUsage = `  --shape A,B          workloads to run, with one result line each
                       produce: B1 (Kafka's best case), B2 (typical), S1 to S4
                       fetch: B1, S5 (a 2 GiB backlog)
                       http: H1 and H2 (single records over HTTP/1.1 and 2), H3 (NDJSON)
                       failover: F1 (kill -9 a leader), F2 (the leader is also the controller),
                       F3 and F4 (the same with SIGSTOP), F5 (false alarms under load)
                       density: S8 (many partitions on one node), D1 (capacity of three nodes)
  --size BYTES         override the shape's record size
  --partitions N       override the shape's partition count
  --count N            override the shape's records per run
                       groups: the number of groups; transactions: seconds of warm-up (25)
  --rate N             requests per second for latency and density (1000)
  --gib N              log size in GiB for recovery (10)
  --nodes N            cluster size for produce, durability, latency and scale (1)
  --rf N               replication factor (the node count, at most 3)
  --minutes N          duration of failover shape F5 (4)
  --durability fsync|os    whether Pyralog and Kafka sync before acknowledging (fsync)
  --vs A,B             what to compare with, or none
                       kafka, nats (JetStream), etcd: other systems
                       os: Pyralog with durability os
                       null: a broker that only parses and acknowledges
                       bare: the HTTP routes without a log
                       floor: raw socket and file I/O; fdatasync, fio: raw synced writes
  --baseline PATH      compare with another Pyralog executable; the result is not saved
  --pairs N            interleaved rounds
  --idempotent         an idempotent producer
  --set KEY=VALUE      a Pyralog setting; may be repeated
  --subject NAME       measure this system instead of Pyralog
  --gate N             checks for a quiet machine before each run (10)
  --quick              two rounds and a tenth of the records`;

const valueOptions = [
  ...["shape", "size", "partitions", "count", "rate", "gib", "durability", "vs", "pairs"],
  ...["nodes", "rf", "minutes"],
  ...["subject", "gate", "baseline"],
];
const pairsWhenQuick = 2;
const defaultReplicationFactorMax = 3;

function number(text: string, name: string): number {
  const value = Number(text);
  if (Number.isSafeInteger(value) && value > 0) return value;
  throw new UsageError(`${name} needs a number above 0, got ${text}`);
}

function choice<T extends string>(text: string, name: string, choices: readonly T[]): T {
  const found = choices.find((each) => each === text);
  if (found !== undefined) return found;
  throw new UsageError(`${name} must be one of ${choices.join(", ")}, not ${text}`);
}

/** The unvalidated command line. */
interface RawArguments {
  readonly values: ReadonlyMap<string, string>;
  readonly flags: ReadonlySet<string>;
  readonly settings: readonly string[];
}

function splitArguments(args: readonly string[]): RawArguments {
  const values = new Map<string, string>();
  const settings: string[] = [];
  const flags = new Set<string>();
  for (let index = 0; index < args.length; index += 1) {
    const name = (args[index] ?? "").replace(/^--/, "");
    if (name === "quick" || name === "idempotent") {
      flags.add(name);
      continue;
    }
    index += 1;
    const value = args[index];
    if (value === undefined) throw new UsageError(`--${name} needs a value`);
    if (name === "set") settings.push(value);
    else if (valueOptions.includes(name)) values.set(name, value);
    else throw new UsageError(`--${name} is unknown`);
  }
  return { values, flags, settings };
}

export function parseOptions(
  caseName: string,
  args: readonly string[],
  defaults: Defaults,
): Options {
  const { values, flags, settings } = splitArguments(args);
  const numeric = (name: string) => {
    const text = values.get(name);
    return text === undefined ? undefined : number(text, `--${name}`);
  };
  const quick = flags.has("quick");
  const sides = (values.get("vs") ?? (values.has("baseline") ? "none" : defaults.vs))
    .split(",")
    .filter((each) => each !== "none")
    .map((each) => choice(each, "--vs", [...systemNames, ...limitNames]));
  const baseline = values.get("baseline");
  if (baseline !== undefined) sides.push("baseline");
  const shapeArgs = values.get("shape")?.split(",");
  const shapes =
    shapeArgs?.map((each) => choice(each, "--shape", shapeNames)) ?? defaults.defaultShapes;
  const [shape = "B1"] = shapes;
  const nodes = numeric("nodes") ?? defaults.nodes ?? 1;
  return {
    caseName,
    baseline: baseline && resolve(baseline),
    subject: choice(values.get("subject") ?? "pyralog", "--subject", systemNames),
    systems: systemNames.filter((each) => sides.includes(each)),
    limits: limitNames.filter((each) => sides.includes(each)),
    shape,
    shapes,
    sizeBytes: numeric("size"),
    partitions: numeric("partitions"),
    count: numeric("count"),
    rate: numeric("rate") ?? 1000,
    gib: numeric("gib") ?? (quick ? 1 : 10),
    minutes: numeric("minutes") ?? 4,
    nodes,
    replicationFactor: numeric("rf") ?? Math.min(nodes, defaultReplicationFactorMax),
    durability: choice(values.get("durability") ?? "fsync", "--durability", ["fsync", "os"]),
    pairs: numeric("pairs") ?? (quick ? pairsWhenQuick : defaults.pairs),
    idempotent: flags.has("idempotent"),
    gateTries: numeric("gate") ?? (quick ? 1 : 10),
    quick,
    settings,
  };
}
