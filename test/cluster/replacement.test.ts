// Three nodes and no spare: lost replicas are rebuilt when the node returns with an empty disk or a
// new node joins.

import { afterEach, beforeEach, test } from "bun:test";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { until } from "../harness/until.ts";
import { valueOf, ClusterFixture } from "../harness/servers/cluster_fixture.ts";

const replicationFactor = 3;
const partitions = 4;
const testMsMax = 120_000;
/** The first record of each partition, and one later record. */
const samples = [0, 1, 2, 3, 401];

let fixture: ClusterFixture;

beforeEach(async () => {
  fixture = await ClusterFixture.start(replicationFactor, partitions);
});
afterEach(() => fixture?.dispose());

async function leaderOf(topic: string): Promise<number> {
  const { topics } = await fixture.client.admin.cluster();
  const found = topics.find(({ name }) => name === topic);
  return found?.partitions[0]?.leader ?? -1;
}

test.each(
  copysetStrategies.map(
    (each) => [each === "per_partition" ? "[system]" : "[long]", each] as const,
  ),
)(
  "%s cluster: a topic stays available after losing its leader and is rebuilt on the replacement (%s)",
  async (_, strategy) => {
    const topic = `replaced-${strategy}`;
    const { cluster } = fixture;
    await fixture.create(topic, strategy, replicationFactor);
    const writing = await fixture.load(topic);
    const isFullyReplicated = (): boolean =>
      samples.every((at) => fixture.nodesStoring(valueOf(topic, at)).length >= replicationFactor);
    await until("there are records", () => fixture.nodesStoring(valueOf(topic, 401)).length >= 2);

    const wiped = await leaderOf(topic);
    await cluster.wipe(wiped);
    await cluster.whenReady();
    await until("the wiped node's replicas are rebuilt", isFullyReplicated);
    await until(
      "the node is out of limbo",
      async () => (await fixture.statusOf(wiped))?.recovering === false,
    );

    const lost = await leaderOf(topic);
    await cluster.server(lost).kill9();
    await cluster.server(lost).dispose();
    cluster.servers.delete(lost);
    const next = Math.max(...cluster.servers.keys(), lost) + 1;
    await cluster.add(next);
    await cluster.whenReady();
    await until("the replicas are rebuilt on the new node", isFullyReplicated);
    const nodes = [...cluster.servers.keys()].toSorted().join();
    await until(
      "the copyset includes the new node",
      async () => (await fixture.reportedReplicas(topic, 0)).join() === nodes,
    );
    await fixture.expectRecordCount(topic, await writing.end());
  },
  testMsMax,
);
