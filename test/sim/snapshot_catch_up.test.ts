// A node that returns behind the retained metadata log gets no clients until it has applied the
// controller's snapshot (ADR 85).

import { expect, setDefaultTimeout, spyOn, test } from "bun:test";
import { MetadataReplica } from "../../src/core/controller/metadata_replica.ts";
import { addressOf } from "./node/transport.ts";
import { SteadyCluster } from "./scaling/steady_cluster.ts";
import { fail } from "./violation.ts";

setDefaultTimeout(120_000);

/** Cuts a follower off from the metadata until `heal`. */
function startWithLaggingNode() {
  const cluster = new SteadyCluster(3).start();
  const node = cluster.nodes.find((each) => each !== cluster.controller) ?? fail("no follower");
  const data = node.process?.data ?? fail("the node is not running");
  const stateOf = () => cluster.image.nodeOf(node.id)?.state;
  const all = cluster.nodes.map(({ id }) => addressOf(id, "control"));
  const heal = cluster.network.partition([addressOf(node.id, "control")], all, "both");
  cluster.runUntil("the fence", () => stateOf() === "fenced");
  // The controller would go on filling its connection with entries. Its successor only probes.
  const controller = cluster.controller ?? fail("no controller");
  controller.crash();
  controller.start();
  cluster.runFor(5000);
  return { cluster, node, data, stateOf, heal };
}

const defaults = { replicationFactor: 1, assignments: [], configs: [], internal: false };

test("snapshots: a returning node stays fenced until its data thread has applied the snapshot", () => {
  const { cluster, node, data, stateOf, heal } = startWithLaggingNode();
  // Long topic names that come and go outgrow the retained log.
  for (let round = 0; round < 12; round += 1) {
    const names = Array.from({ length: 150 }, (_, i) => `${i}`.padEnd(240, "x"));
    const topics = names.map((name) => ({ name, partitions: 1, ...defaults }));
    cluster.commit({ kind: "create-topics", topics, validateOnly: false });
    const ids = Array.from(cluster.image.topics(), ({ id }) => id);
    cluster.commit({ kind: "delete-topics", topics: ids });
  }
  cluster.runFor(500);

  // The data thread is busy with the snapshot, which counts as progress.
  data.loop.pause();
  data.msSinceTick = () => 0;
  heal();
  cluster.runFor(5000);
  expect(node.process?.control.core.image.index).toBe(cluster.image.index);
  expect(stateOf()).toBe("fenced");
  data.loop.resume();
  cluster.runUntil("the node to be unfenced", () => stateOf() === "active");
});

test("snapshots: a returning node does not replay a short log of many deleted partitions", () => {
  const { cluster, data, stateOf, heal } = startWithLaggingNode();
  const topics = [{ name: "t", partitions: 1000, ...defaults }];
  for (let round = 0; round < 10; round += 1) {
    cluster.commit({ kind: "create-topics", topics, validateOnly: false });
    const ids = Array.from(cluster.image.topics(), ({ id }) => id);
    cluster.commit({ kind: "delete-topics", topics: ids });
    cluster.runFor(100);
  }
  heal();
  cluster.runUntil("the node to be unfenced", () => stateOf() === "active");
  expect(data.node.broker.image.slotCount).toBeLessThanOrEqual(3000);
});

test("catch-up: a deposed controller forgets the entries that its successor overwrote", () => {
  const cluster = new SteadyCluster(3).start();
  const createTopic = (name: string) =>
    ({
      kind: "create-topics",
      topics: [{ name, partitions: 1, ...defaults }],
      validateOnly: false,
    }) as const;
  const old = cluster.controller ?? fail("there is a controller");
  const control = old.process?.control ?? fail("it is running");
  const others = cluster.nodes.filter((node) => node !== old).map(({ id }) => id);
  const heal = cluster.network.partition([old.id], others, "both");
  control.propose(createTopic("lost"), () => {});
  cluster.runUntil("the entry", () => control.core.image.topicByName("lost") !== undefined);
  // Long enough for the proposal to expire, so that it is not sent to the successor.
  cluster.runFor(40_000);
  cluster.commit(createTopic("kept"));
  // A tick would drop the entry too, but the commit can arrive first.
  using _ = spyOn(MetadataReplica.prototype, "dropOverwritten").mockReturnValue();
  heal();
  cluster.runFor(3000);
  expect(Array.from(control.core.image.topics(), ({ name }) => name)).toEqual(["kept"]);
});
