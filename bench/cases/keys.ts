// Reads and conditional writes by key in a ledger of `--count` records, ten million by default, in Pyralog,
// NATS JetStream and PostgreSQL. All workloads share one load of the ledger (load/ledgers.ts).
//
//   history       one reader gets the 100 records of an account; also reports the size of the index
//   uncached      one reader gets a key's newest record, after the system's files have left the page cache
//   newest        64 readers do that, with warm caches
//   conditional   64 writers use the version of a key's last write, and again in a ledger of 100,000 keys
//   crash         Pyralog's first read after its leader was killed

import { elementAt } from "../../src/base/arrays.ts";
import { Client } from "../../src/client/client.ts";
import { treeOf } from "../../test/harness/process/proc.ts";
import { run } from "../../test/harness/tools/tools.ts";
import { until } from "../../test/harness/until.ts";
import { startCpuMeter, threadCpuSeconds } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures, type Side, warmUpJit } from "../harness/rounds.ts";
import { leaderOf, type Server, withServers } from "../harness/servers.ts";
import { UsageError } from "../harness/usage_error.ts";
import { fillLedger, historyLength, Layout, type Ledger } from "../load/ledgers.ts";
import type { System } from "../systems/system.ts";

export const keyWorkloads = ["history", "uncached", "newest", "conditional", "crash"];

const clientCount = 64;
const uncachedReads = 20;
/** NATS drops a block from its own cache after ten idle seconds. */
const natsCacheMs = 11_000;

export interface Target extends Server {
  readonly layout: Layout;
  readonly ledger: Ledger;
}

export async function benchKeys(options: Options): Promise<void> {
  const count = options.count ?? (options.quick ? 100_000 : 10_000_000);
  if (count < 1000) throw new UsageError("keys needs a --count of at least 1000");
  if (options.nodes > 1 && options.systems.includes("postgres"))
    throw new UsageError("postgres runs on one node; add --nodes 1");
  await withServers(options, async (own, others) => {
    await using cleanup = new AsyncDisposableStack();
    const fill = async (layout: Layout, suffix = ""): Promise<Target[]> => {
      const targets: Target[] = [];
      for (const { name, system } of [own, ...others]) {
        const startMs = performance.now();
        const ledger = await fillLedger(system, layout, cleanup);
        const seconds = Math.round((performance.now() - startMs) / 1000);
        console.error(`${name} has stored ${layout.count} records in ${seconds} s`);
        targets.push({ name: name + suffix, system, layout, ledger });
      }
      return targets;
    };
    const targets = await fill(new Layout("ledger", count));
    const sidesOf = async (workload: string): Promise<Side[]> => {
      if (workload === "history") return targets.map((each) => historySide(each, options));
      if (workload === "uncached") return targets.map(uncachedSide);
      if (workload === "newest") return targets.map((each) => newestSide(each, options));
      if (workload === "crash") return [crashSide(elementAt(targets, 0))];
      const small = await fill(new Layout("small", 100_000), "-small");
      return [...targets, ...small].map((each) => conditionalSide(each, options));
    };
    for (const workload of keyWorkloads.filter((each) => options.workloads.includes(each))) {
      const sides = await sidesOf(workload);
      if (workload !== "uncached" && workload !== "crash") await warmUpJit(sides, options, 3);
      await compare(sides, options, workload);
    }
  });
}

export async function expectRecords(read: Promise<number>, count: number): Promise<void> {
  if ((await read) !== count) throw new Error(`a read has ${await read} records, not ${count}`);
}

export function readNewest({ ledger, layout }: Target): Promise<void> {
  return expectRecords(ledger.readNewest(`k${layout.randomSingle()}`), 1);
}

/** Each of the clients awaits one operation before it starts the next. */
export async function measure(
  system: System,
  { quick }: Options,
  length: number,
  operate: (client: number) => Promise<void>,
): Promise<Figures> {
  const meter = startCpuMeter(system);
  const startMs = performance.now();
  let count = 0;
  const loop = async (client: number): Promise<void> => {
    for (; performance.now() < startMs + (quick ? 500 : 1200); count += 1) await operate(client);
  };
  await Promise.all(Array.from({ length }, (_, client) => loop(client)));
  const ms = performance.now() - startMs;
  const cpu = meter();
  return {
    operations_per_s: (1000 * count) / ms,
    cpu_us_per_operation: (1e6 * cpu.seconds) / count,
    jit_share: cpu.jitShare,
  };
}

