// A burst of one user on a healthy cluster with tiny pools. It may only slow that user's clients down.
//
// O1. No Produce or OffsetCommit request gets an error.
// O2. The batches of a producer without idempotence are stored in the order in which it sent them.
// O3. No member of a group is expelled while it sends its requests.
//
// The controller may still move a leader to balance the cluster (auto.leader.rebalance.enable).
// That ends the affected clients.

import { ErrorCode, errorNameOf } from "../../src/base/error_code.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { awaitConvergence } from "./checkers/convergence.ts";
import { TopicModel } from "./checkers/topic_model.ts";
import { Client } from "./client.ts";
import { wallClockStartMs } from "./node/node.ts";
import type { Scenario, Task } from "./scenario.ts";
import { fail } from "./violation.ts";
import { createTopic } from "./workloads/topics.ts";

const name = "burst";
const requestsBytes = 4000;
const sessionTimeoutMs = 10_000;
const leaderMoves: readonly number[] = [
  ErrorCode.NOT_LEADER_OR_FOLLOWER,
  ErrorCode.NOT_COORDINATOR,
];

export function* overload(scenario: Scenario): Task {
  yield* createTopic(scenario, new TopicModel(scenario, name, 1));
  yield* new Client(scenario).findCoordinator(name);
  yield* awaitConvergence(scenario);
  for (const { process } of scenario.cluster.nodes) {
    const { requests, replication, state } = process?.data.node.broker.budgets ?? fail("no node");
    // `state` has room for everything, but lends none of it.
    state.capacity = 2 ** 30;
    requests.capacity = requestsBytes;
    for (const pool of [requests, replication])
      Object.defineProperty(pool, "limit", { value: pool.capacity });
  }
  scenario.isOverloaded = true;
  scenario.count("overloads");
  scenario.spawn("long poll", poll(scenario));
  yield* scenario.sleep(20);
  const group = { size: 3, finishedCount: 0 };
  for (let i = 0; i < group.size; i += 1) scenario.spawn("member", runMember(scenario, group));
  for (let i = 0; i < 6; i += 1) scenario.spawn("burst", flush(scenario));
  for (let i = 0; i < 2; i += 1) scenario.spawn("commits", commit(scenario));
}

/** False if the leader has moved. */
function check(rule: string, result: { readonly errorCode: number } | null | undefined): boolean {
  const code = result?.errorCode ?? fail(`${rule} got no response`);
  if (code !== ErrorCode.NONE && !leaderMoves.includes(code))
    fail(`${rule} failed with ${errorNameOf(code)}`);
  return code === ErrorCode.NONE;
}

/** A request that is as large as the pool waits for the first batch. */
function* poll(scenario: Scenario): Task {
  const client = new Client(scenario);
  yield* client.request(client.guessLeader(name, 0), "Fetch", 12, {
    maxWaitMs: 300_000,
    minBytes: 1,
    rackId: "r".repeat(requestsBytes),
    topics: [{ topic: name, partitions: [{ partition: 0, partitionMaxBytes: 1000 }] }],
  });
}

function* flush(scenario: Scenario): Task {
  const client = new Client(scenario);
  const leader = client.guessLeader(name, 0);
  const timestamp = wallClockStartMs + Math.floor(scenario.cluster.clock.now);
  let pendingCount = 0;
  let lastOffset = -1;
  for (; pendingCount < 5; pendingCount += 1) {
    const value = new Uint8Array(scenario.random.pick([1, 100, 600]));
    const records = buildBatch([{ key: null, value, timestamp }]);
    const topics = [{ name, partitions: [{ index: 0, records }] }];
    client.send(leader, "Produce", 9, { acks: -1, timeoutMs: 30_000, topics }, (response) => {
      const result = response?.topics[0]?.partitions[0];
      pendingCount -= 1;
      if (!check("O1: Produce", result) || result === undefined) return;
      if (result.baseOffset <= lastOffset) fail("O2: a batch overtook an earlier one");
      lastOffset = result.baseOffset;
      scenario.count("overloadBatches");
    });
  }
  yield* scenario.waitFor(() => (pendingCount === 0 ? null : "Produce response"));
}

function* commit(scenario: Scenario): Task {
  const client = new Client(scenario);
  const groupId = `${name}-offsets`;
  const coordinator = yield* client.findCoordinator(groupId);
  for (let committedOffset = 0; committedOffset < 3; committedOffset += 1) {
    const topics = [{ name, partitions: [{ partitionIndex: 0, committedOffset }] }];
    const response = yield* client.request(coordinator, "OffsetCommit", 8, { groupId, topics });
    if (!check("O1: OffsetCommit", response?.topics[0]?.partitions[0])) return;
  }
}

/** Rejoins until every member has had an assignment. Their JoinGroup requests do not fit together. */
function* runMember(scenario: Scenario, group: { size: number; finishedCount: number }): Task {
  const client = new Client(scenario);
  const coordinator = yield* client.findCoordinator(name);
  const member = { groupId: name, memberId: "", generationId: -1 };
  function* rejoin(): Task<{ readonly errorCode: number } | null> {
    const join = yield* client.request(coordinator, "JoinGroup", 8, {
      ...member,
      sessionTimeoutMs,
      rebalanceTimeoutMs: sessionTimeoutMs,
      protocolType: "simulated",
      protocols: [{ name: "any" }],
      reason: "r".repeat(requestsBytes / 2),
    });
    if (join !== null) [member.memberId, member.generationId] = [join.memberId, join.generationId];
    if (join?.errorCode === ErrorCode.MEMBER_ID_REQUIRED) return yield* rejoin();
    if (join?.errorCode !== ErrorCode.NONE) return join;
    return yield* client.request(coordinator, "SyncGroup", 3, member);
  }
  let result = yield* rejoin();
  group.finishedCount += 1;
  for (;;) {
    while (result?.errorCode === ErrorCode.REBALANCE_IN_PROGRESS) result = yield* rejoin();
    if (!check("O3: a live member's request", result) || group.finishedCount === group.size) return;
    yield* scenario.sleep(50);
    result = yield* client.request(coordinator, "Heartbeat", 3, member);
  }
}
