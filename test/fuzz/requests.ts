// Fuzzes a whole node with plausible and mutated requests of every advertised API and version,
// through the production path from the frame decoder to the broker.
//
//   bun test/fuzz/requests.ts [--count 100000] [--seed N] [--only INDEX]
//
// Invariants for any input:
// - The node stays up, and either responds in order with valid responses or disconnects.
// - It disconnects only after undecodable bytes or a failed Produce with acks=0.
// - It allocates at most four times the bytes received, and decodes no more elements than bytes.
// - No step takes over 100 ms of CPU; a slow step is repeated before it counts.
//
// Prints one line of JSON. On a failure it exits with 1 and prints the minimal steps and the
// command that reproduces them. The node is replaced every `stepsPerRun` steps, which bounds its
// state and the length of a reproduction.

import { NodeCrash } from "./in_process_node.ts";
import { generateStep, pairs } from "./step_generator.ts";
import { Finding } from "./response_checker.ts";
import { FuzzRun, type Step } from "./run.ts";
import { shrink } from "./shrink.ts";

const stepsPerRun = 2000;
/** Steps between progress messages. */
const progressSteps = 1_000_000;
const hangMs = 100;
const hangMessage = `a step takes over ${hangMs} ms`;
/** A step counts as a hang only if it is slow in this many repeats. */
const hangTries = 3;

export interface RequestsReport {
  readonly seed: number;
  readonly requests: number;
  /** Requests that were changed after encoding. */
  readonly mutated: number;
  readonly pairs: number;
  readonly responses: number;
  readonly errors: number;
  readonly closed: number;
  /** Steps that exceeded the limit only once, typically because of garbage collection. */
  readonly slow: number;
}

export interface Failure {
  readonly seed: number;
  readonly index: number;
  readonly message: string;
  readonly steps: readonly Step[];
}

/** Any exception is a failure, not just a `Finding`. */
function describeError(error: unknown): string {
  if (error instanceof Finding) return error.message;
  if (error instanceof NodeCrash) return `the node crashed: ${error.message}`;
  return error instanceof Error ? `thrown: ${error.stack ?? error.message}` : String(error);
}

/** Whether the last step is slow in every repeat on a fresh node. */
function isSlow(steps: readonly Step[]): boolean {
  for (let tries = 0; tries < hangTries; tries += 1) {
    const fuzzRun = new FuzzRun();
    for (const step of steps.slice(0, -1)) fuzzRun.apply(step);
    const before = fuzzRun.spentMs;
    for (const step of steps.slice(-1)) fuzzRun.apply(step);
    if (fuzzRun.spentMs - before <= hangMs) return false;
  }
  return true;
}

/** Runs steps [first, end) of a seed on one fresh node. */
function runSteps(seed: number, first: number, end: number, totals: Totals): Failure | null {
  const fuzzRun = new FuzzRun();
  const steps: Step[] = [];
  let index = first;
  try {
    for (; index < end; index += 1) {
      const step = generateStep(seed, index, fuzzRun.vocabulary);
      steps.push(step);
      const before = fuzzRun.spentMs;
      fuzzRun.apply(step);
      if (step.mutated) totals.mutated += 1;
      if (fuzzRun.spentMs - before <= hangMs) continue;
      if (isSlow(steps)) throw new Finding(hangMessage);
      totals.slow += 1;
    }
  } catch (error) {
    return { seed, index, message: describeError(error), steps };
  }
  totals.responses += fuzzRun.responses;
  totals.errors += fuzzRun.errors;
  totals.closed += fuzzRun.closed;
  return null;
}

interface Totals {
  mutated: number;
  responses: number;
  errors: number;
  closed: number;
  slow: number;
}

/** Runs `count` steps or until the first finding. */
export function fuzzRequests(seed: number, count: number): RequestsReport | Failure {
  const totals: Totals = { mutated: 0, responses: 0, errors: 0, closed: 0, slow: 0 };
  for (let first = 0; first < count; first += stepsPerRun) {
    if (first > 0 && first % progressSteps === 0) console.error(`${first} of ${count} requests`);
    const found = runSteps(seed, first, Math.min(count, first + stepsPerRun), totals);
    if (found !== null) return found;
  }
  return { seed, requests: count, pairs: pairs.length, ...totals };
}

/** Replays the run that contains step `index`, up to and including that step. */
export function fuzzOnly(seed: number, index: number): Failure | null {
  const first = index - (index % stepsPerRun);
  return runSteps(seed, first, index + 1, {
    mutated: 0,
    responses: 0,
    errors: 0,
    closed: 0,
    slow: 0,
  });
}

/** Runs the steps on a fresh node. Returns the failure message, or null. */
function failureOf(steps: readonly Step[]): string | null {
  try {
    const fuzzRun = new FuzzRun();
    for (const step of steps) fuzzRun.apply(step);
  } catch (error) {
    return describeError(error);
  }
  return null;
}

function hangOf(steps: readonly Step[]): string | null {
  return isSlow(steps) ? hangMessage : null;
}

function show(found: Failure): void {
  console.log(JSON.stringify({ fuzz: "requests", seed: found.seed, found: found.index }));
  console.log(
    `${found.message}\n\nreproduce: bun test/fuzz/requests.ts --seed ${found.seed} --only ${found.index}`,
  );
  const reproduce = found.message === hangMessage ? hangOf : failureOf;
  const minimal = shrink(found.steps, found.message, reproduce);
  console.log(`${minimal.length} of ${found.steps.length} steps are enough:`);
  for (const { connection, chunks, ...rest } of minimal) {
    const hex = chunks.map((chunk) => Buffer.from(chunk).toString("hex")).join(" | ");
    console.log(`  connection ${connection} ${JSON.stringify(rest)}\n    ${hex}`);
  }
}

function main(args: readonly string[]): number {
  const value = (name: string): number | null => {
    const at = args.indexOf(name);
    return at < 0 ? null : Number(args[at + 1]);
  };
  const seed = value("--seed") ?? Math.floor(Math.random() * 2 ** 31);
  const only = value("--only");
  const started = performance.now();
  const report =
    only === null ? fuzzRequests(seed, value("--count") ?? 100_000) : fuzzOnly(seed, only);
  if (report === null) {
    console.log(JSON.stringify({ fuzz: "requests", seed, only, found: null }));
    return 0;
  }
  if ("message" in report) {
    show(report);
    return 1;
  }
  const seconds = (performance.now() - started) / 1000;
  console.log(
    JSON.stringify({
      fuzz: "requests",
      ...report,
      seconds: Math.round(seconds),
      per_second: Math.round(report.requests / seconds),
      rss_mb: Math.round(process.memoryUsage.rss() / 2 ** 20),
    }),
  );
  return 0;
}

if (import.meta.main) process.exit(main(process.argv.slice(2)));
