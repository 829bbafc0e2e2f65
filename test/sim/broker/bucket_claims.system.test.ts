// Who may change the bucket: not a copy of the cluster, and not one node by its own clock or file.

import { describe, expect, test } from "bun:test";
import type { RemoteSettings } from "../../../src/contracts/host/remote_tasks.ts";
import type { Input } from "../../../src/contracts/host/node_contract.ts";
import type { ScriptedNode } from "../scripted.ts";
import { allRemote, Tiered } from "./tiered_fixture.ts";

const conflict = "another cluster with this cluster's ID";
const hourMs = 3_600_000;

/** The clusters are deterministic, so the same steps give the same disks. Time passes only in `wait`. */
function originalAndCopy(nodes = 1): [Tiered, Tiered] {
  const build = () =>
    new Tiered({}, nodes, { clusterId: "C".repeat(22) }).create(allRemote).write(2).wait();
  const original = build();
  const copy = build();
  expect(copy.cluster.bucket.keys("")).toEqual(original.cluster.bucket.keys(""));
  copy.cluster.bucket.objects = original.cluster.bucket.objects;
  // The boot IDs differ from here on.
  copy.leader.machine.cluster.random.uint32();
  for (let id = 1; id <= nodes; id += 1) copy.cluster.restart(id);
  return [original, copy];
}

function runTogether(...logs: Tiered[]): void {
  for (let i = 0; i < 60; i += 1) for (const log of logs) log.wait(50);
}

function conflictsOf({ logs }: ScriptedNode): number {
  return logs.filter(({ event }) => event === "bucket-conflict").length;
}

describe("a copy of the cluster", () => {
  test.each([1, 3])("changes nothing once the original has gone on (%d nodes)", (nodes) => {
    const [original, copy] = originalAndCopy(nodes);
    const keys = original.write(2).wait().cluster.bucket.keys("");
    copy.write(3).wait().leader.powerCut();
    expect(copy.wait().health.error).toContain(conflict);
    expect([copy.read(), conflictsOf(copy.leader)]).toEqual([[0, 1, 2, 3, 4], 1]);
    expect(copy.deleteTopics().cluster.bucket.keys("")).toEqual(keys);
    original.leader.powerCut();
    expect([original.wait().read(), original.health.error]).toEqual([[0, 1, 2, 3], null]);
  });

  test("yields to an idle original, although it starts at once", () => {
    const [original, copy] = originalAndCopy();
    const topics = [...copy.cluster.image.topics()].map(({ id }) => id);
    copy.cluster.commit({ kind: "delete-topics", topics });
    runTogether(copy.wait(400), original);
    expect([original.objects.length, conflictsOf(copy.cluster.node(1))]).toEqual([2, 1]);
    expect([original.write(1).wait().offsets, original.health.error]).toEqual([[0, 3, 3], null]);
  });

  test("does not overwrite the objects of a running original, which ignores its start", () => {
    const [original, copy] = originalAndCopy();
    copy.write(1);
    expect(original.write(1, 500, original.cluster.wall - 1).objects).toHaveLength(4);
    runTogether(original, copy);
    expect([original.read(), conflictsOf(original.leader)]).toEqual([[0, 1, 2], 0]);
    expect(copy.health.error).toContain(conflict);
  });

  test.each([0, 2])(
    "yields to an original that starts later and uploads (%d restarts)",
    (count) => {
      const [original, copy] = originalAndCopy();
      copy.wait(100);
      original.leader.powerCut();
      const { generation } = original.cluster.image.bucketClaim;
      expect(original.write(1).offsets).toEqual([0, 3, 3]);
      expect(original.cluster.image.bucketClaim.generation).toBe(generation);
      for (let i = 0; i < count; i += 1) copy.wait(100).leader.powerCut();
      runTogether(copy.write(1).wait(4000), original);
      expect([original.read(), original.health.error]).toEqual([[0, 1, 2], null]);
      expect(copy.health.error).toContain(conflict);
    },
  );

  test("that uploads first makes a starting original keep its records on disk", () => {
    const [original, copy] = originalAndCopy();
    copy.write(1);
    original.leader.powerCut();
    runTogether(original.write(1), copy);
    expect([original.read(), original.offsets]).toEqual([
      [0, 1, 2],
      [0, 2, 2],
    ]);
    expect(original.health.error).toContain(conflict);
  });

  test("a node in a crash loop is not one, and keeps uploading", () => {
    const log = new Tiered().create(allRemote).write(1).wait();
    const starts = () =>
      log.cluster.bucket.keys("markers/").filter((key) => key.endsWith("-start"));
    for (let end = 2; end <= 5; end += 1) {
      log.leader.powerCut();
      expect([log.write(1).offsets[2], conflictsOf(log.leader)]).toEqual([end, 0]);
    }
    expect(starts()).toHaveLength(4);
    expect([log.wait(4000).health.error, starts()]).toEqual([null, []]);
  });

  test("takes over once the operator has deleted the objects that the remedy names", () => {
    const [original, copy] = originalAndCopy();
    const { bucket } = original.write(2).wait().cluster;
    for (const [prefix] of copy
      .write(1)
      .wait()
      .health.remedy.matchAll(/\S+\/(?= )/g))
      for (const key of bucket.keys(prefix)) bucket.objects.delete(key);
    expect([copy.wait(4000).offsets, copy.health.error]).toEqual([[0, 3, 3], null]);
    const next = copy.successor();
    expect([next.restore(), next.read()]).toEqual(["completed", [0, 1, 2]]);
  });

  test("a node that is behind in the metadata is not one", () => {
    const log = new Tiered({}, 3).create().write(1).wait();
    const node = log.cluster.node(2);
    const step = node.step.bind(node);
    const held = Array<Input>();
    const isLocal = ({ kind }: Input) => kind === "tick" || kind === "remote-task-done";
    node.step = (input) => {
      if (isLocal(input)) step(input);
      else if (input.kind !== "peer") held.push(input);
    };
    log.wait();
    node.step = step;
    for (const input of held) node.post(input);
    log.wait();
    expect(conflictsOf(node)).toBe(0);
    expect(log.cluster.bucket.keys(`markers/${node.image.clusterId}/claims/`)).toHaveLength(2);
  });
});

