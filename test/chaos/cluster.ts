// `bun test/chaos/cluster.ts --nodes 3 --strategy per_partition --faults kill=20,network=10`
// injects faults into a cluster of real processes under load. Every acknowledged record must be
// readable exactly once and in order. Requires root. Prints a JSON summary and exits with 1 on a
// violation. `--secure` turns on TLS, logins, ACLs and quotas, and rotates the CA, the certificates
// and the cluster secret between the faults.

import { parseArgs } from "node:util";
import { exitOnSignals } from "../harness/process/child.ts";
import { until } from "../harness/until.ts";
import { type FaultName, faultNames, Faults, faultDescriptions } from "./cluster/faults.ts";
import { ClusterLoad } from "./cluster/load.ts";
import { Members } from "./cluster/members.ts";
import { enterNamespace } from "./cluster/network.ts";
import { Verdict } from "./history.ts";
import { Random } from "./payload.ts";

/** Faults injected before the topic is read back and verified. */
const faultsPerRound = 10;
/** Each round starts with this much fault-free load, to measure baseline throughput. */
const baselineMs = 2_000;
const recoveryMsMax = 120_000;

const { values } = parseArgs({
  options: {
    nodes: { type: "string", default: "3" },
    strategy: { type: "string", default: "per_partition" },
    durability: { type: "string", default: "fsync" },
    faults: { type: "string", default: faultNames.map((name) => `${name}=2`).join(",") },
    seed: { type: "string", default: String(Date.now() % 2 ** 31) },
    secure: { type: "boolean", default: false },
    help: { type: "boolean", default: false },
  },
});

if (values.help) {
  for (const name of faultNames) console.log(`${name.padEnd(10)}${faultDescriptions[name]}`);
  process.exit(0);
}

/** Parses `--faults` and shuffles the result by seed. */
function planFaults(text: string, random: Random): FaultName[] {
  const all: FaultName[] = [];
  for (const part of text.split(",")) {
    const [name, count] = part.split("=");
    const known = faultNames.find((each) => each === name);
    if (known === undefined || !/^\d+$/.test(count ?? "")) {
      console.error(`--faults takes NAME=COUNT,... with the names ${faultNames.join(", ")}`);
      process.exit(2);
    }
    for (let i = 0; i < Number(count); i += 1) all.push(known);
  }
  for (let i = all.length - 1; i > 0; i -= 1) {
    const other = random.below(i + 1);
    const [a, b] = [all[i], all[other]];
    if (a !== undefined && b !== undefined) [all[i], all[other]] = [b, a];
  }
  return all;
}

await enterNamespace();
exitOnSignals();
const seed = Number(values.seed);
const random = new Random(seed);
const injections = planFaults(values.faults, random);
const verdict = new Verdict();
const members = await Members.start(
  Number(values.nodes),
  {
    "replication.copyset_strategy": values.strategy,
    "replication.durability": values.durability,
  },
  { isSecure: values.secure },
);
const faults = new Faults(members, random);
/** With durability `os`, unsynced records may be lost when all nodes lose power. */
const mayLose = values.durability === "os" && injections.includes("blackout");
const gapsMs: number[] = [];
let [acked, checked, baselineRate, faultRate] = [0, 0, 0, 0];

let lossEvents = 0;

async function round(number: number, roundFaults: readonly FaultName[]): Promise<void> {
  const topic = `round-${number}`;
  const wasClean = verdict.clean;
  faults.startRound();
  const tolerated = new Verdict();
  const roundVerdict = mayLose ? tolerated : verdict;
  const load = await ClusterLoad.start(members.clientOptions, topic, seed + number, roundVerdict);
  await until("the load runs", () => load.ackedByPartition.every((count) => count > 0));
  const baselineStart = load.acked;
  await Bun.sleep(baselineMs);
  baselineRate += (load.acked - baselineStart) / (baselineMs / 1000);
  const [faultStart, since] = [load.acked, performance.now()];
  for (const name of roundFaults) {
    await members.security?.rotate(members.all.map(({ server }) => server));
    await faults.inject(name);
    const healedMs = performance.now();
    const before = load.ackedByPartition;
    await until(
      `every partition accepts records after ${name}`,
      () => {
        if (!mayLose) load.check();
        return load.ackedByPartition.every((count, i) => count > (before[i] ?? 0));
      },
      recoveryMsMax,
    );
    gapsMs.push(performance.now() - healedMs);
  }
  faultRate += (load.acked - faultStart) / ((performance.now() - since) / 1000);
  if (mayLose) await load.abandon();
  else checked += await load.finish();
  verdict.addViolation("reordered", tolerated.messages.join(", "), tolerated.violations.reordered);
  for (const { server } of members.all)
    lossEvents += [...server.log().matchAll(/"event":"records-(may-be-)?lost"/g)].length;
  acked += load.acked;
  const isFirstViolation = wasClean && !verdict.clean;
  const state = verdict.clean ? "clean" : "VIOLATIONS";
  console.error(`round ${number}: ${roundFaults.join(" ")}: ${load.acked} acknowledged, ${state}`);
  if (isFirstViolation) console.error(`node logs: ${members.saveLogs(`cluster-${seed}`)}`);
}

let message = "";
try {
  for (let at = 0; at < injections.length; at += faultsPerRound)
    await round(at / faultsPerRound + 1, injections.slice(at, at + faultsPerRound));
} catch (error) {
  message = error instanceof Error ? error.message : String(error);
  members.printLogs();
} finally {
  await members.dispose();
}
gapsMs.sort((a, b) => a - b);
const { nodes, strategy, durability } = values;
const summary = {
  ...{ name: "cluster", seed, nodes: Number(nodes), strategy, durability },
  injections: Object.fromEntries(faults.counts),
  ...{
    acked,
    checked,
    rotationSteps: members.security?.completedSteps ?? 0,
    lossesLogged: lossEvents,
    relativeThroughput: Number((faultRate / baselineRate).toFixed(2)),
  },
  recoveredMsMedian: Math.round(gapsMs[Math.floor(gapsMs.length / 2)] ?? 0),
  recoveredMsMax: Math.round(gapsMs.at(-1) ?? 0),
  ...verdict.violations,
  messages: message === "" ? verdict.messages : [message, ...verdict.messages],
};
console.log(JSON.stringify(summary));
process.exit(verdict.clean && message === "" ? 0 : 1);
