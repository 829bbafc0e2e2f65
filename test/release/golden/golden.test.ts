// Opens the data directories and the bucket that each release has written (see record.ts). A failure
// means that users cannot upgrade: fix the code, and leave the files as they are.
//
// VERSION-finalized.tar.zst is the cluster of an older release after 0.7.0 has finalized it, so its logs
// still have that release's records.

import { afterAll, expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../../package.json" with { type: "json" };
import { producerId } from "../../../src/base/ids.ts";
import { Client } from "../../../src/client/client.ts";
import { check } from "../../../src/client/responses.ts";
import { apis } from "../../../src/wire/apis.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { until } from "../../harness/until.ts";
import {
  digestOf,
  type Expected,
  GoldenCluster,
  importedGuid,
  type Job,
  user,
} from "./golden_cluster.ts";

const tooOld = "0.6.0.tar.zst";
const archives = readdirSync(import.meta.dir).filter(
  (name) => name.endsWith(".tar.zst") && name !== tooOld,
);
const scratch = scratchDir("golden");
const segmentHeaderBytes = 4096;
const testMsMax = 300_000;
afterAll(() => removeScratchDir(scratch));

async function unpack(archive: string, ...members: string[]): Promise<[string, Expected]> {
  const folder = scratchDir("copy", scratch);
  const tar = Bun.zstdDecompressSync(readFileSync(join(import.meta.dir, archive)));
  await Bun.$`tar -x -C ${folder} ${members} < ${tar}`;
  return [folder, await Bun.file(join(folder, "expected.json")).json()];
}

/** Leaves out what every start writes: its process ID and its boot count, which a segment's header repeats. */
function hashFiles(folder: string): Record<string, bigint | number> {
  const paths = [...new Bun.Glob("**").scanSync(folder)].filter(
    (path) => !/\/(LOCK|boot)$/.test(path),
  );
  const contentOf = (path: string) =>
    readFileSync(join(folder, path)).subarray(path.endsWith(".seg") ? segmentHeaderBytes : 0);
  return Object.fromEntries(paths.map((path) => [path, Bun.hash(contentOf(path))]));
}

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

test("golden: `bun run golden` has been run for this version", () => {
  expect(archives).toContain(`${version}.tar.zst`);
});

test.each([1, 3])(
  "golden: node %d of 0.6.0 exits with its data unchanged, and names the version that upgrades it",
  async (id) => {
    const [folder] = await unpack(tooOld, `./node-${id}`, "./expected.json");
    const before = hashFiles(folder);
    const settings = [
      `node_id=${id}`,
      `data_dir=${folder}/node-${id}`,
      "bind_addr=127.0.0.1:0",
      "http_addr=127.0.0.1:0",
    ];
    const { code, err } = await cli(settings.flatMap((each) => ["--set", `server.${each}`]));
    expect(err).toMatch(/data directory has feature level 6.* run version 0\.7\.0/);
    expect(hashFiles(folder)).toEqual(before);
    expect(code).toBe(2);
  },
);

test.each(archives)(
  "golden: a cluster resumes from the data directories in %s",
  async (archive) => {
    const [folder, expected] = await unpack(archive);
    await using cluster = await GoldenCluster.start(folder);
    expect(await cluster.describe()).toMatchObject(expected.state);
    await expectLogins(cluster);
    await expectOpenTransactionToCommit(cluster);
    if ((expected.featureLevel ?? 1) >= 3) {
      await expectQueueToContinue(cluster);
      await expectMirrorToFailOver(cluster);
      await expectPlacements(cluster);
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

test.each(archives.sort().map((archive, i) => [i === 0 ? "" : "[long] ", archive]))(
  "%sgolden: a new cluster restores from the bucket in %s",
  async (_, archive) => {
    const [folder, { state }] = await unpack(archive, "./bucket", "./expected.json");
    await using cluster = await GoldenCluster.start(folder);
    expect(await cli(["restore", "--http", cluster.httpUrl])).toMatchObject({ code: 0 });
    for (const { address } of cluster.nodes.servers.values()) {
      await using client = new Client({ bootstrap: [address] });
      await client.admin.waitForTopic("tiered");
    }
    expect(state.topics["tiered"]?.committed).toBe(digestOf(await cluster.read("tiered")));
    expect(await cluster.http("GET", "/registry/subjects")).toEqual(state.subjects);
    await expectLogins(cluster);
  },
  testMsMax,
);
