// Keyed topics (ADR 236) and conditional writes (ADR 237).

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { offset, type TopicId } from "../../../src/base/ids.ts";
import { keyPartitionerConfig } from "../../../src/contracts/operations/keys.ts";
import { keyLookupsMax } from "../../../src/limits/limits.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { digestOfKey } from "../../../src/wire/record_keys.ts";
import { type BatchOptions, buildBatch } from "../../../src/wire/records.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { slot, Table } from "./compaction_fixture.ts";
import { expire, produceRequest } from "./data_requests.ts";
import { ask, configure, declare, startQueue } from "./share_requests.ts";
import { begin, leaderOf } from "./transaction_requests.ts";

const keyed = { [keyPartitionerConfig]: "murmur2" };
const uncompacted = { ...keyed, "cleanup.policy": "delete", "segment.ms": "604800000" };
const conflict = ErrorCode.OFFSET_OUT_OF_RANGE;
const undecided = ErrorCode.OFFSET_NOT_AVAILABLE;

interface Options extends BatchOptions {
  readonly version?: { readonly topicId?: TopicId; readonly leaderEpoch?: number };
}

/** Writes each key if it has not changed since its position. Returns a function that awaits the result. */
function send(cluster: ScriptedCluster, positions: Record<string, number>, options: Options = {}) {
  const keys = Object.keys(positions).map((key) => Buffer.from(key));
  const records = keys.map((key) => ({ key, value: key, timestamp: cluster.wall }));
  const id = { topicId: cluster.image.topicByName("t")?.id, partition: 0, leaderEpoch: 1 };
  const conditions = keys.map((key, batchIndex) => {
    const own = { position: positions[key.toString()], keyDigest: digestOfKey(key) };
    return { entry: 0, batchIndex, version: { ...id, ...own, ...options.version } };
  });
  const request = { ...produceRequest(buildBatch(records, options)), conditions };
  const response = begin(leaderOf(cluster, "t"), "Produce", 9, request as never);
  return () => response().topics[0]?.partitions[0];
}

/** Like `send`, until the leader has decided. Returns the error code. */
function write(...[cluster, ...rest]: Parameters<typeof send>): number | undefined {
  for (let i = 0; i < 100; i += 1) {
    const code = send(cluster, ...rest)()?.errorCode;
    if (code !== undecided) return code;
    cluster.tick(50, 50);
  }
  return undecided;
}

test("keyed topic: it rejects a misplaced key and more partitions", () => {
  const cluster = startQueue({});
  const home = partitionOfKey(Buffer.from("a"), 3);
  const produce = (key: string | null, index: number) => {
    const record = { key: key === null ? null : Buffer.from(key), value: null, timestamp: 1 };
    const request = produceRequest(buildBatch([record]), { index });
    return begin(cluster.node(1), "Produce", 9, request)().topics[0]?.partitions[0];
  };
  const grow = (count: number) =>
    ask(cluster.node(1), "CreatePartitions", { topics: [{ name: "t", count, assignments: null }] })
      .results[0]?.errorCode;
  expect(produce("a", (home + 1) % 3)).toMatchObject({ errorCode: 0, keyedLog: null });
  expect(write(cluster, { a: 0 })).toBe(ErrorCode.INVALID_CONFIG);
  expect(configure(cluster, keyed, 2, "t")).toBe(ErrorCode.NONE);
  expect(produce("a", (home + 1) % 3)?.errorMessage).toContain("partitioner=murmur2_random");
  expect([produce("a", home)?.errorCode, produce(null, (home + 1) % 3)?.errorCode]).toEqual([0, 0]);
  // A tool that replaces all configs does not know this one.
  const resources = [{ resourceType: 2, resourceName: "t", configs: [] }];
  expect(ask(cluster.node(1), "AlterConfigs", { resources }).responses[0]?.errorCode).toBe(0);
  expect(grow(4)).toBe(ErrorCode.POLICY_VIOLATION);
  expect(configure(cluster, { "errors.deadletterqueue.group.enable": "true" }, 2, "t")).toBe(
    ErrorCode.INVALID_CONFIG,
  );
  expect(configure(cluster, { [keyPartitionerConfig]: "any" }, 2, "t")).toBe(ErrorCode.NONE);
  expect(grow(4)).toBe(ErrorCode.NONE);
});

