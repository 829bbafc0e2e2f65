// Node 0 lacks all of sealed epoch 1, and its peers list ranges of batches.

import { expect, test } from "bun:test";
import { leaderEpoch, nodeId, offset, slot as slotOf } from "../../base/ids.ts";
import { batchAt, digestOf, e1, epochsOf, Fixture, placementOf, slot } from "./fixture.ts";
import { placementHashOf } from "./repair_window.ts";
import { replicationLimits } from "./settings.ts";

const sealed = epochsOf({ ends: [30] });
const response = { kind: "batch-response", slot, epoch: e1, by: leaderEpoch(0) } as const;

/** Lists a range from each bound to the next. */
function listing(...bounds: number[]) {
  const digest = Float64Array.from(
    bounds.slice(1).flatMap((end, at) => [bounds[at], end - Number(bounds[at]), 0]),
  );
  return {
    kind: "digest-response",
    slot,
    epoch: e1,
    from: offset(0),
    to: offset(30),
    placementHash: 0,
    limbo: false,
    isProven: true,
    hasReadError: false,
    digest,
  } as const;
}

function comparing(epochs = sealed): Fixture {
  const node = new Fixture(epochs);
  node.tick();
  node.finishDigest(digestOf());
  node.takeSent();
  return node;
}

function send(node: Fixture, peer: number, base: number, count: number): void {
  node.receive(peer, { ...response, base: offset(base), replica: { ...batchAt(base), count } });
}

function requests(node: Fixture): string[] {
  return node
    .takeSent()
    .flatMap((each) =>
      each.kind === "batch-request" ? [`${each.node}: ${each.base}-${each.end}`] : [],
    );
}

test("repair: two ranges are in flight, on different peers, and each continues where it ended", () => {
  const node = comparing();
  node.receive(1, listing(0, 10, 20, 30));
  node.receive(2, listing(0, 15, 30));
  expect(requests(node)).toEqual(["1: 0-10", "1: 10-20"]);
  send(node, 1, 10, 4);
  send(node, 1, 0, 10);
  expect(requests(node)).toEqual(["1: 14-20", "2: 20-30"]);
});

test("repair: retries go to the same peer, until it has sent nothing for a second", () => {
  const node = comparing();
  for (const peer of [1, 2]) node.receive(peer, listing(0, 30));
  for (let retry = 0; retry < 5; retry += 1) node.tick(400);
  node.finishDigest(digestOf());
  for (const peer of [1, 2]) node.receive(peer, listing(0, 30));
  expect(requests(node).join()).toMatch(/^(1: 0-30,){3,}2: 0-30$/);
});

test("repair: if a peer cannot read a batch that its index lists, another continues from there", () => {
  const node = comparing();
  for (const peer of [1, 2]) node.receive(peer, listing(0, 30));
  send(node, 1, 0, 12);
  node.receive(1, { ...response, base: offset(12), replica: null });
  node.tick();
  node.finishDigest(digestOf());
  for (const peer of [1, 2]) node.receive(peer, { ...listing(12, 30), from: offset(12) });
  expect(requests(node)).toEqual(["1: 0-30", "1: 12-30", "2: 12-30"]);
});

test.each([10, 5])(
  "repair: pulls from a peer with a read error, and waits for the rest (%d of 10 offsets)",
  (count) => {
    const node = new Fixture(epochsOf({ ends: [30], placement: placementOf([[0, 1]]) }));
    for (let tick = 0; tick < 20 && requests(node).length === 0; tick += 1) {
      node.tick(100);
      if (node.reads.length > 0) node.finishDigest(listing(10, 30).digest, false, true);
      node.receive(1, { ...listing(0, count), limbo: true, hasReadError: true });
    }
    send(node, 1, 0, count);
    node.sync();
    node.tick(1000);
    expect([node.appended, node.pendingCount]).toEqual([[0], Number(count < 10)]);
  },
);

test("repair: a digest reports a read error, and proves no absence", () => {
  const node = new Fixture(sealed);
  node.receive(1, { ...listing(), kind: "digest-request", shift: 0 });
  node.finishDigest(digestOf(0), false, true);
  expect(node.takeSent()).toMatchObject([{ limbo: true, hasReadError: true }]);
});

