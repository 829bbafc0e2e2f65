// The erasure of keys (ADRs 415 to 417). test/sim/erasure has its random sequences.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { DelayHeader } from "../../../src/contracts/log/delays.ts";
import { combineErasures } from "../../../src/contracts/operations/erasures.ts";
import {
  keyCompactedConfig,
  keyErasureConfig,
  keyIndexConfig,
} from "../../../src/contracts/operations/keys.ts";
import { ConfigResource } from "../../../src/core/metadata/metadata.ts";
import { textHeader } from "../../../src/wire/delayed_records.ts";
import { convertBatches } from "../../../src/wire/mirrored_batches.ts";
import { digestOfKey } from "../../../src/wire/record_keys.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { bucketSettings, erasable, intervalMs, Ledger } from "../erasure/ledger.ts";
import { createTopic, fetchRequest, produceBatch } from "./data_requests.ts";
import { failReads } from "./key_fixture.ts";
import { begin, leaderOf, TestProducer } from "./transaction_requests.ts";

const tiered = { ...erasable, "remote.storage.enable": "true" };
const padded = (text: string): string => text.padEnd(300, ".");

function problemsOf({ leader }: Ledger): string[] {
  return [...leader.node.broker.health.reasons()]
    .filter(({ code }) => code === "erasure-overdue")
    .map(({ message }) => message);
}

test.each([
  [{ "cleanup.policy": "compact" }, "compaction"],
  [{ "cleanup.policy": "compact,delete" }, "compaction"],
  [{ [keyIndexConfig]: "false" }, keyIndexConfig],
  [{ "local.retention.ms": "1000" }, "local.retention.ms"],
  [{ "local.retention.bytes": "0" }, "local.retention.bytes"],
  [{ "errors.deadletterqueue.group.enable": "true" }, "dead letters"],
])("erasure: the config and %j exclude each other, in either order", (other, reason) => {
  const unkeyed = { "pyralog.key.partitioner": "any" };
  const message = expect.stringMatching(new RegExp(`${keyErasureConfig}=true excludes.*${reason}`));
  expect(new Ledger().create({ ...unkeyed, ...other }).configure(erasable)).toEqual(message);
  expect(new Ledger().create({ ...unkeyed, ...erasable }).configure(other)).toEqual(message);
});

test("erasure: the config needs level 11, stays on, and pins the cleanup policy", () => {
  const old = new Ledger(1, { featureLevel: 10 }).create({});
  expect(old.configure(erasable)).toContain("feature level 11");
  const ledger = new Ledger().create();
  expect(ledger.configure({ [keyErasureConfig]: "false" })).toContain("cannot be turned off");
  expect(ledger.configure({ [keyErasureConfig]: null })).toContain("cannot be turned off");
  const changes = [{ resource: "topic", name: "t", replace: true, operations: [] }] as const;
  ledger.cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
  const stored = Object.fromEntries(ledger.cluster.image.configs.of(ConfigResource.topic, "t"));
  expect(stored).toMatchObject({ [keyErasureConfig]: "true", "cleanup.policy": "delete" });
});

test("erasure: a topic has either queues or the config", () => {
  const declare = ({ cluster }: Ledger) => {
    begin(cluster.node(1), "FindCoordinator", 3, {})();
    const queue = { groupId: "g", topic: "t", partitions: -1, replicationFactor: -1 };
    return begin(leaderOf(cluster, "__consumer_offsets"), "DeclareQueue", 0, queue)().errorMessage;
  };
  expect(declare(new Ledger().create())).toContain(keyErasureConfig);
  const ledger = new Ledger().create({});
  expect(declare(ledger)).toBeNull();
  expect(ledger.configure(erasable)).toContain("excludes queues");
});

