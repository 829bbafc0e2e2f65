// Opens the data directories and the bucket that each release has written (see record.ts). A failure
// means that users cannot upgrade: fix the code, and leave the files as they are.

import { afterAll, expect, test } from "bun:test";
import { readdirSync, readFileSync, renameSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../../package.json" with { type: "json" };
import { producerId } from "../../../src/base/ids.ts";
import { Client } from "../../../src/client/client.ts";
import { check } from "../../../src/client/network/responses.ts";
import {
  featureLevelMax,
  featureLevelMin,
  singleReplicaConfig,
} from "../../../src/core/metadata/metadata.ts";
import { apis } from "../../../src/wire/apis.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { root } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";
import { expectStartToNeedConsent, unpack } from "./archives.ts";
import {
  digestOf,
  type Expected,
  GoldenCluster,
  importedGuid,
  type Job,
  user,
} from "./golden_cluster.ts";

const archives = readdirSync(import.meta.dir)
  .filter((name) => name.endsWith(".tar.zst"))
  .sort();
const consent = { "cluster.upgrade_to_level": featureLevelMin };
const scratch = scratchDir("golden");
const testMsMax = 300_000;
afterAll(() => removeScratchDir(scratch));

async function expectOpenTransactionToCommit(cluster: GoldenCluster): Promise<void> {
  const values = async () => (await cluster.read("transactions")).map((line) => line.split(" ")[3]);
  expect(await values()).toEqual(["commit", "commit"]);
  const open = await cluster.client.admin.transactions.describe("open");
  const request = { ...open, producerId: producerId(open.producerId), committed: true };
  await cluster.network.atCoordinator(
    "open",
    async (connection) => check((await connection.request(apis.EndTxn, 5, request)).errorCode, ""),
    "transaction",
  );
  await until("the transaction is complete", async () => (await values()).length > 2);
  expect(await values()).toEqual(["commit", "commit", "open", "open"]);
}

/** At the highest level, each dead-letter topic gets the name of its queue's topic. Returns `topics` with those. */
async function awaitDeadLetterSources(
  { client }: GoldenCluster,
  topics: Expected["state"]["topics"],
): Promise<Expected["state"]["topics"]> {
  const config = "pyralog.dead.letter.sources";
  const migrated = { ...topics };
  for (const [name, topic] of Object.entries(topics)) {
    if (!name.startsWith("dlq.")) continue;
    await until(`${name} names its source`, async () =>
      (await client.admin.topicConfigs(name)).some(
        (each) => each.name === config && each.source === "topic",
      ),
    );
    const configs = new Set([...topic.configs, `${config}=${name.slice("dlq.".length)}`]);
    migrated[name] = { ...topic, configs: [...configs].sort() };
  }
  return migrated;
}

async function expectLogins({ saslAddress }: GoldenCluster): Promise<void> {
  for (const mechanism of ["SCRAM-SHA-256", "SCRAM-SHA-512"] as const) {
    await using client = new Client({ bootstrap: [saslAddress], sasl: { mechanism, ...user } });
    const visible = (await client.admin.cluster()).topics.map(({ name }) => name).sort();
    expect(visible).toEqual(["per_partition", "per_record_coordinator", "per_record_hybrid"]);
  }
}

async function expectQueueToContinue(cluster: GoldenCluster): Promise<void> {
  const epoch = async () => (await cluster.client.admin.topic("jobs")).partitions[0]?.leaderEpoch;
  const firstEpoch = await epoch();
  const jobs: Job[] = [];
  await until(
    "two jobs are delivered",
    async () => jobs.push(...(await cluster.receiveJobs(6))) > 1,
  );
  expect(jobs).toMatchObject([
    { offset: 2, deliveryCount: 2 },
    { offset: 5, deliveryCount: 1 },
  ]);
  try {
    await cluster.settleJobs("reject", jobs);
  } catch (error) {
    // Leaderships return a few seconds after a start. That ends the locks, and the delivery is not counted.
    if ((await epoch()) === firstEpoch) throw error;
    return expectQueueToContinue(cluster);
  }
  const letters = async () => (await cluster.read("dlq.jobs")).map((line) => line.split(" ")[3]);
  await until("the dead letters are written", async () => (await letters()).length > 2);
  expect(await letters()).toEqual(["job-1", "job-2", "job-5"]);
}

/** The backoff of job 0 has survived, and in the ordered queue it holds up job 2. */
async function expectBackoffsToContinue(cluster: GoldenCluster): Promise<void> {
  const runJob = async (topic: string) => {
    const jobs: { readonly offset: number; readonly attempt: number }[] = [];
    const stop = new AbortController();
    const handle = ({ offset, attempt }: (typeof jobs)[number]): void => {
      jobs.push({ offset, attempt });
      stop.abort();
    };
    await cluster.client.queue(topic).work(handle, { concurrency: 1, signal: stop.signal });
    return jobs;
  };
  const retried = [{ offset: 0, attempt: 2 }];
  const fresh = [{ offset: 2, attempt: 1 }];
  expect(await runJob("unordered")).toEqual(fresh);
  for (const topic of ["unordered", "ordered"]) {
    expect(await cluster.http("POST", `/v1/groups/${topic}/retry`, {})).toEqual({ retried: 1 });
    expect(await runJob(topic)).toEqual(retried);
  }
  expect(await runJob("ordered")).toEqual(fresh);
}

async function expectJobsToKeepTheirStates({ client }: GoldenCluster): Promise<void> {
  const queue = client.queue("tracked");
  const expected = {
    done: { state: "done", result: { url: "/report" } },
    dead: { state: "dead", error: "no such customer" },
    retrying: { state: "retrying", attempt: 1, error: "timeout" },
    postponed: { state: "retrying" },
    canceled: { state: "canceled" },
    waiting: { state: "waiting" },
    urgent: { state: "waiting", priority: 1 },
  };
  for (const [id, job] of Object.entries(expected))
    expect(await queue.lookUp({ id }), id).toMatchObject(job);
  // Its lock may have expired by now.
  expect((await queue.lookUp({ id: "running" }))?.state).toBeOneOf(["running", "retrying"]);
  const started: unknown[] = [];
  const handle = ({ value, key }: { value: unknown; key: unknown }) =>
    void (key === "k" && started.push(value));
  await queue.work(handle, { untilEmpty: true });
  expect(started).toEqual([]);
  await queue.resume();
  const stop = new AbortController();
  const worker = queue.work(handle, { concurrency: 1, signal: stop.signal });
  await until(
    "the waiting job is done",
    async () => (await queue.lookUp({ id: "waiting" }))?.state === "done",
  );
  stop.abort();
  await worker;
  expect(started).toEqual(["urgent", "waiting"]);
}

async function expectKeyHistory({ client }: GoldenCluster): Promise<void> {
  const { records } = await client.topic("ledger").read({ key: "a" });
  expect(records.map(({ value }) => value)).toEqual([1, 2, 3]);
}

async function expectRecordsToWait({ client }: GoldenCluster): Promise<void> {
  const topic = client.topic("later");
  expect(await topic.delays()).toMatchObject({ count: 2 });
  expect(await topic.lookUp({ id: "waiting" })).toMatchObject({ key: "k", value: "waiting" });
  expect(await topic.lookUp({ id: "canceled" })).toBeNull();
  expect(await topic.schedules()).toMatchObject([{ cron: "0 9 1 7 *", timeZone: "Europe/Berlin" }]);
  expect(await topic.cancel({ id: "waiting" })).toBe(true);
}

async function expectMirrorToFailOver(cluster: GoldenCluster): Promise<void> {
  expect(await cluster.http("GET", "/v1/mirrors")).toMatchObject({
    items: expect.arrayContaining([expect.objectContaining({ topic: "mirrored", progress: 1 })]),
  });
  const sent = cluster.client.producer().send({ topic: "mirrored", value: "v" });
  expect(await sent.catch((error: unknown) => error)).toMatchObject({
    codeName: "POLICY_VIOLATION",
  });
  const { address } = cluster.nodes.server(1);
  const args = ["mirror", "failover", "--topics", "mirrored", "--yes", "--bootstrap", address];
  expect(await cli(args)).toMatchObject({ code: 0 });
}

async function expectPlacements(cluster: GoldenCluster): Promise<void> {
  const current = async (topic: string) => (await cluster.epochs(topic)).at(-1);
  expect((await cluster.epochs("sized")).map(({ blockOffsets }) => blockOffsets)).toContain(1);
  expect(await current("unclean")).toMatchObject({ writeQuorum: 1 });
  expect(await current("spare")).toMatchObject({ writeQuorum: 2 });
  // The restart has replaced the table. Without the pin, it would leave out the leader, not node 2.
  await until("the table spans the pinned nodes", async () => {
    return [...new Set((await current("pinned"))?.copysets.flat())].sort().join() === "1,3";
  });
}

/** Only the topic `pinned` has one replica. */
async function expectSingleReplicaToBeReported(cluster: GoldenCluster): Promise<void> {
  // The registrations of the machine whose files the archive lacks are those of the old version.
  for (const { node } of await cluster.registrations())
    if (!cluster.nodes.servers.has(node)) await cluster.http("DELETE", `/v1/nodes/${node}`);
  const { address } = cluster.nodes.server(1);
  const isReported = async () =>
    /pinned.* one replica/.test((await cli(["health", "-o", "json", "-b", address])).out);
  await until("health reports the topic", isReported);
  await cluster.client.admin.configure({ node: null }, { [singleReplicaConfig]: "keep" });
  await until("the single replica is confirmed", async () => !(await isReported()));
}

function levelOf(archive: string): number {
  return Number(archive.split(".")[1]);
}

async function expectLevel({ nodes }: GoldenCluster, level: number): Promise<void> {
  for (const id of nodes.servers.keys())
    expect((await nodes.metrics(id)).get('pyralog_feature_level{kind="finalized"}')).toBe(level);
}

/** What a recovery keeps of a group. It has no members afterward. */
function offsetsOf({ groups }: Expected["state"]) {
  return groups.map(({ group, offsets }) => ({ group, offsets }));
}

test("golden: every release since 0.2.0 has its archive", () => {
  const changelog = readFileSync(join(root, "CHANGELOG.md"), "utf8");
  const released = Array.from(changelog.matchAll(/^## (\S+) \(\d/gm), ([, name]) => name);
  const versions = new Set([version, ...released].filter((name) => name !== "0.1.0"));
  expect(archives).toEqual(Array.from(versions, (name) => `${name}.tar.zst`).sort());
});

test.each(archives)(
  "golden: a cluster resumes from the data directories in %s",
  async (archive) => {
    const [folder, expected] = await unpack(scratch, archive);
    const isOld = levelOf(archive) < featureLevelMin;
    if (isOld) await expectStartToNeedConsent(folder, levelOf(archive));
    const node = isOld ? consent : {};
    await using cluster = await GoldenCluster.start(folder, { node });
    await expectLevel(cluster, Math.max(levelOf(archive), featureLevelMin));
    const topics = await awaitDeadLetterSources(cluster, expected.state.topics);
    expect(await cluster.describe()).toMatchObject({ ...expected.state, topics });
    await expectLogins(cluster);
    await expectOpenTransactionToCommit(cluster);
    if (levelOf(archive) >= 10) {
      const again = await cluster.client.queue("tracked").send("again", { id: "waiting" });
      expect(again).toMatchObject({ isDuplicate: true });
      await expectJobsToKeepTheirStates(cluster);
      await expectKeyHistory(cluster);
      // A run that the read could not use would count as unindexed.
      const [index] = (await cluster.client.admin.storage("ledger")).keyIndex;
      expect(index).toMatchObject({ unindexedOffsets: 0, error: null });
      expect(index?.bytes).toBeGreaterThan(0);
    }
    if (levelOf(archive) >= 9) {
      await expectBackoffsToContinue(cluster);
      await expectRecordsToWait(cluster);
    }
    if (levelOf(archive) >= 3) {
      await expectQueueToContinue(cluster);
      await expectMirrorToFailOver(cluster);
      await expectPlacements(cluster);
      // From level 9, the metadata says that the single replica was requested.
      if (levelOf(archive) < 9) await expectSingleReplicaToBeReported(cluster);
      const imported = await cluster.http("GET", "/registry/schemas/ids/100");
      expect(imported).toMatchObject({ guid: importedGuid });
    }

    // Retries of writes that the old version acknowledged are not stored again.
    expect(await cluster.produceAs(expected.producerId, 0, "trimmed")).toBe(0);
    await cluster.produceOverHttp();
    expect(await cluster.read("http")).toHaveLength(1);
    if (expected.link !== undefined)
      expect(await cluster.http("GET", expected.link)).toMatchObject({ records: [{ offset: 0 }] });

    const producer = cluster.client.producer();
    for (const topic of Object.keys(expected.state.topics)) {
      const { partition, offset } = await producer.send({
        topic,
        key: "k",
        value: "v",
        timestamp: 1,
      });
      expect(await cluster.read(topic)).toContain(`${partition}@${offset} 1 k v `);
    }
    // Falling back to the log or to another replica would not fail the checks above.
    for (const server of cluster.nodes.servers.values())
      expect(server.log()).not.toMatch(/"event":"[^"]*(corrupt|unreadable)/);
  },
  testMsMax,
);

test.each(archives.filter((archive) => levelOf(archive) >= 10))(
  "golden: each ifExists applies to the delayed job in %s",
  async (archive) => {
    const [folder] = await unpack(scratch, archive);
    await using cluster = await GoldenCluster.start(folder);
    // The registrations of the machine whose files the archive lacks are those of the old version.
    for (const { node } of await cluster.registrations())
      if (!cluster.nodes.servers.has(node)) await cluster.http("DELETE", `/v1/nodes/${node}`);
    const finalize = ["cluster", "upgrade", "finalize", "--yes", "--http", cluster.httpUrl];
    await until("the upgrade is finalized", async () => (await cli(finalize)).code === 0);
    const queue = cluster.client.queue("later");
    await queue.declare({ trackJobs: true });
    const id = "waiting";
    const { deliverAt } = (await queue.lookUp({ id })) ?? {};
    for (const ifExists of ["skip", "rerun"] as const) {
      expect(await queue.send("new", { id, ifExists })).toMatchObject({ isDuplicate: true });
      expect(await queue.send("new", { id, ifExists, delayMs: 1 })).toMatchObject({ deliverAt });
    }
    expect(await queue.lookUp({ id })).toMatchObject({ state: "delayed", value: "waiting" });
    expect(await queue.send("new", { id, ifExists: "replace" })).toMatchObject({
      isDuplicate: false,
    });
    expect(await queue.lookUp({ id })).toMatchObject({ state: "waiting", value: "new" });
    expect(await queue.delays()).toMatchObject({ count: 1 });
    await queue.send("by hand", { id: "yearly" });
    expect((await queue.lookUp({ id: "yearly" }))?.latestRun).toMatchObject({ state: "waiting" });
  },
  testMsMax,
);

test.each(archives)(
  "golden: a new cluster recovers from the data directories in %s",
  async (archive) => {
    const [backup, { state }] = await unpack(scratch, archive);
    const folder = scratchDir("recovered", scratch);
    renameSync(join(backup, "bucket"), join(folder, "bucket"));
    const recovery = await cli([
      ...["recover", "--yes", "--set", `server.data_dir=${folder}/node-1`],
      ...["--set", `storage.remote.url=file://${folder}/bucket`],
      ...["--set", "kafka.log_retention_ms=-1"],
      ...[1, 2, 3].flatMap((id) => ["--from", join(backup, `node-${id}`)]),
    ]);
    expect(recovery).toMatchObject({ code: 0 });
    await using cluster = await GoldenCluster.start(folder);
    await expectLevel(cluster, featureLevelMax);
    const topics = await awaitDeadLetterSources(cluster, state.topics);
    const actual = await cluster.describe();
    const { clusterId: _id, nodes: _nodes, groups: _groups, transactions: _open, ...kept } = state;
    expect(actual).toMatchObject({ ...kept, topics });
    expect(offsetsOf(actual)).toMatchObject(offsetsOf(state));
    if (levelOf(archive) >= 9) await expectRecordsToWait(cluster);
    if (levelOf(archive) >= 10) {
      await expectJobsToKeepTheirStates(cluster);
      await expectKeyHistory(cluster);
    }
    await expectLogins(cluster);
  },
  testMsMax,
);

test.each(archives)(
  "golden: a new cluster restores from the bucket in %s",
  async (archive) => {
    const [folder, { state }] = await unpack(scratch, archive, "./bucket", "./expected.json");
    await using cluster = await GoldenCluster.start(folder);
    expect(await cli(["restore", "--http", cluster.httpUrl])).toMatchObject({ code: 0 });
    for (const { address } of cluster.nodes.servers.values()) {
      await using client = new Client({ bootstrap: [address] });
      await client.admin.waitForTopic("tiered");
    }
    expect(state.topics["tiered"]?.committed).toBe(digestOf(await cluster.read("tiered")));
    const { users, acls, quotas, schemas, subjects } = state;
    expect(await cluster.describe()).toMatchObject({ users, acls, quotas, schemas, subjects });
    await expectLogins(cluster);
  },
  testMsMax,
);
