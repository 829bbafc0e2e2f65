import { expect, test } from "bun:test";
import { noTopicId, partitionIndex } from "../../base/ids.ts";
import { WriteQueue } from "../admission/write_queue.ts";
import { ProduceOrder } from "./produce_order.ts";

function fullNode() {
  const window = { now: 0, pendingBytes: 0, isOpen: false, hasRoom: () => window.isOpen };
  const queue = new WriteQueue(window, () => true);
  const order = new ProduceOrder(queue);
  const started: string[] = [];
  const add = (name: string, owner: string, indexes: number[], bytes: number): void => {
    const records = new Uint8Array(bytes);
    const partitions = indexes.map((index) => ({ index: partitionIndex(index), records }));
    order.add(owner, [{ name: "t", topicId: noTopicId, partitions }], () => started.push(name));
  };
  return { window, queue, add, started };
}

test("produce order: a light request passes heavy ones, unless its owner sent one to its partition", () => {
  const { window, queue, add, started } = fullNode();
  add("heavy", "alice", [0], 1e6);
  add("both", "alice", [0, 1], 10);
  add("after both", "alice", [1], 10);
  add("other partition", "alice", [2], 10);
  add("other owner", "bob", [0], 10);
  queue.grant();
  expect(started.splice(0).sort()).toEqual(["other owner", "other partition"]);
  window.isOpen = true;
  add("late", "alice", [1], 10);
  queue.grant();
  expect(started).toEqual(["heavy", "both", "after both", "late"]);
});

test("produce order: 50,000 waiting requests of one partition start in order", () => {
  const { window, queue, add, started } = fullNode();
  const names = Array.from({ length: 50_000 }, (_, i) => `${i}`);
  for (const name of names) add(name, "alice", [0], 10);
  window.isOpen = true;
  queue.grant();
  expect(started).toEqual(names);
});