test("erasure: Produce rejects a marker on another topic, and a malformed one", () => {
  const ledger = new Ledger().create({});
  const mirrored = convertBatches({ records: ledger.markersOf(["a"]), abortedTransactions: [] }, 0);
  const standby = new Ledger().create({ "pyralog.mirror.source": "other/id" });
  for (const result of [
    ledger.produce(ledger.markersOf(["a"])),
    standby.produce(mirrored.batches[0] ?? new Uint8Array(0)),
  ])
    expect(result).toMatchObject({
      errorCode: ErrorCode.POLICY_VIOLATION,
      errorMessage: expect.stringContaining(keyErasureConfig),
    });
  expect(ledger.describe(["a"]).errorCode).toBe(ErrorCode.POLICY_VIOLATION);
  ledger.configure(erasable);
  const attributes = Attribute.erases;
  const inTransaction = {
    producerId: 1,
    producerEpoch: 0,
    baseSequence: 0,
    attributes: attributes | Attribute.transactional,
  };
  for (const result of [
    ledger.produce(ledger.batchOf([{ key: "a", value: "1" }], { attributes })),
    ledger.produce(ledger.batchOf([{ key: null, value: null }], { attributes })),
    ledger.produce(ledger.batchOf([{ key: "a", value: null }], inTransaction), {
      transactionalId: "x",
    }),
  ])
    expect(result.errorCode).toBe(ErrorCode.INVALID_RECORD);
  expect(ledger.describe(Array(1001).fill("a")).errorCode).toBe(ErrorCode.INVALID_REQUEST);
  expect(ledger.show()).toBe("");
});

test("erasure: the audit log has the offset of a marker, and not its key", () => {
  const ledger = new Ledger().create();
  ledger.write("alice=1");
  using audit = spyOn(ledger.leader, "recordAudit");
  ledger.erase("alice", "bob");
  const request = JSON.stringify([{ topic: "t", partition: 0, offset: 1, keyCount: 2 }]);
  expect(audit.mock.calls.map(([event, , fields]) => [event, fields])).toEqual([
    ["admin-change", { api: "EraseKeys", result: "OK", request }],
  ]);
});

test("erasure: a key is hidden at once, then removed, and then in no file", () => {
  const ledger = new Ledger(3).create();
  ledger.write("a=secret b=1 b");
  expect(ledger.status("a")).toMatchObject({ state: "none", deadline: null });
  const requestedAt = ledger.cluster.wall;
  ledger.erase("a");
  ledger.write("a=new");
  expect([ledger.show("a"), ledger.show()]).toEqual([
    "3:a! 4:a=new",
    "0:a=secret 1:b=1 2:b 3:a! 4:a=new",
  ]);
  expect(ledger.show("a", { keyLast: 4 })).toBe("3:a! 4:a=new");
  expect(ledger.status("a")).toMatchObject({
    state: "hidden",
    waitsFor: "the cleaner's next pass",
    requestedAt,
  });
  ledger.awaitState("a", "removed");
  expect(ledger.show()).toBe("1:b=1 2:b 3:a! 4:a=new");
  expect(ledger.findInFiles(["secret"])).toContain("segment");
  ledger.awaitState("a", "erased");
  expect(ledger.findInFiles(["secret"])).toBeNull();
  expect(ledger.cluster.wall).toBeLessThan(ledger.status("a").deadline ?? 0);
  expect([ledger.status("b").state, ledger.cluster.image.isCompacted(ledger.slot)]).toEqual([
    "none",
    false,
  ]);
  for (const id of [1, 2, 3]) ledger.cluster.restart(id);
  expect(ledger.wait(1000).status("a")).toMatchObject({ state: "erased", waitsFor: null });
});

test("erasure: the first page of a long history starts at the marker", () => {
  const ledger = new Ledger().create();
  for (let i = 0; i < 10; i += 1)
    ledger.write(
      "a=secret b=1 c=1 d=1 e=1 f=1 g=1 h=1 i=1 j=1 k=1 l=1 m=1 n=1 o=1 p=1 q=1 r=1 s=1 t=1",
    );
  ledger.erase("a");
  const firstPageOf = (key: string) =>
    ledger.fetch(0, { key: Buffer.from(key), maxBytes: 1 })?.records;
  ledger.wait(3000);
  expect(firstPageOf("a")).toMatchObject([{ offset: 200, isMarker: true }]);
  expect(firstPageOf("b")).toMatchObject([{ offset: 1 }]);
});

