import { expect, test } from "bun:test";
import { assert } from "../../../base/assert.ts";
import { singleReplicaConfig } from "../configs/broker_configs.ts";
import { buildImage, MetadataFixture, snapshotOf } from "../fixture.ts";
import { isAwaitingReplicas } from "../image/single_replicas.ts";

/** A node with a topic that took the default and one that chose one replica, restarted for a cluster. */
function singleNode(): MetadataFixture {
  const fixture = new MetadataFixture({}, 0);
  fixture.start(1);
  fixture.create("default", 2);
  const layout = { partitions: 1, replicationFactor: 1, assignments: [] };
  const topics = [{ name: "chosen", ...layout, configs: [], internal: false }];
  fixture.run({ kind: "create-topics", topics, validateOnly: false });
  fixture.image.configs.updateStatic(new Map([["default.replication.factor", "3"]]));
  return fixture;
}

function stateOf({ image }: MetadataFixture): string[] {
  return Array.from(image.topics(), (topic) => {
    const widths = Array.from(
      topic.partitionSlots(),
      (slot) => image.placementOf(slot).table.width,
    );
    return `${widths.join()}${isAwaitingReplicas(topic, image.configs) ? " awaiting" : ""}`;
  });
}

test("expansion: a topic that took the default gets it once the cluster has enough nodes", () => {
  const fixture = singleNode();
  const copy = buildImage(fixture.settings, snapshotOf(fixture.image));
  expect(Array.from(copy.topics(), (topic) => topic.singleReplica)).toEqual(["default", "chosen"]);
  fixture.start(2);
  expect(stateOf(fixture)).toEqual(["1,1 awaiting", "1"]);
  fixture.start(3);
  expect(stateOf(fixture)).toEqual(["3,3", "1"]);
  expect(fixture.image.isReassigning(fixture.slot("default"))).toBe(true);
});

test("expansion: a topic that the operator has reduced to one replica keeps it", () => {
  const fixture = singleNode();
  for (const node of [2, 3]) fixture.start(node);
  const topic = fixture.image.topicByName("default")?.id;
  assert(topic !== undefined, "the topic exists");
  fixture.run({ kind: "set-replication-factor", topic, replicationFactor: 1 });
  fixture.start(3);
  expect(stateOf(fixture)).toEqual(["1,1", "1"]);
});

test.each([
  ["replicate", ["3,3", "3"]],
  ["keep", ["1,1", "1"]],
])("expansion: topics of unknown origin wait until the operator says %s", (value, state) => {
  const fixture = singleNode();
  for (const topic of fixture.image.topics()) topic.singleReplica = "unknown";
  for (const node of [2, 3]) fixture.start(node);
  expect(stateOf(fixture)).toEqual(["1,1 awaiting", "1 awaiting"]);
  const operations = [{ name: singleReplicaConfig, operation: "set", value }] as const;
  const changes = [{ resource: "broker", name: "", replace: false, operations }] as const;
  fixture.run({ kind: "alter-configs", changes, validateOnly: false });
  expect(stateOf(fixture)).toEqual(state);
});
