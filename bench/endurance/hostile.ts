// Measures how hostile clients affect normal ones, and whether the node recovers afterward.
//
//   bun bench/endurance/hostile.ts [--seconds 8] [--rounds 3] [--idle 10000] [--set section.key=value]...
//
// A native producer and consumer run the same load alternately with and without hostile clients,
// which run in a separate low-priority process (hostile_clients.ts). Prints a JSON summary. Exits
// with 0 if throughput stays above 80%, RSS grows by at most 256 MB, and sockets, memory and
// throughput return to their previous levels.

import { tmpdir } from "node:os";
import { join } from "node:path";
import { Child, exitOnSignals, waitUntil } from "../../test/harness/process/child.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { consume, produce, rdkafkaPerformance } from "../load/rdkafka.ts";
import { describeMachine } from "../../test/harness/process/machine.ts";
import type { System } from "../systems/system.ts";
import { start as startNode } from "../systems/pyralog.ts";
import { socketCount } from "../../test/harness/process/proc.ts";
import { median, rounded } from "../harness/stats.ts";
import { until } from "../../test/harness/until.ts";
import type { HostileCounts } from "./hostile_clients.ts";

const recordBytes = 1024;
const throughputRatioMin = 0.8;
/** Relative to the rounds without hostile clients. */
export const growthMbMax = 256;
/** Allows for the normal clients' sockets and for sockets awaiting garbage collection. */
const socketsSlack = 8;
const sampleMs = 100;
const readyMsMax = 120_000;
const firstCount = 20_000;

export interface HostileOptions {
  readonly seconds: number;
  readonly rounds: number;
  readonly hostileCounts: HostileCounts;
  readonly settings: readonly string[];
}

/** The throughput of the normal clients, in bytes per second. */
interface Throughput {
  readonly produced: number;
  readonly consumed: number;
}

export interface HostileReport {
  readonly attack_produce: number;
  readonly attack_consume: number;
  readonly after_produce: number;
  readonly after_consume: number;
  readonly produce_mb_s: readonly number[];
  readonly consume_mb_s: readonly number[];
  /** Peak RSS without and with hostile clients, and the final RSS. */
  readonly rss_mb: { baseline: number; attack: number; after: number };
  readonly sockets: { before: number; peak: number; after: number };
}

async function work(system: System, topic: string, count: number): Promise<Throughput> {
  const { address } = system;
  const client = await KafkaClient.connect(address);
  await client.createTopic(topic, 1, {});
  client.close();
  const load = { address, topic, sizeBytes: recordBytes, count };
  const write = await produce({ ...load, lingerMs: 5, batchRecords: 10_000, batchBytes: 65_536 });
  const read = await consume({ address, topic, partition: 0, count });
  return { produced: write.bytes / write.seconds, consumed: read.bytes / read.seconds };
}

/** Runs `during` while the hostile clients are connected, then kills them. */
async function withHostiles<T>(
  system: System,
  topic: string,
  hostileCounts: HostileCounts,
  during: () => Promise<T>,
): Promise<T> {
  const program = join(import.meta.dir, "hostile_clients.ts");
  const args = [system.address, topic, JSON.stringify(hostileCounts)];
  const child = new Child({
    command: ["nice", "-n", "19", process.execPath, program, ...args],
    logPath: join(system.folder, "hostile.log"),
  });
  try {
    await waitUntil("hostile clients are connected", child, readyMsMax, () =>
      child.log().endsWith("ready\n") ? true : undefined,
    );
    return await during();
  } finally {
    child.kill("SIGKILL");
    await child.exited;
  }
}

class RssSampler {
  readonly #peer: System;
  readonly #timer: ReturnType<typeof setInterval>;
  readonly rss = { baseline: 0, attack: 0 };
  phase: "baseline" | "attack" = "baseline";

  constructor(system: System) {
    this.#peer = system;
    this.#timer = setInterval(() => this.sample(), sampleMs);
  }