test("erasure: only the leader serves a read of a key", () => {
  const ledger = new Ledger(3).create();
  ledger.write("a=secret");
  ledger.erase("a");
  const follower = ledger.cluster.node((ledger.leader.machine.id % 3) + 1);
  const request = fetchRequest(0, { key: Buffer.from("a"), rackId: "elsewhere" });
  const { responses } = begin(follower, "Fetch", 12, request as never)();
  expect(responses[0]?.partitions[0]?.errorCode).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  expect(ledger.describe(["a"], follower).errorCode).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
});

test("erasure: a read of a key finds its marker without an index, and never skips the search", () => {
  const ledger = new Ledger().create();
  ledger.leader.machine.drive.chunks.isFull = true;
  for (let i = 0; i < 30; i += 1) ledger.write("a=secret b=1 c=1 d=1");
  ledger.erase("a");
  expect(ledger.wait(1000).cluster.image.keyIndexOf(ledger.slot).runs).toEqual([]);
  expect(ledger.show("a", { maxBytes: 1 })).toBe("120:a!");
  expect(ledger.status("a").state).toBe("hidden");
  ledger.erase("b");
  {
    using _failing = failReads(ledger.cluster);
    expect(ledger.describe(["b"]).errorCode).toBe(ErrorCode.OFFSET_NOT_AVAILABLE);
  }
  ledger.leader.machine.drive.chunks.isFull = false;
  expect(ledger.wait(5000).erasuresOf(["b", "c", "unknown"])).toMatchObject([
    { markerOffset: 121 },
    { markerOffset: -1, hasRecords: true },
    { markerOffset: -1, hasRecords: false },
  ]);
});

test("erasure: an open transaction delays a marker, and its earlier records are erased too", () => {
  const ledger = new Ledger().create();
  begin(ledger.leader, "FindCoordinator", 3, { keyType: 1 })();
  const producer = new TestProducer(ledger.wait(250).cluster, 2);
  expect(producer.produce()).toBe(ErrorCode.NONE);
  ledger.erase("k");
  expect(ledger.wait(2 * intervalMs).status("k")).toMatchObject({
    state: "none",
    waitsFor: expect.stringContaining("transaction"),
  });
  producer.end("commit");
  ledger.awaitState("k", "removed");
  expect(ledger.show()).toBe("1:k!");
});

test("erasure: after a pass, the version of a key without records is still valid", () => {
  const ledger = new Ledger().create();
  for (let i = 0; i < 10; i += 1) ledger.write("a=1 b=1");
  ledger.erase("a");
  ledger.awaitState("a", "removed");
  expect(ledger.writeIf("new", 2).errorCode).toBe(ErrorCode.NONE);
  expect(ledger.writeIf("a", 20).errorCode).toBe(ErrorCode.OFFSET_OUT_OF_RANGE);
  expect(ledger.writeIf("a", 21).errorCode).toBe(ErrorCode.NONE);
});

test("erasure: a pass without markers reads and uploads no old chunk", () => {
  const ledger = new Ledger(1, { remote: { ...bucketSettings, uploadIntervalMs: 30_000 } }).create(
    tiered,
  );
  for (let i = 0; i < 30; i += 1) ledger.write(`${i % 2 ? "a" : "b"}=${padded("old")}`);
  ledger.erase("b");
  ledger.awaitState("b", "erased");
  const { stats } = ledger.partitions.cleaner;
  const uploads = ledger.partitions.remote.io.stats;
  const before = { ...stats, uploadedBytes: uploads.uploadedBytes };
  const { chunks } = ledger.cluster.image.prefixOf(ledger.slot);
  ledger.write(`a=${padded("new")}`);
  ledger.wait(40_000);
  const { image } = ledger.cluster;
  expect([stats.passes - before.passes, image.remoteEndOf(ledger.slot)]).toEqual([1, 32]);
  expect(image.prefixOf(ledger.slot).chunks.slice(0, -1)).toEqual([...chunks]);
  expect(stats.readBytes - before.readBytes).toBeLessThan(1000);
  expect(uploads.uploadedBytes - before.uploadedBytes).toBeLessThan(1000);
});

