// The command line of `bun run bench`.

import { resolve } from "node:path";
import type { Durability } from "../systems/system.ts";
import { type LimitName, limitNames, type PeerName, peerNames } from "../systems/systems.ts";
import { type ShapeName, shapeNames } from "./workloads.ts";
import { UsageError } from "./usage_error.ts";

export interface Options {
  readonly caseName: string;
  /** Absolute path of another Pyralog executable to compare with. */
  readonly baseline: string | undefined;
  /** What is measured; normally our node. */
  readonly subject: PeerName;
  /** Servers beside it. */
  readonly peers: readonly PeerName[];
  /** Physical limits beside it. */
  readonly limits: readonly LimitName[];
  /** The shape of this run; `shapes` are all that the command line asks for, one run each. */
  readonly shape: ShapeName;
  readonly shapes: readonly ShapeName[];
  /** undefined = the shape's. */
  readonly sizeBytes: number | undefined;
  readonly partitions: number | undefined;
  /** Records per run; undefined = what the case finds right for the shape. */
  readonly count: number | undefined;
  /** Requests per second of the open-loop cases. */
  readonly rate: number;
  /** GiB of records, recovery only. */
  readonly gib: number;
  /** Minutes under load, F5 of failover only. */
  readonly minutes: number;
  /** Members of the cluster, and copies of a topic. */
  readonly nodes: number;
  readonly copies: number;
  readonly durability: Durability;
  readonly pairs: number;
  readonly idempotent: boolean;
  /** Tries of the pressure gate before each run. */
  readonly gateTries: number;
  /** Two pairs and a tenth of the records: does it work, not how fast is it. */
  readonly quick: boolean;
  readonly settings: readonly string[];
}

/** What a case is measured with where the command line does not say. */
export interface Defaults {
  readonly vs: string;
  readonly defaultShapes: readonly ShapeName[];
  readonly pairs: number;
  /** Members of a cluster; undefined where the case knows one node only. */
  readonly nodes?: number;
}

export const optionsUsage = `  --shape A,B          shapes of produce, one line each: B1 (Kafka's best case), B2 (the everyday
                       case), S1 to S4; fetch also has S5, a backlog of 2 GiB;
                       http has H1 and H2, records one by one over HTTP/1.1 and 2, and H3, lines;
                       failover: F1 kill -9 of the leader, F2 of one that leads the metadata too,
                       F3 and F4 the same with SIGSTOP, F5 false alarms under load;
                       density: S8 many partitions in one process, D1 how many three nodes carry
  --size BYTES         bytes of a record, instead of the shape's
  --partitions N       instead of the shape's
  --count N            records of a run, instead of the shape's
  --rate N             requests per second, latency and density (1000)
  --gib N              GiB of records before the kill, recovery (10)
  --nodes N            members of each cluster: produce, durability, latency, scale (1)
  --rf N               copies of a topic (one on each of up to three nodes)
  --minutes N          how long F5 of failover looks for false alarms (4)
  --durability fsync|os    when our node acknowledges; Kafka flushes each batch or not alike (fsync)
  --vs A,B             null: a broker that parses and acknowledges only; kafka: Apache Kafka;
                       nats: NATS JetStream (produce, fetch, latency, failover); etcd (failover); os: our node at os;
                       floor: receive, CRC and write, or send, without a broker (produce, fetch);
                       fdatasync: a sync per tick (latency); fio: synced writes of 1 MiB (produce);
                       bare: the HTTP routes without a log (http); none
  --baseline PATH      compare with another Pyralog executable; the result is not saved
  --pairs N            interleaved rounds
  --idempotent         an idempotent producer
  --set KEY=VALUE      a setting of our node, may be repeated
  --subject NAME       what is measured instead of our node
  --gate N             tries to find a quiet moment before each run (10)
  --quick              two rounds, a tenth of the records, no gate`;

const single = [
  ...["shape", "size", "partitions", "count", "rate", "gib", "durability", "vs", "pairs"],
  ...["nodes", "rf", "minutes"],
  ...["subject", "gate", "baseline"],
];
const pairsWhenQuick = 2;
const copiesDefaultMax = 3;

function number(text: string, name: string): number {
  const value = Number(text);
  if (Number.isSafeInteger(value) && value > 0) return value;
  throw new UsageError(`${name} needs a number above 0, not ${text}`);
}

function choice<T extends string>(text: string, name: string, choices: readonly T[]): T {
  const found = choices.find((each) => each === text);
  if (found !== undefined) return found;
  throw new UsageError(`${name} is one of ${choices.join(", ")}, not ${text}`);
}

/** What follows each name, as it was written. */
interface Words {
  readonly values: ReadonlyMap<string, string>;
  readonly flags: ReadonlySet<string>;
  readonly settings: readonly string[];
}

function wordsOf(args: readonly string[]): Words {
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
    else if (single.includes(name)) values.set(name, value);
    else throw new UsageError(`--${name} is unknown`);
  }
  return { values, flags, settings };
}

export function parseOptions(
  caseName: string,
  args: readonly string[],
  defaults: Defaults,
): Options {
  const { values, flags, settings } = wordsOf(args);
  const numeric = (name: string) => {
    const text = values.get(name);
    return text === undefined ? undefined : number(text, `--${name}`);
  };
  const quick = flags.has("quick");
  const sides = (values.get("vs") ?? (values.has("baseline") ? "none" : defaults.vs))
    .split(",")
    .filter((each) => each !== "none")
    .map((each) => choice(each, "--vs", [...peerNames, ...limitNames]));
  const baseline = values.get("baseline");
  if (baseline !== undefined) sides.push("baseline");
  const named = values.get("shape")?.split(",");
  const shapes =
    named?.map((each) => choice(each, "--shape", shapeNames)) ?? defaults.defaultShapes;
  const [shape = "B1"] = shapes;
  const nodes = numeric("nodes") ?? defaults.nodes ?? 1;
  return {
    caseName,
    baseline: baseline && resolve(baseline),
    subject: choice(values.get("subject") ?? "pyralog", "--subject", peerNames),
    peers: peerNames.filter((each) => sides.includes(each)),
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
    copies: numeric("rf") ?? Math.min(nodes, copiesDefaultMax),
    durability: choice(values.get("durability") ?? "fsync", "--durability", ["fsync", "os"]),
    pairs: numeric("pairs") ?? (quick ? pairsWhenQuick : defaults.pairs),
    idempotent: flags.has("idempotent"),
    gateTries: numeric("gate") ?? (quick ? 1 : 10),
    quick,
    settings,
  };
}
