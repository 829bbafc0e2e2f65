// The simulator's command line: `bun run sim --help`. See test/sim/README.md.

import { availableParallelism } from "node:os";
import { Command, InvalidArgumentError, Option } from "commander";
import { plantedBugs, recordSeed } from "./mutants/catalog.ts";
import { Checkpoint } from "./mutants/checkpoint.ts";
import { BugNotFound, findBug } from "./mutants/find.ts";
import { limitNames } from "./portions.ts";
import { commandOf, type Overrides, type SimulatorName, simulators } from "./simulators.ts";

function parseCount(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError("Expected a non-negative integer.");
  return Number(text);
}

function parseOverride(text: string, previous: Overrides): Overrides {
  const [, name, value] = /^([^=]+)=(.*)$/.exec(text) ?? [];
  if (name === undefined || value === undefined)
    throw new InvalidArgumentError("Expected NAME=VALUE.");
  return { ...previous, [name]: /^[\d.]+$/.test(value) ? Number(value) : value };
}

const program = new Command("bun run sim")
  .description("Runs one simulation per seed. Exits with 1 if an invariant is violated.")
  .addOption(new Option("--of <simulator>").choices(Object.keys(simulators)).default("cluster"))
  .option("--seed <n>", "the first seed (default: 1)", parseCount)
  .option("--seeds <n>", "number of seeds (default: 100, or 1 with --seed)", parseCount)
  .option("--minutes <n>", "run seeds for this long", parseCount)
  .option("--set <name=value>", "fix a parameter, such as nodes=50 (repeatable)", parseOverride, {})
  .option("--trace", "print faults, log events and client requests")
  .option("--keep-going", "report every failing seed instead of stopping at the first")
  .option(
    "--require-limits",
    "run up to four times as many seeds until every limit is reached, or fail",
  )
  .option("--bug <names...>", "plant bugs and find them: bug names, a simulator name, or all")
  .option("--record", "with --bug, save the seeds that found the bugs; a repeated run continues")
  .option("--cpu-seconds <n>", "with --bug, how long to search for each bug", parseCount, 60)
  .option("--jobs <n>", "with --bug, the number of processes", parseCount, availableParallelism())
  .option("--shrink <file>", "with --of replication, save a minimized failing run")
  .option("--replay <file>", "repeat a run saved by --shrink")
  .parse();

const options = program.opts<{
  of: SimulatorName;
  seed?: number;
  seeds?: number;
  minutes?: number;
  set: Overrides;
  trace?: true;
  keepGoing?: true;
  requireLimits?: true;
  bug?: string[];
  record?: true;
  cpuSeconds: number;
  jobs: number;
  shrink?: string;
  replay?: string;
}>();
const trace = options.trace ? (line: string) => console.log(line) : null;

async function reportFailure(seed: number, error: unknown): Promise<void> {
  process.exitCode = 1;
  console.error(`seed ${seed}: ${String(error)}`);
  if (options.keepGoing) return;
  if (error instanceof Error) console.error(error.stack?.replace(/^.*\n/, ""));
  console.error(`reproduce: ${commandOf(options.of, seed, options.set)}`);
  if (options.shrink === undefined) return;
  (await import("./component/replication/run.ts")).saveShrunk(seed, options.set, options.shrink);
}

