// The command line of `bun run bench`.

import { resolve } from "node:path";
import { parseArgs } from "node:util";
import type { Result } from "../report/results.ts";
import type { SystemName } from "../systems/systems.ts";
import { UsageError } from "./usage_error.ts";

/** The options of one case on one cluster size. `optionsUsage` describes them. */
export interface Options {
  readonly caseName: string;
  readonly workloads: readonly string[];
  readonly nodes: number;
  /** The systems to compare Pyralog with. */
  readonly systems: readonly SystemName[];
  readonly executable: string | undefined;
  readonly baseline: string | undefined;
  readonly pairs: number;
  readonly count: number | undefined;
  readonly warmUpSeconds: number | undefined;
  readonly settings: readonly string[];
  readonly gateTries: number;
  readonly quick: boolean;
  /** Receives each result, instead of stdout. */
  readonly save?: (result: Result) => void;
}

/** What a case supports. */
export interface Choices {
  /** All of them run by default. */
  readonly workloads?: readonly string[];
  /** Cluster sizes, all of which run by default. Omit for a single node. */
  readonly nodes?: readonly number[];
  /** Systems to compare with. The first is the default. */
  readonly vs?: readonly SystemName[];
}

export const optionsUsage = `  --workload A,B     run only these workloads
  --nodes A,B        run only these cluster sizes; the replication factor is at most 3
  --vs A,B           none, kafka (its defaults), kafka-fsync (flush.messages=1), direct
                     (Pyralog with storage.io=direct), etcd, nats, nats-fsync, or postgres
  --executable PATH  the Pyralog executable to measure (dist/pyralog)
  --baseline PATH    compare with another Pyralog executable
  --pairs N          rounds, in each of which every system runs once (5)
  --count N          size of a run: records, requests or partitions
  --warm-up N        longest warm-up per system and workload, in seconds; typical uses all of it
  --set KEY=VALUE    a Pyralog setting; may be repeated
  --gate N           checks for a quiet machine before each run (3)
  --quick            a smoke test: one small round`;

function parse(args: readonly string[]) {
  const text = { type: "string" } as const;
  try {
    return parseArgs({
      args,
      allowPositionals: true,
      options: {
        workload: text,
        nodes: text,
        vs: text,
        executable: text,
        baseline: text,
        pairs: text,
        count: text,
        "warm-up": text,
        gate: text,
        set: { type: "string", multiple: true },
        quick: { type: "boolean" },
      },
    });
  } catch (error) {
    throw new UsageError(error instanceof Error ? error.message : String(error));
  }
}

/** Returns the options of each requested case and cluster size. Throws UsageError. */
export function parseOptions(
  args: readonly string[],
  cases: Readonly<Record<string, Choices>>,
): Options[] {
  const { values, positionals } = parse(args);
  const { executable, baseline, quick = false } = values;
  const number = (name: "pairs" | "count" | "warm-up" | "gate") => {
    const text = values[name];
    if (text === undefined) return undefined;
    if (/^[1-9]\d*$/.test(text)) return Number(text);
    throw new UsageError(`--${name} needs a number above 0, got ${text}`);
  };
  if (positionals.length === 0) throw new UsageError("missing case name");
  return positionals.flatMap((caseName) => {
    if (!Object.hasOwn(cases, caseName)) throw new UsageError(`unknown case ${caseName}`);
    const { workloads = ["default"], nodes = [1], vs = [] } = cases[caseName] ?? {};
    const select = <T>(name: "workload" | "nodes" | "vs", choices: readonly T[]) =>
      values[name]?.split(",").map((text) => {
        const found = choices.find((each) => String(each) === text);
        if (found !== undefined) return found;
        throw new UsageError(
          `${caseName} does not support --${name} ${text}; use ${choices.join(", ")}`,
        );
      });
    // A case without workloads may share its servers with a case that has some.
    const isExempt = positionals.length > 1 && cases[caseName]?.workloads === undefined;
    const systems =
      select("vs", [...vs, "none" as const]) ??
      (baseline || vs[0] === "baseline" ? [] : vs.slice(0, 1));
    if (baseline !== undefined) {
      if (!vs.includes("baseline")) throw new UsageError(`${caseName} does not support --baseline`);
      systems.push("baseline");
    }
    return (select("nodes", nodes) ?? nodes).map((size) => ({
      caseName,
      workloads: (isExempt ? undefined : select("workload", workloads)) ?? workloads,
      nodes: size,
      systems: systems.filter((name) => name !== "none"),
      executable: executable && resolve(executable),
      baseline: baseline && resolve(baseline),
      pairs: number("pairs") ?? (quick ? 1 : 5),
      count: number("count"),
      warmUpSeconds: number("warm-up") ?? (quick ? 0 : undefined),
      settings: values.set ?? [],
      gateTries: number("gate") ?? (quick ? 0 : 3),
      quick,
    }));
  });
}
