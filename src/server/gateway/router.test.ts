import { expect, test } from "bun:test";
import { nodeId } from "../../base/ids.ts";
import type { FailureReason } from "../requests/request.ts";
import { Router } from "./router.ts";

/** Sends a request that must run at most once to a node that first fails in these ways. */
async function outcomeOf(failures: FailureReason[], canRetry = true): Promise<unknown> {
  const router = new Router({ self: nodeId(1) } as never, () => {
    const kind = failures.shift();
    return Promise.resolve(kind ? { kind } : { kind: "response", body: "done" as never });
  });
  const caller = { principal: "User:a", clientAddress: "" };
  const request = { api: "ListTopics", body: { from: "" }, caller, atMostOnce: true } as const;
  return router.request(request, () => Promise.resolve(canRetry)).catch(({ slug }) => slug);
}

test("router: a request that a busy node did not execute is retried, and a lost one is not", async () => {
  expect(await outcomeOf(["busy", "busy"])).toBe("done");
  expect(await outcomeOf(["busy"], false)).toBe("busy");
  expect(await outcomeOf(["busy", "lost"])).not.toBe("done");
});

test("router: responses that wait for a slower node are admitted, or dropped", async () => {
  const topic = { slots: [1, 2, 3], slotOf: (index: number) => index + 1 };
  const image = { topicByName: () => topic, leaderOf: (slot: number) => slot };
  const slowNode = Promise.withResolvers<void>();
  const router = new Router({ self: nodeId(1), image } as never, async (node) => {
    if (node === 3) await slowNode.promise;
    const groups = node === 3 ? [] : [{ groupId: "g".repeat(10_000) }];
    return { kind: "response", body: { errorCode: 0, groups } as never };
  });
  const sizes: number[] = [];
  const outcome = router.request({
    api: "ListGroups",
    body: { statesFilter: [], typesFilter: [] },
    caller: { principal: "User:a", clientAddress: "" },
    admitParts: (bytes) => sizes.push(Math.floor(bytes / 10_000)) > 0 && bytes < 15_000,
  });
  await new Promise(setImmediate);
  expect(sizes).toEqual([1, 2]);
  slowNode.resolve();
  expect(await outcome.catch(({ slug }) => slug)).toBe("busy");
});