async function runSeeds(): Promise<void> {
  const simulate = await simulators[options.of]();
  const firstSeed = options.seed ?? 1;
  const defaultSeeds = options.seed === undefined ? 100 : 1;
  const seedsMax = options.seeds ?? (options.minutes === undefined ? defaultSeeds : Infinity);
  const deadline = performance.now() + (options.minutes ?? Infinity) * 60_000;
  const summary = { simulator: options.of, firstSeed, seeds: 0, violations: 0, traceHash: 0 };
  const totals: Record<string, unknown> = {};
  const failedSeeds: number[] = [];
  const seedsByLimit = new Map<string, number>(limitNames.map((name) => [name, 0]));
  const findMissed = (): string[] => [
    ...limitNames.filter((name) => seedsByLimit.get(name) === 0),
    // Two checks that only a part of the runs can make.
    ...["drainsFinished", "unfencedReplicas"].filter((name) => !(name in totals)),
  ];
  // One seed in fifty reaches the rarest limits, so a range of seeds can miss them by chance.
  const needsMore = (): boolean =>
    options.requireLimits === true && summary.seeds < 4 * seedsMax && findMissed().length > 0;
  while ((summary.seeds < seedsMax || needsMore()) && performance.now() < deadline) {
    const seed = firstSeed + summary.seeds++;
    try {
      const { traceHash, ...counters } = simulate(seed, options.set, trace);
      summary.traceHash = (Math.imul(summary.traceHash, 31) + traceHash) >>> 0;
      for (const name of counters.limitsReached ?? [])
        seedsByLimit.set(name, (seedsByLimit.get(name) ?? 0) + 1);
      for (const [name, value] of Object.entries<unknown>(counters)) {
        // Numbers are summed, and choices such as the strategy are counted by value.
        if (seedsMax === 1) totals[name] = value;
        else if (typeof value === "number") totals[name] = Number(totals[name] ?? 0) + value;
        else if (typeof value === "string") totals[value] = Number(totals[value] ?? 0) + 1;
      }
    } catch (error) {
      summary.violations += 1;
      failedSeeds.push(seed);
      await reportFailure(seed, error);
      if (!options.keepGoing) return;
    }
    if (summary.seeds % 500 === 0) console.error(`${summary.seeds} seeds`);
  }
  const { user, system } = process.cpuUsage();
  const cpuSeconds = Math.round((user + system) / 1e5) / 10;
  if (options.of === "cluster" && seedsMax > 1)
    totals["seedsByLimit"] = Object.fromEntries(seedsByLimit);
  console.log(JSON.stringify({ ...summary, failedSeeds, cpuSeconds, ...totals }));
  const missed = findMissed();
  if (options.requireLimits && missed.length > 0)
    program.error(`no seed reached ${missed.join(", ")}; see test/sim/portions.ts`);
}

async function runBugs(selectors: readonly string[]): Promise<void> {
  const bugs = selectors.flatMap((selector) => {
    const found = plantedBugs.filter((bug) => ["all", bug.simulator, bug.name].includes(selector));
    if (found.length === 0) program.error(`no planted bug "${selector}" in test/sim/mutants`);
    return found;
  });
  const source = ["src", "proto", "test/sim", ":!*.test.ts", ":!test/sim/mutants/seeds.json"];
  const checkpoint = options.record ? new Checkpoint("seeds", source) : null;
  const saved = checkpoint?.read() ?? {};
  const remaining = new Set(bugs.filter(({ name, seed }) => saved[`${name} found`] !== seed));
  const queue = [...remaining].values();
  const work = async (): Promise<void> => {
    for (const bug of queue) {
      try {
        const from = saved[`${bug.name} next`] ?? 1;
        const to = from - 1 + (options.seeds ?? bug.seedsMax);
        const { seed, violation } = await findBug(bug, {
          from,
          to,
          cpuMs: 1000 * options.cpuSeconds,
        });
        const drift = seed === bug.seed ? "" : ` (was ${bug.seed})`;
        console.log(`${bug.name}: seed ${seed}${drift}: ${violation.slice(0, 160)}`);
        if (options.record) recordSeed(bug.name, seed);
        checkpoint?.save(`${bug.name} found`, seed);
        remaining.delete(bug);
      } catch (error) {
        if (error instanceof BugNotFound) checkpoint?.save(`${bug.name} next`, error.nextSeed);
        console.log(`${bug.name}: NOT FOUND: ${String(error)}`);
      }
    }
  };
  await Promise.all(Array.from({ length: options.jobs }, work));
  const names = [...remaining].map(({ name }) => name);
  console.log(`${bugs.length - names.length} found, ${names.length} remaining ${names.join(" ")}`);
  if (names.length > 0) process.exitCode = 1;
}

if (options.shrink !== undefined && options.of !== "replication")
  program.error("--shrink requires --of replication");
if (options.replay !== undefined) {
  const { replay } = await import("./component/replication/run.ts");
  console.log(JSON.stringify(replay(options.replay, trace)));
} else if (options.bug === undefined) await runSeeds();
else await runBugs(options.bug);