describe("bucket cleanup on three nodes", () => {
  /** Restarts one node with other settings. */
  function editFile({ cluster }: Tiered, id: number, changes: Partial<RemoteSettings>): void {
    const { settings } = cluster.node(id).machine.cluster.options;
    const { remote } = cluster.node(id).settings;
    Object.assign(settings, { remote: { ...remote, ...changes } });
    cluster.restart(id);
    Object.assign(settings, { remote });
  }

  function shiftClock({ cluster }: Tiered, id: number, ms: number): void {
    const node = cluster.node(id);
    const step = node.step.bind(node);
    node.step = (input) =>
      step(input.kind === "tick" ? { ...input, wall: input.wall + ms } : input);
  }

  const faults = {
    clock: (log: Tiered, id: number) => shiftClock(log, id, 2 * hourMs),
    file: (log: Tiered, id: number) => editFile(log, id, { snapshotRetentionMs: 0 }),
  };
  for (const [name, inject] of Object.entries(faults))
    test.each([
      [1, 3],
      [3, 1],
    ])(
      `a snapshot does not expire by the ${name} of node %d until node %d agrees`,
      (first, second) => {
        const log = new Tiered({ snapshotRetentionMs: hourMs }, 3).create().write(2).deleteTopics();
        inject(log, first);
        expect(log.wait().objects).toHaveLength(2);
        inject(log, second);
        expect(log.wait().objects).toEqual([]);
      },
    );

  test("a snapshot does not expire because the clock that dated it is corrected", () => {
    const log = new Tiered({ snapshotRetentionMs: hourMs }, 3);
    shiftClock(log, 1, -2 * hourMs);
    log.create().write(2).deleteTopics();
    shiftClock(log, 1, 2 * hourMs);
    expect(log.wait().objects).toHaveLength(2);
  });

  test("one node's file does not retire an ancestor", () => {
    const old = new Tiered().create().write(2).wait();
    const next = old.successor({}, 3);
    const retiredClusters = [old.cluster.image.clusterId];
    expect(next.restore()).toBe("completed");
    editFile(next.wait(), 1, { retiredClusters });
    expect(next.deleteTopics().objects).toHaveLength(2);
    editFile(next, 3, { retiredClusters });
    expect(next.wait().objects).toEqual([]);
  });
});
