import { expect, test } from "bun:test";
import { nodeId, slot as slotOf } from "../../../base/ids.ts";
import { readsMax, RequestQueue } from "./request_queue.ts";

test("request queue: reads a few at a time, its own first, and none that is no longer repeated", () => {
  const env = { now: 0, settings: { nodeId: 1 } };
  const reads: number[] = [];
  const queue = new RequestQueue(env as never, ({ slot }) => reads.push(slot));
  const add = (from: number, slot: number) =>
    queue.add(nodeId(from), { kind: "snapshot-request", slot: slotOf(slot), request: 1 });
  for (let slot = 0; slot < 100; slot += 1) add(2, slot);
  expect(reads).toHaveLength(readsMax);
  env.now = 5000;
  for (const slot of [0, 50, 60, 70]) add(2, slot);
  add(1, 80);
  add(3, 80);
  queue.remove(slotOf(60));
  for (const slot of reads) expect(queue.complete(slotOf(slot))?.message.slot).toBe(slotOf(slot));
  expect(reads.slice(readsMax)).toEqual([80, 50, 70, 80]);
});