function historySide({ name, system, layout, ledger }: Target, options: Options): Side {
  const read = () => expectRecords(ledger.readHistory(layout.randomAccount()), historyLength);
  return {
    name,
    measure: async () => ({
      ...(await measure(system, options, 1, read)),
      index_bytes_per_record: (ledger.indexBytes ?? 0) / layout.count,
      rss_mb: system.rssBytes() / 1e6,
    }),
  };
}

/** The files are read first, because `uncached` has evicted them. */
function newestSide(target: Target, options: Options): Side {
  return {
    name: target.name,
    async prepare(round) {
      if (round === -1) forEachFile(target.system, ["of=/dev/null", "bs=1M"]);
    },
    measure: () => measure(target.system, options, clientCount, () => readNewest(target)),
  };
}

function forEachFile({ members }: System, ddOperands: readonly string[]): void {
  const dd = ["dd", "if={}", "status=none", ...ddOperands];
  // A file may be deleted meanwhile. `find` ignores the exit code of `dd`.
  const files = ["-ignore_readdir_race", "-type", "f", "-size", "+64k"];
  for (const { dataDir } of members) run(["find", dataDir, ...files, "-exec", ...dd, ";"], dataDir);
}

function uncachedSide(target: Target): Side {
  const { name, system } = target;
  // These few reads take less than the kernel's tick, in which it counts the time of a process.
  const cpuSeconds = () =>
    system.members
      .flatMap(({ pid }) => treeOf(pid).flatMap((each) => [...threadCpuSeconds(each).values()]))
      .reduce((sum, { seconds }) => sum + seconds, 0);
  return {
    name,
    async prepare() {
      if (name.startsWith("nats")) await Bun.sleep(natsCacheMs);
      run(["sync"], system.dataDir);
      forEachFile(system, ["iflag=nocache", "count=0"]);
    },
    async measure() {
      const startCpu = cpuSeconds();
      const startMs = performance.now();
      for (let i = 0; i < uncachedReads; i += 1) await readNewest(target);
      return {
        latency_ms: (performance.now() - startMs) / uncachedReads,
        cpu_us_per_operation: (1e6 * (cpuSeconds() - startCpu)) / uncachedReads,
      };
    },
  };
}

export function conditionalSide({ name, system, layout, ledger }: Target, options: Options): Side {
  const versions = new Map<number, string>();
  const write = async (client: number): Promise<void> => {
    let n = layout.randomSingle();
    // No two clients share a key, so there are no conflicts.
    while (n % clientCount !== client) n = layout.randomSingle();
    versions.set(n, await ledger.write(`k${n}`, versions.get(n) ?? ledger.versionOf(n)));
  };
  return { name, measure: () => measure(system, options, clientCount, write) };
}

/** A single node is restarted, and counts as elected once it responds. */
function crashSide({ name, system, layout }: Target): Side {
  const { members } = system;
  return {
    name,
    async measure() {
      const victim = await leaderOf(system, layout.name);
      const { address } = members.find((each) => each !== victim) ?? victim;
      const killedAt = performance.now();
      victim.kill("SIGKILL");
      await until("the leader has exited", () => !victim.isRunning());
      if (members.length === 1) await victim.restart();
      const isElected = async () =>
        (await leaderOf({ ...system, address }, layout.name).catch(() => null))?.isRunning();
      await until("the partition has a leader", async () => (await isElected()) === true);
      const electedAt = performance.now();
      await using client = new Client({ bootstrap: [address] });
      const { records } = await client.topic(layout.name).read({ key: layout.randomAccount() });
      const readMs = performance.now() - electedAt;
      if (records.length !== historyLength) throw new Error("the history is incomplete");
      if (members.length > 1) await victim.restart().then(() => Bun.sleep(3000));
      return { election_ms: electedAt - killedAt, first_read_ms: readMs };
    },
  };
}