test("keyed topic: recent misplaced keys fail its declaration, and later ones its health", () => {
  const cluster = startQueue({}, 3);
  const home = partitionOfKey(Buffer.from("a"), 3);
  const wrong = (home + 1) % 3;
  const produce = (key: string | null) => {
    const record = {
      key: key === null ? null : Buffer.from(key),
      value: null,
      timestamp: Math.floor(cluster.wall),
    };
    const request = produceRequest(buildBatch(new Array(16).fill(record)), { index: wrong });
    return begin(leaderOf(cluster, "t", wrong), "Produce", 9, request)().topics[0]?.partitions[0]
      ?.errorCode;
  };
  expect(produce("a")).toBe(ErrorCode.NONE);
  const configs = [{ name: keyPartitionerConfig, configOperation: 0, value: "murmur2" }];
  const resources = [{ resourceType: 2, resourceName: "t", configs }];
  for (const id of [1, 2, 3])
    expect(
      ask(cluster.node(id), "IncrementalAlterConfigs", { resources }).responses[0]?.errorMessage,
    ).toContain(`partition ${wrong} have a key`);
  const groupConfigs = [{ name: "pyralog.share.order", value: "key" }];
  expect(declare(cluster, { groupConfigs }).errorCode).toBe(ErrorCode.INVALID_CONFIG);
  expect(produce(null)).toBe(ErrorCode.NONE);
  expect(declare(cluster, { groupConfigs }).errorCode).toBe(ErrorCode.NONE);

  const { broker } = leaderOf(cluster, "t", wrong).node;
  const codes = () => [...broker.health.reasons()].map(({ code }) => code);
  expect(produce("a")).toBe(ErrorCode.INVALID_RECORD);
  expect(codes()).toContain("keys-misplaced");
  cluster.tick(5 * 60_000, 1000);
  expect(codes()).not.toContain("keys-misplaced");
});

test("keyed topic: the config stays while an ordered queue needs it", () => {
  const cluster = startQueue({});
  const topicConfigs = [{ name: keyPartitionerConfig, value: "murmur2" }];
  const groupConfigs = [{ name: "pyralog.share.order", value: "key" }];
  expect(declare(cluster, { topicConfigs, groupConfigs }).errorCode).toBe(ErrorCode.NONE);
  const off = { [keyPartitionerConfig]: "any" };
  expect(configure(cluster, off, 2, "t")).toBe(ErrorCode.INVALID_CONFIG);
  expect(configure(cluster, { ...off, "pyralog.queue.holds": "" }, 2, "t")).toBe(ErrorCode.NONE);
});

test("conditional writes: a batch names its conflicts, and a retry succeeds at a new leader", () => {
  const table = new Table(uncompacted, 3);
  const { cluster } = table;
  table.write("a=1 b=1 c=1");
  expect(write(cluster, { a: 1, b: 1, c: 3, d: 0 })).toBe(conflict);
  expect(send(cluster, { a: 1, b: 1, c: 2 })()?.recordErrors).toMatchObject([
    { batchIndex: 1 },
    { batchIndex: 2 },
  ]);
  const producer = { producerId: 7, producerEpoch: 0, baseSequence: 0 };
  expect(write(cluster, { a: 1, d: 0 }, producer)).toBe(ErrorCode.NONE);
  cluster.fence(table.leader.machine.id);
  expect(send(cluster, { a: 1, d: 0 }, producer)()).toMatchObject({ errorCode: 0, baseOffset: 3 });
  expect([write(cluster, { a: 1 }), write(cluster, { b: 2 })]).toEqual([conflict, ErrorCode.NONE]);
  // Its holder had not yet learned of the new leader.
  expect(write(cluster, { b: 6 })).toBe(ErrorCode.NONE);
  expect(table.read()).toBe("0:a 1:b 2:c 3:a 4:d 5:b 6:b");
});

