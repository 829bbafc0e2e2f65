import { expect, test } from "bun:test";
import { nodeId } from "../../base/ids.ts";
import type { FailureReason } from "../../server/requests/request.ts";
import { Router } from "./router.ts";

/** Sends a request that must run at most once to a node that first fails in these ways. */
async function outcomeOf(failures: FailureReason[], canRetry = true): Promise<unknown> {
  const router = new Router({ self: nodeId(1) } as never, () => {
    const kind = failures.shift();
    return Promise.resolve(kind ? { kind } : { kind: "response", body: "done" as never });
  });
  const caller = { principal: "User:a", clientAddress: "" };
  const request = { api: "ListTopics", body: { from: "" }, caller, atMostOnce: true } as const;
  return router.request(request, canRetry).catch(({ slug }) => slug);
}

test("router: a request that a busy node did not execute is retried, and a lost one is not", async () => {
  expect(await outcomeOf(["busy", "busy"])).toBe("done");
  expect(await outcomeOf(["busy"], false)).toBe("busy");
  expect(await outcomeOf(["busy", "lost"])).not.toBe("done");
});
