import { expect, test } from "bun:test";
import { nodeId } from "../../base/ids.ts";
import { ProduceQueue } from "./produce_queue.ts";

test("produce queue: batches are pipelined, and keep their order when the leader changes", async () => {
  const queue = new ProduceQueue();
  let leader = nodeId(1);
  const sent: string[] = [];
  const submit = (name: string, rejectedAfterMs: number | null) =>
    queue.submit(
      () => leader,
      async (beforeRetry) => {
        sent.push(name);
        if (rejectedAfterMs === null) return;
        await Bun.sleep(rejectedAfterMs);
        await beforeRetry();
        sent.push(`retry ${name}`);
      },
    );
  const early = [submit("a", 20), submit("b", 0)];
  leader = nodeId(2);
  await Promise.all([...early, submit("c", null), submit("d", null)]);
  expect(sent).toEqual(["a", "b", "retry a", "retry b", "c", "d"]);
});