  sample(): void {
    this.rss[this.phase] = Math.max(this.rss[this.phase], this.#peer.rssBytes());
  }

  stop(): void {
    clearInterval(this.#timer);
  }
}

function mb(bytes: number): number {
  return Math.round(bytes / 1e6);
}

/** Runs the scenario. Throws if the node stops serving. */
export async function hostile(options: HostileOptions): Promise<HostileReport> {
  const system = await startNode({ settings: options.settings });
  const sampler = new RssSampler(system);
  try {
    // This warms up the node, sizes the later runs, and fills the topic that hostile clients fetch.
    const first = await work(system, "good-0", firstCount);
    const rate = 1 / (recordBytes / first.produced + recordBytes / first.consumed);
    const count = Math.max(firstCount, Math.round(rate * options.seconds));
    const baseline: Throughput[] = [await work(system, "good-1", count)];
    const before = socketCount(system.pid);
    let peak = before;
    const attack: Throughput[] = [];
    for (let round = 0; round < options.rounds; round += 1) {
      const topic = `attack-${round}`;
      const busy = (): Promise<Throughput> => {
        peak = Math.max(peak, socketCount(system.pid));
        return work(system, topic, count);
      };
      sampler.phase = "attack";
      attack.push(await withHostiles(system, "good-0", options.hostileCounts, busy));
      await until("the node closes the hostile connections", () => {
        return socketCount(system.pid) <= before + socketsSlack;
      });
      sampler.phase = "baseline";
      baseline.push(await work(system, `baseline-${round}`, count));
    }
    sampler.sample();
    const { rss } = sampler;
    return summary(baseline, attack, {
      rss_mb: { baseline: mb(rss.baseline), attack: mb(rss.attack), after: mb(system.rssBytes()) },
      sockets: { before, peak, after: socketCount(system.pid) },
    });
  } finally {
    sampler.stop();
    await system.stop();
  }
}

/** Each round with hostile clients is compared with those before and after it. */
function summary(
  baseline: readonly Throughput[],
  attack: readonly Throughput[],
  rest: Pick<HostileReport, "rss_mb" | "sockets">,
): HostileReport {
  const attackRatio = (of: (throughput: Throughput) => number): number => {
    const ratios = attack.map((throughput, round) => {
      const around = baseline.slice(round, round + 2).map(of);
      return (of(throughput) * around.length) / around.reduce((sum, one) => sum + one, 0);
    });
    return rounded(median(ratios));
  };
  const recoveryRatio = (of: (throughput: Throughput) => number): number => {
    const [first, ...others] = baseline.map(of);
    return rounded(median(others) / (first ?? 1));
  };
  const produced = (throughput: Throughput): number => throughput.produced;
  const consumed = (throughput: Throughput): number => throughput.consumed;
  const interleaved = baseline.flatMap((throughput, round) => [
    throughput,
    ...attack.slice(round, round + 1),
  ]);
  return {
    attack_produce: attackRatio(produced),
    attack_consume: attackRatio(consumed),
    after_produce: recoveryRatio(produced),
    after_consume: recoveryRatio(consumed),
    produce_mb_s: interleaved.map((throughput) => mb(throughput.produced)),
    consume_mb_s: interleaved.map((throughput) => mb(throughput.consumed)),
    ...rest,
  };
}

function isWithinLimits(report: HostileReport): boolean {
  const { rss_mb, sockets } = report;
  return (
    Math.min(report.attack_produce, report.attack_consume) >= throughputRatioMin &&
    Math.min(report.after_produce, report.after_consume) >= throughputRatioMin &&
    rss_mb.attack - rss_mb.baseline <= growthMbMax &&
    rss_mb.after - rss_mb.baseline <= growthMbMax / 4 &&
    sockets.after <= sockets.before + socketsSlack
  );
}

function parse(args: readonly string[]): HostileOptions {
  const values = new Map<string, string>();
  const settings: string[] = [];
  for (let index = 0; index < args.length; index += 2) {
    const name = args[index] ?? "";
    const value = args[index + 1];
    if (value === undefined) throw new Error(`${name} needs a value`);
    if (name === "--set") settings.push(value);
    else values.set(name, value);
  }
  const number = (name: string, fallback: number): number => Number(values.get(name) ?? fallback);
  const hostileCounts = {
    idle: number("--idle", 10_000),
    slow: number("--slow", 300),
    half: number("--half", 100),
    unread: number("--unread", 50),
    floods: number("--floods", 4),
    malformed: number("--malformed", 20),
  };
  return {
    seconds: number("--seconds", 8),
    rounds: number("--rounds", 3),
    hostileCounts,
    settings,
  };
}

async function main(args: readonly string[]): Promise<number> {
  const options = parse(args);
  rdkafkaPerformance();
  const report = await hostile(options);
  const passed = isWithinLimits(report);
  console.log(
    JSON.stringify({
      case: "hostile",
      passed,
      ...report,
      hostileCounts: options.hostileCounts,
      ...describeMachine(tmpdir()),
      command: ["bun bench/endurance/hostile.ts", ...args].join(" "),
    }),
  );
  return passed ? 0 : 1;
}

if (import.meta.main) {
  exitOnSignals();
  process.exit(await main(process.argv.slice(2)));
}
