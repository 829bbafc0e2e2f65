// `bun test/chaos/split.ts`: five nodes under load are cut into [1, 2] and [3, 4, 5]. What has a write
// quorum on the larger side goes on there, and its old leader on the smaller side acknowledges nothing
// more; once they hear each other again all agree, and every acknowledged record is there once. Needs
// root. One line of JSON on stdout; exit code 1 when a promise was broken.

import { exitOnSignals } from "../harness/child.ts";
import { createTopic, metadata, produce } from "../harness/apis.ts";
import { encodeBatch } from "../harness/batch.ts";
import { Connection } from "../harness/connection.ts";
import { until } from "../harness/until.ts";
import { ClusterLoad } from "./cluster/load.ts";
import { Members } from "./cluster/members.ts";
import { enterNamespace, harm, heal } from "./cluster/network.ts";
import { Verdict } from "./history.ts";

const writeQuorum = 2;
const partitions = 5;
const seed = 1;
const patienceMs = 30_000;
const askedMs = 1_000;

await enterNamespace();
exitOnSignals();
const verdict = new Verdict();
const members = await Members.start(5, {});
const [smaller, larger] = [members.all.slice(0, 2), members.all.slice(2)];
const largerIds = new Set(larger.map(({ id }) => id));

interface Home {
  readonly leader: number;
  readonly replicas: readonly number[];
}

async function homesOf(topic: string, seenBy: string): Promise<readonly Home[]> {
  const connection = await Connection.open(seenBy);
  const [found] = await metadata(connection, [topic]);
  connection.close();
  return found?.partitions ?? [];
}

function goesOn({ replicas }: Home): boolean {
  return replicas.filter((id) => largerIds.has(id)).length >= writeQuorum;
}

/** What the smaller side says to a producer that insists on leaders which the larger side has replaced. */
async function askSmaller(topic: string, homes: readonly Home[]): Promise<readonly number[]> {
  const errors: number[] = [];
  for (const [partition, home] of homes.entries()) {
    const member = smaller.find(({ id }) => id === home.leader);
    if (member === undefined || !goesOn(home)) continue;
    const connection = await Connection.open(member.address);
    const value = Buffer.from("from the smaller side");
    const batch = encodeBatch([{ timestamp: 0, key: null, value }]);
    errors.push((await produce(connection, topic, partition, batch, -1, askedMs)).error);
    connection.close();
  }
  return errors;
}

async function reach(what: string, check: () => boolean | Promise<boolean>): Promise<void> {
  console.error(`waiting until ${what} ...`);
  await until(what, check, patienceMs);
}

let words = "";
let refusals: readonly number[] = [];
let [acked, wentOn] = [0, 0];
try {
  const [first] = members.addresses;
  if (first === undefined) throw new Error("a cluster has nodes");
  const connection = await Connection.open(first);
  await createTopic(connection, "asked", { partitions, copies: 3 });
  connection.close();
  const load = await ClusterLoad.start(members.addresses, "t", seed, verdict);
  await reach("the load runs", () => load.ackedByPartition.every((count) => count > 0));
  const [homes, asked] = [await homesOf("t", first), await homesOf("asked", first)];

  for (const one of smaller)
    for (const other of larger) {
      harm(one, other, "drop");
      harm(other, one, "drop");
    }
  const seenBy = larger[0]?.address ?? "";
  await reach("the larger side leads what it can", async () =>
    (await homesOf("t", seenBy)).every((home) => !goesOn(home) || largerIds.has(home.leader)),
  );
  refusals = await askSmaller("asked", asked);
  const before = load.ackedByPartition;
  const going = homes.flatMap((home, i) => (goesOn(home) ? [i] : []));
  wentOn = going.length;
  await reach("the larger side takes records", () => {
    load.check();
    return going.every((i) => (load.ackedByPartition[i] ?? 0) > (before[i] ?? 0));
  });
  heal();

  await reach("every partition takes records again", () => {
    load.check();
    return load.ackedByPartition.every((count, i) => count > (before[i] ?? 0));
  });
  await reach("all nodes name the same leaders", async () => {
    const seen = await Promise.all(members.addresses.map((address) => homesOf("t", address)));
    return new Set(seen.map((each) => JSON.stringify(each))).size === 1;
  });
  acked = load.acked;
  await load.finish();
  if (refusals.length === 0 || refusals.includes(0))
    throw new Error(`the smaller side answered ${refusals.join()}`);
  if (wentOn === 0) throw new Error("no partition had a quorum on the larger side");
} catch (error) {
  words = error instanceof Error ? error.message : String(error);
  members.tellLogs();
} finally {
  await members.dispose();
}
const { faults, clean } = verdict;
const all = words === "" ? verdict.words : [words, ...verdict.words];
console.log(JSON.stringify({ name: "split", acked, wentOn, refusals, ...faults, words: all }));
process.exit(clean && words === "" ? 0 : 1);
