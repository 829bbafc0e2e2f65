// Three nodes, and no spare: what is lost with one of them waits for the next that comes, be it the
// same node on an empty disk or a new one.

import { afterEach, beforeEach, test } from "bun:test";
import { copysetStrategies } from "../../src/base/copyset.ts";
import { until } from "../harness/until.ts";
import { valueOf, ClusterFixture } from "../harness/servers/cluster_fixture.ts";

const copies = 3;
const partitions = 4;
const testMsMax = 120_000;
/** Of every partition one, the first of all records among them, and a later one. */
const looked = [0, 1, 2, 3, 401];

let watched: ClusterFixture;

beforeEach(async () => {
  watched = await ClusterFixture.start(copies, partitions);
});
afterEach(() => watched?.dispose());

async function leaderOf(topic: string): Promise<number> {
  const { topics } = await watched.client.admin.cluster();
  const found = topics.find(({ name }) => name === topic);
  return found?.partitions[0]?.leader ?? -1;
}

test.each([...copysetStrategies])(
  "cluster: a leader is lost for good, its topic goes on, and has all copies again with the next node (%s)",
  async (strategy) => {
    const topic = `replaced-${strategy}`;
    const { cluster } = watched;
    await watched.create(topic, strategy, copies);
    const writing = watched.load(topic);
    const areWhole = (): boolean =>
      looked.every((at) => watched.nodesStoring(valueOf(topic, at)).length >= copies);
    await until("there are records", () => watched.nodesStoring(valueOf(topic, 401)).length >= 2);

    const emptied = await leaderOf(topic);
    await cluster.wipe(emptied);
    await cluster.whenReady();
    await until("a node on an empty disk has what it had", areWhole);
    await until(
      "the cluster counts on it",
      async () => (await watched.statusOf(emptied))?.recovering === false,
    );

    const lost = await leaderOf(topic);
    await cluster.server(lost).kill9();
    await cluster.server(lost).dispose();
    cluster.servers.delete(lost);
    const next = Math.max(...cluster.servers.keys(), lost) + 1;
    await cluster.add(next);
    await cluster.whenReady();
    await until("a new node has what the lost one had", areWhole);
    const nodes = [...cluster.servers.keys()].toSorted().join();
    await until(
      "readers are sent to it",
      async () => (await watched.reportedReplicas(topic, 0)).join() === nodes,
    );
    await watched.expectRecordCount(topic, await writing.end());
  },
  testMsMax,
);
