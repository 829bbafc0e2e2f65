// The cost of erasure in a ledger of `--count` records, ten million by default (load/ledgers.ts). One ledger is
// measured before and after it becomes erasable, so each step runs once, in this order:
//
//   1. reads and conditional writes by key, and the latency of single writes
//   2. the first pass, which moves every record into chunks
//   3. the erasure of some accounts, and its pass, which rewrites every chunk, with those writes beside it
//   4. the reads and conditional writes again
//
// `pass_mb_per_cpu_s` is the size of the ledger over the CPU time of all nodes, less that of the single writes.

import { Client } from "../../src/client/client.ts";
import { keyErasureConfig } from "../../src/contracts/operations/keys.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures, type Side, warmUpJit } from "../harness/rounds.ts";
import { withServers } from "../harness/servers.ts";
import { median, percentile } from "../harness/stats.ts";
import { UsageError } from "../harness/usage_error.ts";
import { fillLedger, historyLength, Layout } from "../load/ledgers.ts";
import { conditionalSide, expectRecords, measure, readNewest, type Target } from "./keys.ts";

const erasedCount = 20;
const rounds = 3;
const writePauseMs = 2;
const passTimeoutMs = 600_000;

export async function benchErasure(options: Options): Promise<void> {
  const count = options.count ?? (options.quick ? 100_000 : 10_000_000);
  if (count < 100_000) throw new UsageError("erasure needs a --count of at least 100000");
  const settings = ["kafka.log_cleaner_backoff_ms=500", ...options.settings];
  await withServers({ ...options, settings }, async (server) => {
    await using cleanup = new AsyncDisposableStack();
    const layout = new Layout("ledger", count);
    const target = { ...server, layout, ledger: await fillLedger(server.system, layout, cleanup) };
    const client = cleanup.use(new Client({ bootstrap: [server.system.address] }));
    const measureRun = () => measureErasure(target, client, options);
    await compare([{ name: server.name, measure: measureRun }], { ...options, pairs: 1 });
  });
}

async function measureErasure(target: Target, client: Client, options: Options): Promise<Figures> {
  const { layout } = target;
  const topic = client.topic(layout.name);
  const sides = keySides(target, options);
  const before = await measureRates(sides, options);
  const idleEndMs = performance.now() + (options.quick ? 1000 : 5000);
  const idle = await writeUntil(target, client, () => performance.now() > idleEndMs);

  const configs = { [keyErasureConfig]: "true", "max.compaction.lag.ms": "10000" };
  await client.admin.configureTopic(layout.name, configs);
  const first = await writeUntil(target, client, (cleanedTo) => cleanedTo >= layout.count);

  const eraseMs: number[] = [];
  // The first call also opens connections, and gets a producer ID.
  await topic.erase({ key: "unknown" });
  for (let account = 0; account < erasedCount; account += 1) {
    const startMs = performance.now();
    await topic.erase({ key: `a${account}` });
    eraseMs.push(performance.now() - startMs);
  }
  const { offset } = await topic.send("last", { key: "last" });
  const pass = await writeUntil(target, client, (cleanedTo) => cleanedTo >= offset);
  const { state } = await topic.erasure({ key: "a0" });
  if (state !== "removed" && state !== "erased") throw new Error(`the pass has left a0 ${state}`);

  await client.admin.configureTopic(layout.name, { "max.compaction.lag.ms": null });
  const after = await measureRates(sides, options);
  const idleCpuShare = idle.cpuSeconds / idle.seconds;
  const rateOf = ({ bytes, cpuSeconds, seconds }: typeof pass): number =>
    bytes / 1e6 / (cpuSeconds - idleCpuShare * seconds);
  const figures: Record<string, number> = {
    erase_median_ms: median(eraseMs),
    erase_max_ms: Math.max(...eraseMs),
    first_pass_mb_per_cpu_s: rateOf(first),
    pass_mb_per_cpu_s: rateOf(pass),
    write_p99_ms: percentile(idle.latencies, 0.99),
    write_p99_in_first_pass_ms: percentile(first.passLatencies, 0.99),
    write_p99_in_pass_ms: percentile(pass.passLatencies, 0.99),
  };
  for (const { name } of sides) {
    figures[`${name}_per_s`] = before.get(name) ?? Number.NaN;
    figures[`${name}_erasable_per_s`] = after.get(name) ?? Number.NaN;
  }
  return figures;
}

function keySides(target: Target, options: Options): Side[] {
  const { system, layout, ledger } = target;
  const readHistory = (): Promise<void> => {
    const account = erasedCount + Math.floor(Math.random() * (layout.accountCount - erasedCount));
    return expectRecords(ledger.readHistory(`a${account}`), historyLength);
  };
  return [
    { name: "history", measure: () => measure(system, options, 1, readHistory) },
    { name: "newest", measure: () => measure(system, options, 64, () => readNewest(target)) },
    { ...conditionalSide(target, options), name: "conditional" },
  ];
}

/** The median operations per second of each side. */
async function measureRates(
  sides: readonly Side[],
  options: Options,
): Promise<Map<string, number>> {
  await warmUpJit(sides, options, options.quick ? 0 : 2);
  const medians = new Map<string, number>();
  for (const side of sides) {
    const rates: number[] = [];
    for (let round = 0; round < (options.quick ? 1 : rounds); round += 1)
      rates.push((await side.measure(round))["operations_per_s"] ?? Number.NaN);
    medians.set(side.name, median(rates));
  }
  return medians;
}

/** Writes one record at a time to the ledger, and watches its cleaner. `isDone` gets the end of the complete passes. */
async function writeUntil(
  { system, layout }: Target,
  client: Client,
  isDone: (cleanedTo: number) => boolean,
) {
  const topic = client.topic(layout.name);
  const latencies: number[] = [];
  const passLatencies: number[] = [];
  const state = { isCleaning: false, hasEnded: false, bytes: 0 };
  const write = async (): Promise<void> => {
    for (; !state.hasEnded; await Bun.sleep(writePauseMs)) {
      const sentMs = performance.now();
      await topic.send("x", { key: `w${latencies.length}` });
      latencies.push(performance.now() - sentMs);
      if (state.isCleaning) passLatencies.push(performance.now() - sentMs);
    }
  };
  const meter = startCpuMeter(system);
  const startMs = performance.now();
  const watch = async (): Promise<void> => {
    for (; !state.hasEnded; await Bun.sleep(50)) {
      if (performance.now() > startMs + passTimeoutMs) throw new Error("the pass does not end");
      const [status] = (await client.admin.storage(layout.name)).compaction;
      state.isCleaning = (status?.progressPercent ?? null) !== null;
      state.bytes = status?.cleanBytes ?? 0;
      state.hasEnded = isDone(status?.firstDirtyOffset ?? 0);
    }
  };
  await Promise.all([write(), watch().finally(() => (state.hasEnded = true))]);
  const seconds = (performance.now() - startMs) / 1000;
  return { latencies, passLatencies, seconds, cpuSeconds: meter().seconds, bytes: state.bytes };
}
