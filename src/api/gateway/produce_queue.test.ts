import { expect, test } from "bun:test";
import { setImmediate } from "node:timers/promises";
import { nodeId } from "../../base/ids.ts";
import { ProduceQueue } from "./produce_queue.ts";

test("produce queue: batches are pipelined, and keep their order when the leader changes", async () => {
  const queue = new ProduceQueue();
  let leader = nodeId(1);
  const sent: string[] = [];
  const submit = (name: string, rejectedAfterMs: number | null) =>
    queue.submit(
      () => leader,
      async (canRetry) => {
        sent.push(name);
        if (rejectedAfterMs === null) return;
        await Bun.sleep(rejectedAfterMs);
        if (await canRetry()) sent.push(`retry ${name}`);
      },
    );
  const early = [submit("a", 20), submit("b", 0)];
  leader = nodeId(2);
  await Promise.all([...early, submit("c", null), submit("d", null)]);
  expect(sent).toEqual(["a", "b", "retry a", "retry b", "c", "d"]);
});

test("produce queue: in any order of responses, batches are stored in order, and retried if they can be", async () => {
  const batches = [0, 1, 2];
  const orders = ["012", "021", "102", "120", "201", "210"];
  for (const order of orders)
    for (let rejectedBits = 0; rejectedBits < 8; rejectedBits += 1) {
      const isRejected = (batch: number) => (rejectedBits & (1 << batch)) !== 0;
      const queue = new ProduceQueue();
      const stored: number[] = [];
      const submit = (batch: number) =>
        queue.submit(
          () => nodeId(1),
          async (canRetry) => {
            if (!isRejected(batch)) stored.push(batch);
            for (let turn = order.indexOf(`${batch}`); turn >= 0; turn -= 1) await setImmediate();
            if (isRejected(batch) && (await canRetry())) stored.push(batch);
          },
        );
      await Promise.all(batches.map(submit));
      const lastAccepted = batches.findLast((batch) => !isRejected(batch)) ?? -1;
      expect(stored).toEqual(batches.filter((each) => !isRejected(each) || each > lastAccepted));
    }
});