test("erasure: the object in which a pass ends is replaced too", () => {
  const remote = { ...bucketSettings, uploadIntervalMs: 7000 };
  const ledger = new Ledger(1, { remote }).create({ ...tiered, "min.compaction.lag.ms": "9000" });
  const { image } = ledger.cluster;
  ledger.write("a=secret");
  ledger.erase("a");
  ledger.wait(5000).write("b=1");
  expect(ledger.wait(4000).cluster.image.remoteLogOf(ledger.slot).chunks).toMatchObject([
    { end: 3 },
  ]);
  ledger.awaitState("a", "removed");
  expect([image.prefixOf(ledger.slot).end, image.remoteEndOf(ledger.slot)]).toEqual([2, 3]);
  ledger.awaitState("a", "erased");
  expect(ledger.findInFiles(["secret"])).toBeNull();
});

test("erasure: it downloads a ledger that is only in the bucket, and waits for the bucket", () => {
  const configs = { "remote.storage.enable": "true", "local.retention.ms": "0" };
  const ledger = new Ledger(1, { remote: bucketSettings }).create(configs);
  for (let i = 0; i < 10; i += 1) ledger.write(`a=${padded("secret")} b=1`);
  expect(ledger.wait(8000).cluster.image.localStartOf(ledger.slot)).toBe(20);
  const paused = { "remote.log.copy.disable": "true" };
  expect(ledger.configure({ ...erasable, ...paused, "local.retention.ms": null })).toBeNull();
  ledger.erase("a");
  expect(ledger.status("a").waitsFor).toContain("download");
  expect(ledger.wait(4 * intervalMs).status("a")).toMatchObject({
    state: "removed",
    waitsFor: expect.stringContaining("remote.log.copy.disable"),
  });
  ledger.configure({ "remote.log.copy.disable": "false" });
  ledger.awaitState("a", "erased");
  expect([ledger.findInFiles(["secret"]), ledger.read().records.length]).toEqual([null, 11]);
});

test("erasure: a key's canceled records leave the files of the delay topic too", () => {
  const ledger = new Ledger().create();
  const name = "__delayed.t";
  createTopic(ledger.leader, name, 1);
  const headers = [
    textHeader(DelayHeader.deliverAt, ledger.cluster.wall + 86_400_000),
    textHeader(DelayHeader.key, "a"),
  ];
  const waiting = { key: Buffer.from("id"), value: Buffer.from("secret"), headers, timestamp: -1 };
  expect(produceBatch(ledger.wait(500).leader, buildBatch([waiting]), { name })?.errorCode).toBe(0);
  const cancel = { topic: "t", key: Buffer.from("a"), token: "1".padEnd(22, "A"), otherKeys: [] };
  expect(begin(ledger.leader, "CancelDelayedByKey", 0, cancel as never)().canceledCount).toBe(1);
  const lagOf = () => ledger.cluster.image.topicByName(name)?.configs.maxCompactionLagMs;
  expect(lagOf()).toBe(intervalMs);
  ledger.configure({ "max.compaction.lag.ms": null });
  expect(lagOf()).toBe(86_400_000);
  ledger.configure(erasable);
  // The erasure makes the pass run, whatever the delay topic's configs say.
  ledger.configure({ "max.compaction.lag.ms": "50000" }, name);
  ledger.erase("a");
  ledger.awaitState("a", "removed");
  ledger.wait(5000);
  expect(
    ledger.cluster.image.prefixOf(ledger.cluster.image.topicByName(name)?.slotOf(0) ?? ledger.slot)
      .end,
  ).toBe(2);
  ledger.awaitState("a", "erased", 150_000);
  expect(ledger.findInFiles(["secret"])).toBeNull();
});