test("conditional writes: a record that is not committed is no conflict yet", () => {
  const table = new Table(uncompacted, 3);
  const { cluster, leader } = table;
  for (const { machine } of table.followers) cluster.partition(leader.machine.id, machine.id);
  send(cluster, { a: 0 });
  expect(send(cluster, { a: 0 })()?.errorCode).toBe(undecided);
  cluster.kill(leader.machine.id);
  cluster.fence(leader.machine.id);
  expect(write(cluster, { a: 0 })).toBe(ErrorCode.NONE);
});

test("conditional writes: one scan of the log serves every old version, however many wait", () => {
  const table = new Table(uncompacted);
  const { cluster } = table;
  const keys = Array.from({ length: keyLookupsMax + 100 }, (_, i) => `k${i}`);
  table.write(keys.map((key) => `${key}=1`).join(" "));
  const { partitions, budgets } = table.leader.node.broker;
  const usedBefore = budgets.state.used;
  const reads = spyOn(partitions.reads, "readOne");
  expect(write(cluster, Object.fromEntries(keys.map((key, i) => [key, i + 1])))).toBe(0);
  expect(reads.mock.calls.length).toBeLessThan(4);
  expect(budgets.state.used).toBeGreaterThan(usedBefore);
  ask(table.leader, "DeleteTopics", { topics: [{ name: "t" }] });
  expect(budgets.state.used).toBe(usedBefore);
});

test("conditional writes: a batch with old versions is decided while the state pool is full", () => {
  const table = new Table(uncompacted);
  const keys = Array.from({ length: 20 }, (_, i) => `k${i}`);
  table.write(keys.map((key) => `${key}=1`).join(" "));
  using _full = spyOn(table.leader.node.broker.budgets.state, "canCharge").mockReturnValue(false);
  expect(write(table.cluster, Object.fromEntries(keys.map((key, i) => [key, i + 1])))).toBe(0);
});

test("conditional writes: retention makes only the versions that it has passed a conflict", () => {
  const table = new Table({ ...uncompacted, "retention.ms": "604800000" });
  for (const entries of ["a=1", "b=1", "c=1"]) table.write(entries);
  expire(table.leader, slot, 2);
  table.wait();
  expect(table.logStart).toBe(offset(2));
  expect([write(table.cluster, { a: 1 }), write(table.cluster, { b: 2 })]).toEqual([conflict, 0]);
});

test("conditional writes: after compaction, a key's last record proves that it is unchanged", () => {
  const table = new Table({ ...keyed, "delete.retention.ms": "0" });
  const { cluster } = table;
  for (const entries of ["a=1 b=1 c=1", "b c=2", "x=1", "x=2", "x=3"]) {
    table.write(entries);
    table.wait();
  }
  expect(table.read()).toBe("0:a 4:c 7:x");
  expect([write(cluster, { b: 2 }), write(cluster, { c: 3 })]).toEqual([conflict, conflict]);
  expect([write(cluster, { a: 3 }), write(cluster, { b: 8 })]).toEqual([0, 0]);
});

test("conditional writes: a version of another topic, or of lost records, is a conflict", () => {
  const table = new Table(uncompacted, 3);
  const { cluster, leader } = table;
  const [survivor, other] = table.followers.map(({ machine }) => machine.id) as [never, never];
  table.write("a=1 b=1");
  const topicId = "AAAAAAAAAAAAAAAAAAAABQ" as TopicId;
  expect(write(cluster, { a: 1 }, { version: { topicId } })).toBe(conflict);
  expect(write(cluster, { a: 3 })).toBe(conflict);
  cluster.partition(leader.machine.id, survivor);
  table.write("a=2");
  for (const id of [leader.machine.id, other]) cluster.kill(id);
  for (const id of [leader.machine.id, other]) cluster.fence(id);
  cluster.heal();
  cluster.tick(500, 50);
  const election = { electionType: 1, topicPartitions: [{ topic: "t", partitions: [0] }] };
  cluster.node(survivor).request("ElectLeaders", 2, election);
  cluster.tick(1000, 50);
  for (const id of [leader.machine.id, other]) cluster.restart(id);
  cluster.tick(3000, 50);
  expect(table.write("x=1 y=1")).toBe(2);
  expect([write(cluster, { a: 3 }), write(cluster, { b: 2 })]).toEqual([conflict, 0]);
});
