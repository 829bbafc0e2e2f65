import { expect, test } from "bun:test";
import { FairQueue } from "./fair_queue.ts";

/** The first letter of a name is its owner. */
function queueOf(...names: string[]) {
  const queue = new FairQueue<string, { name: string }>();
  const items = new Map(names.map((name) => [name, { name }]));
  for (const [name, item] of items) queue.add(name.charAt(0), item);
  const drain = (): string[] => {
    const taken: string[] = [];
    for (const [, item] of queue.heads()) {
      expect(queue.first).toBe(item);
      queue.take(item);
      taken.push(item.name);
    }
    return taken;
  };
  return { queue, drain, cancel: (name: string) => queue.cancel(items.get(name) ?? { name }) };
}

test("fair queue: owners take turns, and each owner's items keep their order", () => {
  const { queue, drain } = queueOf("a1", "a2", "a3", "b1", "c1", "b2");
  expect([queue.size, queue.sizeOf("a"), queue.sizeOf("z")]).toEqual([6, 3, 0]);
  expect(drain()).toEqual(["a1", "b1", "c1", "a2", "b2", "a3"]);
  expect([queue.size, queue.first]).toEqual([0, undefined]);
});

test("fair queue: canceling an item at any position keeps its owner's place", () => {
  const { queue, drain, cancel } = queueOf("a1", "a2", "a3", "a4", "a5", "b1", "c1");
  for (const name of ["a1", "a3", "a5", "b1", "a1", "unknown"]) cancel(name);
  queue.add("a", { name: "a6" });
  expect(drain()).toEqual(["a2", "c1", "a4", "a6"]);
});