test("erasure: health reports a missed deadline with its cause, also after a failover", () => {
  const ledger = new Ledger(3).create();
  ledger.write("a=secret");
  ledger.erase("a");
  const { id } = ledger.leader.machine;
  ledger.cluster.kill(id);
  ledger.cluster.fence(id);
  const deadline = ledger.wait(1000).status("a").deadline ?? 0;
  ledger.cluster.tick(deadline - ledger.cluster.wall - 1000, 1000);
  expect(problemsOf(ledger)).toEqual([]);
  expect(problemsOf(ledger.wait(2000))).toEqual([
    expect.stringMatching(new RegExp(`t/0.*waits for node ${id}, which is offline`)),
  ]);
  ledger.cluster.restart(id);
  ledger.stallMerges(id, true);
  expect(problemsOf(ledger.wait(3 * intervalMs))).toEqual([
    expect.stringContaining(`node ${id} to rewrite its segment files`),
  ]);
  ledger.stallMerges(id, false);
  ledger.awaitState("a", "erased");
  expect([problemsOf(ledger), ledger.findInFiles(["secret"])]).toEqual([[], null]);
});

test("erasure: a compaction cannot commit once its topic is erasable, and earlier ones are remembered", () => {
  const ledger = new Ledger().create({ "cleanup.policy": "compact", "segment.ms": "1" });
  ledger.write("a=1 a=2");
  const { image } = ledger.wait(3000).cluster;
  ledger.configure({ ...erasable, "cleanup.policy": "delete" });
  expect(image.configs.of(ConfigResource.topic, "t").get(keyCompactedConfig)).toBe("true");
  const stored = image.prefixOf(ledger.slot);
  const version = { ...stored.version, sequence: stored.version.sequence + 1 };
  const pass = {
    topic: image.topicByName("t")?.id,
    partition: 0,
    parent: stored.version,
    acks: [],
  };
  const reasons = { deleteRetentionMs: 86_400_000, minCompactionLagMs: 0 };
  const prefix = { ...stored, version, erasure: null };
  ledger.cluster.commit({ kind: "commit-prefix", ...pass, ...reasons, prefix } as never);
  expect(image.prefixOf(ledger.slot)).toBe(stored);
});

test("erasure: a partition without a marker counts only if it has the key", () => {
  const unmarked = {
    state: 0,
    markerOffset: -1,
    markerTimestamp: -1,
    hasRecords: false,
    waitsFor: null,
    deadline: -1,
  };
  const erased = { ...unmarked, state: 3, markerOffset: 4, markerTimestamp: 10, deadline: 20 };
  const hidden = { ...erased, state: 1, waitsFor: "a pass" };
  expect(combineErasures([unmarked, erased]).state).toBe("erased");
  expect(combineErasures([{ ...unmarked, hasRecords: true }, erased]).state).toBe("none");
  expect(combineErasures([erased, hidden])).toEqual({
    state: "hidden",
    waitsFor: "a pass",
    requestedAt: 10,
    deadline: 20,
  });
});

test("key index: a compacted topic drops a deleted key's digest within an erasure interval", () => {
  const ledger = new Ledger().create({
    "cleanup.policy": "compact",
    "max.compaction.lag.ms": "1000",
    "delete.retention.ms": "1000",
  });
  const digestOf = (key: string) =>
    new Uint8Array(Float64Array.of(digestOfKey(Buffer.from(key))).buffer);
  ledger.write("alice=1 bob=1");
  for (let i = 0; i < 100; i += 1) ledger.write(`k${i}=1`);
  ledger.wait(intervalMs + 5000);
  for (const key of ["alice", "bob"]) {
    expect(ledger.findInFiles([digestOf(key)])).toContain(".run");
    ledger.write(key);
    ledger.write("other=1");
    ledger.until("the expiry", () => (ledger.show(key) === "" ? true : null));
    const isGone = () => (ledger.findInFiles([digestOf(key)]) === null ? true : null);
    ledger.until("the purge", isGone, intervalMs + 4000);
  }
  expect(ledger.show("k7")).toBe("9:k7=1");
});
