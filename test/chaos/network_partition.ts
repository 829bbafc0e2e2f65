// `bun test/chaos/network_partition.ts` partitions five nodes under load into [1, 2] and [3, 4, 5]. Partitions
// with a write quorum in the majority must stay available, and their old leaders in the minority
// must stop acknowledging. After healing, all nodes must agree and no acknowledged record may be
// lost or duplicated. Requires root. Prints a JSON summary and exits with 1 on a violation.

import { exitOnSignals } from "../harness/process/child.ts";
import { createTopic, metadata, produce } from "../harness/kafka/apis.ts";
import { encodeBatch } from "../harness/kafka/batch.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { until } from "../harness/until.ts";
import { ClusterLoad } from "./cluster/load.ts";
import { Members } from "./cluster/members.ts";
import { enterNamespace, disrupt, heal } from "./cluster/network.ts";
import { Verdict } from "./history.ts";

const writeQuorum = 2;
const partitions = 5;
const seed = 1;
const timeoutMs = 30_000;
const produceTimeoutMs = 1_000;

await enterNamespace();
exitOnSignals();
const verdict = new Verdict();
const members = await Members.start(5, {});
const [minority, majority] = [members.all.slice(0, 2), members.all.slice(2)];
const majorityIds = new Set(majority.map(({ id }) => id));

interface Assignment {
  readonly leader: number;
  readonly replicas: readonly number[];
}

async function assignmentsOf(topic: string, observer: string): Promise<readonly Assignment[]> {
  const connection = await Connection.open(observer);
  const [found] = await metadata(connection, [topic]);
  connection.close();
  return found?.partitions ?? [];
}

function hasQuorum({ replicas }: Assignment): boolean {
  return replicas.filter((id) => majorityIds.has(id)).length >= writeQuorum;
}

/** Produces to the stale leaders in the minority and returns the error codes. */
async function produceToMinority(
  topic: string,
  assignments: readonly Assignment[],
): Promise<readonly number[]> {
  const errors: number[] = [];
  for (const [partition, assignment] of assignments.entries()) {
    const member = minority.find(({ id }) => id === assignment.leader);
    if (member === undefined || !hasQuorum(assignment)) continue;
    const connection = await Connection.open(member.address);
    const value = Buffer.from("from the smaller side");
    const batch = encodeBatch([{ timestamp: 0, key: null, value }]);
    errors.push((await produce(connection, topic, partition, batch, -1, produceTimeoutMs)).error);
    connection.close();
  }
  return errors;
}

async function waitFor(what: string, check: () => boolean | Promise<boolean>): Promise<void> {
  console.error(`waiting until ${what} ...`);
  await until(what, check, timeoutMs);
}

let message = "";
let rejections: readonly number[] = [];
let [acked, availableCount] = [0, 0];
try {
  const [first] = members.addresses;
  if (first === undefined) throw new Error("the cluster is empty");
  const connection = await Connection.open(first);
  await createTopic(connection, "probe", { partitions, replicationFactor: 3 });
  connection.close();
  const load = await ClusterLoad.start(members.clientOptions, "t", seed, verdict);
  await waitFor("the load runs", () => load.ackedByPartition.every((count) => count > 0));
  const [assignments, probeAssignments] = [
    await assignmentsOf("t", first),
    await assignmentsOf("probe", first),
  ];

  for (const one of minority)
    for (const other of majority) {
      disrupt(one, other, "drop");
      disrupt(other, one, "drop");
    }
  const observer = majority[0]?.address ?? "";
  await waitFor("the majority elects new leaders", async () =>
    (await assignmentsOf("t", observer)).every(
      (assignment) => !hasQuorum(assignment) || majorityIds.has(assignment.leader),
    ),
  );
  rejections = await produceToMinority("probe", probeAssignments);
  const before = load.ackedByPartition;
  const available = assignments.flatMap((assignment, i) => (hasQuorum(assignment) ? [i] : []));
  availableCount = available.length;
  await waitFor("the majority accepts records", () => {
    load.check();
    return available.every((i) => (load.ackedByPartition[i] ?? 0) > (before[i] ?? 0));
  });
  heal();

  await waitFor("every partition accepts records again", () => {
    load.check();
    return load.ackedByPartition.every((count, i) => count > (before[i] ?? 0));
  });
  await waitFor("all nodes report the same leaders", async () => {
    const seen = await Promise.all(members.addresses.map((address) => assignmentsOf("t", address)));
    return new Set(seen.map((each) => JSON.stringify(each))).size === 1;
  });
  acked = load.acked;
  await load.finish();
  if (rejections.length === 0 || rejections.includes(0))
    throw new Error(`expected the minority to reject writes, got error codes ${rejections.join()}`);
  if (availableCount === 0) throw new Error("no partition had a quorum on the larger side");
} catch (error) {
  message = error instanceof Error ? error.message : String(error);
  members.printLogs();
} finally {
  await members.dispose();
}
const { violations, clean } = verdict;
const all = message === "" ? verdict.messages : [message, ...verdict.messages];
console.log(
  JSON.stringify({
    name: "split",
    acked,
    availableCount,
    rejections,
    ...violations,
    messages: all,
  }),
);
process.exit(clean && message === "" ? 0 : 1);