test("repair: a digest is read only under the placement that its request names", () => {
  const node = new Fixture(sealed);
  const request = { ...listing(), kind: "digest-request", shift: 0 } as const;
  node.receive(1, { ...request, placementHash: placementHashOf(placementOf([[0]])) });
  expect([node.reads.length, node.metadataPulls]).toEqual([0, 1]);
  const placementHash = placementHashOf(sealed.placement);
  node.receive(1, { ...request, placementHash });
  node.finishDigest(digestOf(0));
  expect(node.takeSent()).toMatchObject([{ kind: "digest-response", placementHash }]);
});

test("repair: sixteen partitions with gaps are pulled at once, and compared four at a time", () => {
  const node = new Fixture(null);
  const slots = Array.from({ length: 17 }, (_, index) => slotOf(index));
  for (const each of slots) {
    node.apply(sealed, each);
  }
  node.tick();
  for (const each of slots.slice(0, 16)) {
    expect(node.reads).toHaveLength(Math.min(4, 16 - each));
    node.finishDigest(digestOf());
    node.receive(1, { ...listing(0, 30), slot: each });
  }
  expect([requests(node).length, node.reads]).toEqual([16, []]);
});

test("repair: a slow local digest is not read again", () => {
  const node = new Fixture(sealed);
  for (let tick = 0; tick < 5; tick += 1) node.tick(1000);
  expect(node.reads).toHaveLength(1);
});

test("repair: a hole stays pending while a peer that may have the batch is silent or offline", () => {
  const node = comparing();
  const run = (ms: number): void => {
    for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 500) {
      if (node.reads.length > 0) node.finishDigest(digestOf());
      node.receive(1, listing());
      node.tick(500);
    }
  };
  const awaited = () => Array.from(node.replicator.repair.awaitedNodes(), ([, nodes]) => nodes);
  run(4 * replicationLimits.restartWaitMs);
  expect([node.pendingCount, awaited()]).toEqual([1, []]);
  node.register(2, 1, "fenced");
  run(2000);
  node.apply(sealed);
  node.tick(1000);
  expect<unknown>([node.pendingCount, node.verified.offset, awaited()]).toEqual([1, 0, [[2]]]);
  node.register(2, 2);
  node.tick();
  node.finishDigest(digestOf());
  node.receive(2, listing(0, 30));
  send(node, 2, 0, 30);
  node.sync();
  node.tick(1000);
  expect([node.appended, node.verified.offset]).toEqual([[0], 30]);
});

test.each(["during", "after"])(
  "repair: a trim of the hole %s the pull ends the wait for an offline peer",
  (when) => {
    const node = comparing();
    const trim = () => node.apply(epochsOf({ ends: [30], logStart: 10 }));
    node.register(2, 1, "fenced");
    // Node 1 has applied the trim first.
    node.receive(1, listing(10, 30));
    if (when === "during") trim();
    send(node, 1, 10, 20);
    node.sync();
    if (when === "after") trim();
    node.tick(1000);
    expect(node.reads).toMatchObject([{ from: 10, to: 30 }]);
    node.finishDigest(listing(10, 30).digest);
    expect([node.appended, node.pendingCount]).toEqual([[10], 0]);
  },
);

test.each(["offline", "removed"])(
  "repair: a new replica needs a read quorum (the third is %s)",
  (state) => {
    const node = comparing({
      ...epochsOf({ ends: [30], placement: placementOf([[1, 2, 3]]) }),
      placement: sealed.placement,
      reassignment: { since: 1, caughtUp: [] },
    });
    for (const peer of [2, 3]) node.register(peer, 1, "fenced");
    if (state === "removed") node.replicator.removeNode(nodeId(3));
    node.receive(1, listing());
    expect(node.pendingCount).toBe(1);
  },
);

test("repair: the rest of a range comes from another peer once its source is offline", () => {
  const node = comparing();
  for (const peer of [1, 2]) node.receive(peer, listing(0, 30));
  node.register(1, 1, "fenced");
  send(node, 1, 0, 12);
  expect(requests(node)).toEqual(["1: 0-30", "2: 12-30"]);
});

test("repair: a partition requests a second range only while fewer than eight are in flight", () => {
  const node = new Fixture(null);
  const counts = [0, 1, 2, 3, 4, 5].map((index) => {
    node.apply(sealed, slotOf(index));
    node.tick(1);
    node.finishDigest(digestOf());
    node.receive(1, { ...listing(0, 15, 30), slot: slotOf(index) });
    return requests(node).length;
  });
  expect(counts).toEqual([2, 2, 2, 2, 1, 1]);
});
