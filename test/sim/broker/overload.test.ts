// A batch that was read has room, and a partition without a quorum holds up no other (ADR 13).

import { expect, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Call } from "../../../src/contracts/host/node_contract.ts";
import { replicationBatchesMax } from "../../../src/limits/limits.ts";
import { batchOf, produceRequest } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const owner = "127.0.0.1";
const large = "x".repeat(100_000);

/** Node 1 leads every topic. All but "healthy" need node 3. */
function start() {
  const cluster = new OperatedCluster(3, {});
  const node = cluster.node(1);
  const topics = Object.entries({ t: "3", idle: "3", healthy: "2" }).map(([name, value]) => ({
    name,
    numPartitions: -1,
    replicationFactor: -1,
    assignments: [{ partitionIndex: 0, brokerIds: [1, 2, 3] }],
    configs: [{ name: "min.insync.replicas", value }],
  }));
  node.request("CreateTopics", 7, { topics, timeoutMs: 1000, validateOnly: false });
  cluster.tick(200, 50);
  const { budgets } = node.node.broker;
  for (const pool of [budgets.requests, budgets.replication, budgets.stalled])
    pool.capacity = 250_000;
  budgets.state.capacity = 0;
  const send = (name: string, value: string, fields: Partial<Call> = {}): Call => {
    const request = { ...produceRequest(batchOf([value]), { name }), timeoutMs: 60_000 };
    const call = { ...node.createCall("Produce", 9, request, 1), ...fields };
    node.step({ kind: "request", call });
    return call;
  };
  const codeOf = (call: Call) =>
    node.responseTo<ProduceResponse>(call)?.topics[0]?.partitions[0]?.errorCode;
  return { cluster, node, budgets, send, codeOf };
}

test("overload: batches beyond the window and the pools commit, and make their owner wait", () => {
  const { cluster, budgets, send, codeOf } = start();
  const calls = Array.from({ length: replicationBatchesMax + 1 }, () => send("t", "x"));
  const next = budgets.requests.reserve(owner, 1, () => {});
  expect(next.isGranted).toBe(false);
  cluster.tick(1000, 50);
  expect(calls.slice(-2).map(codeOf)).toEqual([ErrorCode.NONE, ErrorCode.NONE]);
  expect(budgets.requests.used).toBe(next.amount);
});

test("overload: stalled batches are charged to the node, and end the grace period of other partitions", () => {
  const { cluster, budgets, send, codeOf } = start();
  cluster.kill(3);
  cluster.fence(3);
  const conversions = budgets.workers.reserve(owner, 1, () => {});
  const calls = [send("t", large, { conversions }), send("t", large)];
  expect(conversions.isGranted).toBe(true);
  cluster.tick(1500, 50);
  calls.push(send("idle", "x"), send("healthy", large));
  cluster.tick(100, 50);
  const { NOT_ENOUGH_REPLICAS_AFTER_APPEND: afterAppend, NOT_ENOUGH_REPLICAS, NONE } = ErrorCode;
  expect(calls.map(codeOf)).toEqual([afterAppend, afterAppend, NOT_ENOUGH_REPLICAS, NONE]);
  expect([budgets.requests.used, budgets.replication.used, budgets.workers.used]).toEqual([
    0, 0, 0,
  ]);
  expect(budgets.stalled.used).toBeWithin(2 * large.length, budgets.stalled.limit);
  cluster.restart(3);
  cluster.tickUntil(() => budgets.stalled.used === 0);
});

test("overload: what the stalled budget cannot take stays charged to its owner", () => {
  const { cluster, budgets, send } = start();
  cluster.kill(3);
  cluster.fence(3);
  for (let i = 0; i < 3; i += 1) send("t", large);
  cluster.tick(1500, 50);
  expect(budgets.stalled.used).toBe(2 * budgets.requests.heldBy(owner));
  expect(budgets.stalled.used).toBeGreaterThan(0);
  cluster.restart(3);
  cluster.tickUntil(() => budgets.stalled.used + budgets.requests.used === 0);
});

test("overload: no batch waits for a recovery without a quorum while requests wait for memory", () => {
  const { cluster } = start();
  for (const id of [3, 1]) cluster.kill(id);
  for (const id of [3, 1]) cluster.fence(id);
  const leader = cluster.node(2);
  const { requests } = leader.node.broker.budgets;
  for (let i = 0; i < 2; i += 1) requests.reserve(owner, requests.limit, () => {});
  const call = leader.send("Produce", 9, produceRequest(batchOf(["x"]), { name: "healthy" }));
  leader.runUntilIdle();
  expect(leader.responseTo(call)).toMatchObject({
    topics: [{ partitions: [{ errorCode: ErrorCode.NOT_ENOUGH_REPLICAS }] }],
  });
});
