// Config values are audited in full, so a request that would overflow the log must change nothing.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { roundTrip, startCoordinator } from "./group_requests.ts";

/** About 1.3 MB on the wire, and seven times that in the log. */
const configs = Array.from({ length: 40 }, (_, i) => ({
  name: i === 0 ? "cleanup.policy" : `x${i}`,
  configOperation: 1,
  value: "\u0001".repeat(32_000),
}));
const tooLarge = [{ errorCode: ErrorCode.POLICY_VIOLATION }];

test("audit: a config change that is too large to record is rejected", () => {
  const resources = [{ resourceType: 2, resourceName: "t", configs }];
  const request = { resources, validateOnly: false, force: false };
  const response = roundTrip<object>(startCoordinator(), "IncrementalAlterConfigs", 1, request);
  expect(response).toMatchObject({ responses: tooLarge });
});

test("audit: a new topic that is too large to record is rejected", () => {
  const topics = [{ name: "u", numPartitions: 1, replicationFactor: 1, assignments: [], configs }];
  const request = { topics, timeoutMs: 1000, validateOnly: false };
  const response = roundTrip<object>(startCoordinator(), "CreateTopics", 7, request);
  expect(response).toMatchObject({ topics: tooLarge });
});
