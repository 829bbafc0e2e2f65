// A group change that fails after its records were appended is audited as REQUEST_TIMED_OUT.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Effects } from "../../../src/contracts/host/node_contract.ts";
import { changesOf } from "../../../src/server/access/audit_changes.ts";
import type { ScriptedNode } from "../scripted.ts";
import { commit, commitRequest, roundTrip, send, startCoordinator } from "./group_requests.ts";

const partitions = [{ partitionIndex: 0, startOffset: 0, skipsAhead: false, runsCanceled: false }];
const shareReset = { groupId: "s", topics: [{ topicName: "t", partitions }] };
const { REQUEST_TIMED_OUT: timedOut, COORDINATOR_NOT_AVAILABLE: unavailable } = ErrorCode;

test.each([
  ["OffsetCommit", 9, (node: ScriptedNode) => commitRequest(node, 9, 7), [timedOut]],
  ["DeleteGroups", 2, () => ({ groupsNames: ["g"] }), [timedOut]],
  ["OffsetDelete", 0, () => ({ groupId: "g", topics: [{ name: "t", partitions }] }), [timedOut]],
  ["AlterShareGroupOffsets", 0, () => shareReset, [timedOut]],
  ["DeleteShareGroupOffsets", 0, () => shareReset, [timedOut]],
  // The second deletion writes nothing.
  ["DeleteGroups", 2, () => ({ groupsNames: ["g", "missing"] }), [timedOut, unavailable]],
] as const)("audit: %s in doubt (%#)", (api, version, requestOf, expected) => {
  const node = startCoordinator({ "offsets.topic.num.partitions": "1" });
  commit(node, 9, 1);
  roundTrip(node, "AlterShareGroupOffsets", 0, shareReset);
  const effects: Effects = node;
  const reply = spyOn(effects, "reply");
  const { partitions: logs } = node.node.broker;
  spyOn(logs, "append").mockImplementation((() => {}) as never); // proof: the shard ignores the result
  const call = send(node, api, version, requestOf(node));
  for (let i = 0; i < 7; i += 1) node.tick(1000);
  const [, response, , audited] = reply.mock.calls.find(([each]) => each === call) ?? [];
  const codesOf = (of: unknown) => changesOf(api, call.request, of).map(([, code]) => code);
  expect(codesOf(response)).toEqual(expected.map(() => unavailable));
  expect(codesOf(audited)).toEqual([...expected]);
});

test.each([
  ["OffsetCommit", 9, (node: ScriptedNode) => commitRequest(node, 9, 7)],
  ["DeleteGroups", 2, () => ({ groupsNames: ["g"] })],
  ["DeleteTopics", 5, () => ({ topicNames: ["t"], topics: [], timeoutMs: 1000, force: false })],
] as const)("audit: %s is pending when the node stops", (api, version, requestOf) => {
  const node = startCoordinator({ "offsets.topic.num.partitions": "1" });
  commit(node, 9, 1);
  const effects: Effects = node;
  const reply = spyOn(effects, "reply");
  spyOn(effects, "propose").mockImplementation(() => {});
  node.autoSync = false;
  const call = send(node, api, version, requestOf(node));
  expect(reply).not.toHaveBeenCalled();
  node.step({ kind: "stop" });
  const [, response, , audited = response] = reply.mock.calls[0] ?? [];
  expect(changesOf(api, call.request, audited).map(([, code]) => code)).toEqual([timedOut]);
});

test("audit: a repeated topic name does not repeat the work on its partitions", () => {
  let reads = 0;
  const topic = {
    name: "a",
    get partitions() {
      reads += 1;
      return [{ partitionIndex: 0, replicas: null }];
    },
  };
  const denied = { name: "a", partitions: [{ errorCode: ErrorCode.CLUSTER_AUTHORIZATION_FAILED }] };
  const topics = new Array(100).fill(topic);
  const responses = new Array(100).fill(denied);
  expect(changesOf("AlterPartitionReassignments", { topics }, { responses })).toHaveLength(100);
  expect(reads).toBe(100);
});

test("audit: an empty change of share offsets and the retention of a reset are recorded", () => {
  expect(
    changesOf("AlterShareGroupOffsets", { groupId: "g", topics: [] }, { errorCode: 0 }),
  ).toEqual([[{ groupId: "g" }, 0]]);
  const topics = [{ name: "t", partitions: [{ errorCode: 0 }] }];
  expect(changesOf("OffsetCommit", { topics, retentionTimeMs: 0 }, { topics })).toMatchObject([
    [{ retentionTimeMs: 0 }, 0],
  ]);
});

test("audit: a share group is recorded even if all partitions of its reset fail", () => {
  const topics = [{ topicName: "t", partitions: [{ errorCode: 3 }] }];
  const changes = changesOf(
    "AlterShareGroupOffsets",
    { groupId: "g", topics },
    { errorCode: 0, responses: topics },
  );
  expect(changes).toContainEqual([{ groupId: "g" }, 0]);
});
