// Node 0 serves the repair of other nodes.

import { expect, test } from "bun:test";
import { leaderEpoch, offset } from "../../base/ids.ts";
import { batchAt, digestOf, e1, e2, epochsOf, Fixture, placementOf, slot } from "./fixture.ts";

const digestRequest = {
  kind: "digest-request",
  shift: 0,
  placementHash: 0,
  slot,
  epoch: e1,
  from: offset(0),
  to: offset(2),
} as const;
const batchRequest = {
  kind: "batch-request",
  bytesMax: 0,
  slot,
  epoch: e1,
  base: offset(0),
  end: offset(2),
  by: leaderEpoch(0),
} as const;
/** As the sole replica, node 0 reads nothing for its own repair. */
const sealed = epochsOf({ ends: [2], placement: placementOf([[0]], 1) });

test.each([
  ["has yet to learn of", [], e2],
  ["knows to end earlier", [1], e1],
])("repair source: it serves no offsets of an epoch that it %s", (_, ends, epoch) => {
  const node = new Fixture(epochsOf({ ends }));
  node.receive(1, { ...digestRequest, epoch });
  node.receive(1, { ...batchRequest, epoch });
  expect(node.takeSent()).toMatchObject([{ kind: "batch-response", replica: null }]);
  expect([node.reads, node.metadataPulls]).toEqual([[], 1]);
});

test("repair source: a digest that failed, or whose replica was removed, is not sent", () => {
  const node = new Fixture(sealed);
  node.receive(1, digestRequest);
  node.finishDigest(null);
  node.receive(1, digestRequest);
  node.replicator.remove(slot);
  node.finishDigest(digestOf());
  expect(node.takeSent()).toEqual([]);
});

test("repair source: a slow digest delays other digests until they expire, but no batches", () => {
  const node = new Fixture(sealed);
  for (const peer of [1, 1, 2]) node.receive(peer, digestRequest);
  node.receive(3, batchRequest);
  node.reads.reverse();
  node.finishBatch({ kind: "ok", replica: batchAt(0) });
  expect(node.takeSent()).toMatchObject([{ node: 3, kind: "batch-response" }]);
  node.tick(3000);
  node.receive(4, digestRequest);
  expect(node.reads).toHaveLength(1);
  while (node.reads.length > 0) node.finishDigest(digestOf(0, 1));
  expect(node.takeSent()).toMatchObject([{ node: 1 }, { node: 4 }]);
});

test("repair source: a retry does not read a large batch again while it is being sent", () => {
  const node = new Fixture(sealed);
  const readsAfter = (ms: number): number => {
    node.tick(ms);
    node.receive(1, batchRequest);
    return node.reads.length;
  };
  expect(readsAfter(0)).toBe(1);
  const arrive = node.inTransit();
  node.finishBatch({ kind: "ok", replica: batchAt(0) });
  expect(readsAfter(10_000)).toBe(0);
  arrive();
  expect([readsAfter(99), readsAfter(1)]).toEqual([0, 1]);
});

test("repair source: four small reads of each kind run at once, but do not pass a large one", () => {
  const node = new Fixture(sealed);
  for (const peer of [1, 1, 2, 3, 4, 5]) node.receive(peer, { ...digestRequest, shift: 4 });
  expect(node.reads).toHaveLength(4);
  for (const [peer, bytesMax] of [1, 1, 0, 1].entries())
    node.receive(peer + 1, { ...batchRequest, bytesMax });
  expect(node.reads).toHaveLength(6);
});
