// `bun test/chaos/cluster.ts --nodes 3 --strategy per_partition --faults kill=20,network=10`: a cluster
// of real processes under load and disasters. Every record that was acknowledged has to be there, once
// and in order, whoever reads it. Needs root. One line of JSON on stdout; exit code 1 when a promise
// was broken.

import { parseArgs } from "node:util";
import { exitOnSignals } from "../harness/child.ts";
import { until } from "../harness/until.ts";
import { type FaultName, faultNames, Faults, faultWords } from "./cluster/faults.ts";
import { ClusterLoad } from "./cluster/load.ts";
import { Members } from "./cluster/members.ts";
import { enterNamespace } from "./cluster/network.ts";
import { Verdict } from "./history.ts";
import { Random } from "./payload.ts";

/** Strikes on one topic before everything is read and judged. */
const strikesPerRound = 10;
/** Load without a fault at the begin of a round: what the rest is compared with. */
const calmMs = 2_000;
const recoveryMsMax = 120_000;

const { values } = parseArgs({
  options: {
    nodes: { type: "string", default: "3" },
    strategy: { type: "string", default: "per_partition" },
    durability: { type: "string", default: "fsync" },
    faults: { type: "string", default: faultNames.map((name) => `${name}=2`).join(",") },
    seed: { type: "string", default: String(Date.now() % 2 ** 31) },
    help: { type: "boolean", default: false },
  },
});

if (values.help) {
  for (const name of faultNames) console.log(`${name.padEnd(10)}${faultWords[name]}`);
  process.exit(0);
}

/** The strikes that were asked for, in an order that the seed chooses. */
function planned(text: string, random: Random): FaultName[] {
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
const strikes = planned(values.faults, random);
const verdict = new Verdict();
const members = await Members.start(Number(values.nodes), {
  "replication.copyset_strategy": values.strategy,
  "replication.durability": values.durability,
});
const faults = new Faults(members, random);
/** Nobody promises what no node has synced, once the power of all of them is gone. */
const mayLose = values.durability === "os" && strikes.includes("blackout");
const gapsMs: number[] = [];
let [acked, checked, calmRate, stormRate] = [0, 0, 0, 0];

let announced = 0;

async function round(number: number, some: readonly FaultName[]): Promise<void> {
  const topic = `round-${number}`;
  const wasClean = verdict.clean;
  faults.renew();
  const unjudged = new Verdict();
  const judge = mayLose ? unjudged : verdict;
  const load = await ClusterLoad.start(members.addresses, topic, seed + number, judge);
  await until("the load runs", () => load.ackedByPartition.every((count) => count > 0));
  const calmFrom = load.acked;
  await Bun.sleep(calmMs);
  calmRate += (load.acked - calmFrom) / (calmMs / 1000);
  const [stormFrom, since] = [load.acked, performance.now()];
  for (const name of some) {
    await faults.strike(name);
    const mended = performance.now();
    const before = load.ackedByPartition;
    await until(
      `every partition takes records after ${name}`,
      () => {
        if (!mayLose) load.check();
        return load.ackedByPartition.every((count, i) => count > (before[i] ?? 0));
      },
      recoveryMsMax,
    );
    gapsMs.push(performance.now() - mended);
  }
  stormRate += (load.acked - stormFrom) / ((performance.now() - since) / 1000);
  if (mayLose) await load.abandon();
  else checked += await load.finish();
  verdict.fault("reordered", unjudged.words.join(", "), unjudged.faults.reordered);
  for (const { server } of members.all)
    announced += [...server.log().matchAll(/"event":"records-(may-be-)?lost"/g)].length;
  acked += load.acked;
  const isNews = wasClean && !verdict.clean;
  const state = verdict.clean ? "clean" : "FAULTS";
  console.error(`round ${number}: ${some.join(" ")}: ${load.acked} acknowledged, ${state}`);
  if (isNews) console.error(`what the nodes said: ${members.keepLogs(`cluster-${seed}`)}`);
}

let words = "";
try {
  for (let at = 0; at < strikes.length; at += strikesPerRound)
    await round(at / strikesPerRound + 1, strikes.slice(at, at + strikesPerRound));
} catch (error) {
  words = error instanceof Error ? error.message : String(error);
  members.tellLogs();
} finally {
  await members.dispose();
}
gapsMs.sort((a, b) => a - b);
const { nodes, strategy, durability } = values;
const summary = {
  ...{ name: "cluster", seed, nodes: Number(nodes), strategy, durability },
  strikes: Object.fromEntries(faults.counts),
  ...{
    acked,
    checked,
    lossesAnnounced: announced,
    shareOfCalm: Number((stormRate / calmRate).toFixed(2)),
  },
  recoveredMsMedian: Math.round(gapsMs[Math.floor(gapsMs.length / 2)] ?? 0),
  recoveredMsMax: Math.round(gapsMs.at(-1) ?? 0),
  ...verdict.faults,
  words: words === "" ? verdict.words : [words, ...verdict.words],
};
console.log(JSON.stringify(summary));
process.exit(verdict.clean && words === "" ? 0 : 1);
