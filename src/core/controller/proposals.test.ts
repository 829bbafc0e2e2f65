import { expect, test } from "bun:test";
import { ErrorCode } from "../../base/error_code.ts";
import { nodeId } from "../../base/ids.ts";
import type { Outcome } from "../../contracts/host/commands.ts";
import { proposalWaitMs } from "../../limits/limits.ts";
import { tooLarge } from "../metadata/metadata.ts";
import { Proposals } from "./proposals.ts";

test("proposals: a starved node does not hold a response whose entry it cannot apply", () => {
  const outcomes: (Outcome | null)[] = [];
  const proposals = new Proposals((_, outcome) => void outcomes.push(outcome));
  const controller = nodeId(2);
  proposals.add({ node: null, bootId: 0, request: 1 }, { kind: "describe-quorum" }, 0);
  proposals.forward(controller, () => null);
  proposals.expire(1, controller, true);
  proposals.onResponse(1, tooLarge, 8, 7);
  proposals.expire(2, controller, false);
  expect(outcomes).toEqual([]);
  proposals.expire(3, controller, true);
  expect(outcomes).toMatchObject([{ result: { code: ErrorCode.REQUEST_TIMED_OUT } }]);
  expect(proposals.isIdle).toBe(true);
});

test("proposals: transfers to and from the controller postpone a forwarded command's deadline", () => {
  const outcomes: (Outcome | null)[] = [];
  const proposals = new Proposals((_, outcome) => void outcomes.push(outcome));
  const controller = nodeId(2);
  proposals.add({ node: null, bootId: 0, request: 1 }, { kind: "describe-quorum" }, 0);
  proposals.forward(controller, () => ({ idleMs: () => 0, delayMs: () => 20_000 }));
  proposals.postpone(controller, 3000);
  proposals.postpone(nodeId(3), 3000);
  proposals.expire(proposalWaitMs + 22_999, controller, false);
  expect(outcomes).toEqual([]);
  proposals.expire(proposalWaitMs + 23_000, controller, false);
  expect(outcomes).toMatchObject([{ result: { code: ErrorCode.REQUEST_TIMED_OUT } }]);
});
