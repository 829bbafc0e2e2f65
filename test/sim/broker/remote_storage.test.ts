// Tiered storage and restore on in-memory nodes: when data moves, and what clients see.

import { describe, expect, test } from "bun:test";
import { listEpochs } from "../../../src/contracts/log/epochs.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, offset } from "../../../src/base/ids.ts";
import type { Input } from "../../../src/contracts/host/node_contract.ts";
import { quotaChangeOf } from "../../../src/contracts/access/quotas.ts";
import { snapshotOf } from "../../../src/core/metadata/fixture.ts";
import { validateRestore } from "../../../src/core/metadata/plan/plan_restore.ts";
import {
  baseOffsets,
  batchOf,
  fetchPartition,
  fetchRequest,
  listOffset,
  produceBatch,
  produceRequest,
  expire,
} from "./data_requests.ts";
import { deleteTopic } from "./coordinator_faults.ts";
import { heartbeat, memberIds } from "./consumer_group_requests.ts";
import {
  commit,
  committedOffset,
  findCoordinator,
  joinAndSync,
  roundTrip,
} from "./group_requests.ts";
import { configure, earliest, Worker } from "./share_requests.ts";
import { allRemote, slot, Tiered } from "./tiered_fixture.ts";
import { begin } from "./transaction_requests.ts";

const hourly = { uploadIntervalMs: 3_600_000 };

describe("tiered storage: uploads and retention", () => {
  test("records wait for a full chunk, unless they are past local retention", () => {
    const log = new Tiered(hourly).create().write(3).wait();
    expect(log.offsets).toEqual([0, 0, 0]);
    expect(log.write(1).wait().write(1).wait().offsets).toEqual([0, 0, 4]);
    log.configure({ "local.retention.ms": "1000" });
    expect([log.wait().offsets, log.leader.store.bytesOf(slot)]).toEqual([[0, 5, 5], 0]);
    expect(log.read()).toEqual([0, 1, 2, 3, 4]);
  });

  test("existing records are uploaded when tiering is enabled, and schemas at once", () => {
    const log = new Tiered(hourly).create({ "remote.storage.enable": "false" }).write(2);
    log.configure({ "remote.storage.enable": "true" });
    expect(log.wait().offsets).toEqual([0, 0, 2]);
    log.create({ "remote.storage.enable": "false" }, "_schemas").wait();
    const record = { key: Uint8Array.of(1), value: Uint8Array.of(1), timestamp: log.cluster.wall };
    produceBatch(log.leader, buildBatch([record]), { name: "_schemas" });
    expect(log.wait().objects).toHaveLength(2);
  });

  test("size limits keep at least that much, and expired objects leave the bucket", () => {
    const log = new Tiered().create({ "retention.bytes": "4000", "local.retention.bytes": "2000" });
    expect([log.write(7).wait().offsets, log.objects.length]).toEqual([[3, 5, 7], 4]);
    log.configure({ "retention.ms": "1000" });
    expect([log.wait().offsets, log.objects]).toEqual([[7, 7, 7], []]);
    expect(log.cluster.bucket.keys("snapshots/").length).toBeWithin(1, 3);
  });

  test("during an outage nothing expires, and health shows the backlog", () => {
    const log = new Tiered().create({ "retention.ms": "100" });
    log.cluster.bucket.isDown = true;
    expire(log.write(3).leader, slot, 3);
    expect(log.wait().read()).toEqual([0, 1, 2]);
    expect(log.health).toMatchObject({
      error: "the request timed out",
      backlogRecords: 3,
      backlogMs: 3500,
    });
    log.cluster.bucket.isDown = false;
    expect([log.wait().offsets, log.health.error, log.health.backlogBytes]).toEqual([
      [3, 3, 3],
      null,
      0,
    ]);
  });

  test("an object that is lost while its records are local is uploaded again", () => {
    const log = new Tiered().create().write(2);
    log.cluster.bucket.objects.delete(elementAt(log.objects, 1));
    log.configure(allRemote);
    expect([log.wait().offsets, log.read()]).toEqual([
      [0, 2, 2],
      [0, 1],
    ]);
  });

  test("uploads can be paused, and disabling needs a confirmation (KIP-950)", () => {
    const log = new Tiered().create(allRemote).write(2);
    expect(log.configure({ "retention.ms": "5", "local.retention.ms": "-1" })).toContain(
      "exceeds retention.ms",
    );
    expect(log.configure({ "remote.log.copy.disable": "true" })).toContain("set it to -2");
    expect(
      log.configure({ "remote.log.copy.disable": "true", "local.retention.ms": "-2" }),
    ).toBeNull();
    expect([log.write(1).offsets, log.read()]).toEqual([
      [0, 2, 2],
      [0, 1, 2],
    ]);
    expect(log.configure({ "remote.storage.enable": "false" })).toContain("confirm");
    const configs = [{ name: "remote.storage.enable", value: "false" }];
    const change = { resourceType: 2, resourceName: "t", configs };
    expect(begin(log.leader, "PreviewRetention", 0, change)().topics).toMatchObject([
      { retained: 3, expired: 2, isComplete: true },
    ]);
    log.configure({ "remote.storage.enable": "false", "remote.log.delete.on.disable": "true" });
    expect([log.wait().read(), log.objects]).toEqual([[2], []]);
  });

  test("the cleanup policy can change in both directions", () => {
    const log = new Tiered().create({ ...allRemote, "segment.ms": "1" }).write(1);
    log.leader.powerCut();
    log.write(2).configure({ "cleanup.policy": "compact" });
    expect([log.wait().offsets, log.read(), log.objects.length]).toEqual([[0, 0, 3], [2], 1]);
    log.configure({ "cleanup.policy": "delete" });
    expect([log.write(1).wait().offsets, log.read()]).toEqual([
      [0, 4, 4],
      [2, 3],
    ]);
  });

  for (const strategy of copysetStrategies)
    test(`one object per chunk, no old epochs, and nothing remote for a new disk (${strategy})`, () => {
      const log = new Tiered({}, 4, { strategy }).create(allRemote);
      for (let i = 0; i < 3; i += 1) log.write(1, 1000).leader.powerCut();
      const node = log.cluster.restart(log.leader.machine.id, { losesDisk: true });
      expect([
        log.wait().objects.length,
        listEpochs(log.cluster.image.epochsOf(slot)).length,
      ]).toEqual([3, 2]);
      expect([node.store.bytesOf(slot), log.read()]).toEqual([0, [0, 1, 2]]);
    });
});

describe("tiered storage: misconfiguration", () => {
  test("nothing is uploaded to another bucket, or deleted because of it", () => {
    const log = new Tiered().create(allRemote).write(1).wait();
    const { bucket } = log.cluster;
    const original = bucket.objects;
    bucket.objects = new Map();
    log.leader.powerCut();
    expect([log.write(2).wait().offsets, bucket.keys("")]).toEqual([[0, 1, 1], []]);
    expect(log.health.error).toContain("is not this cluster's bucket");
    bucket.objects = original;
    expect([log.wait(4000).offsets, log.read()]).toEqual([
      [0, 3, 3],
      [0, 1, 2],
    ]);
    expect(log.health.error).toBeNull();
  });

  test("only the first proposal chooses the bucket", () => {
    const { cluster } = new Tiered();
    for (const marker of ["markers/a", "markers/b"])
      cluster.commit({ kind: "choose-bucket", marker });
    expect(cluster.image.bucketMarker).toBe("markers/a");
  });

  test("a cluster that was rolled back keeps the objects that its lost snapshots lack", () => {
    const lost = new Tiered().create().write(9).deleteTopics();
    const log = new Tiered({}, 1, { clusterId: lost.cluster.image.clusterId });
    log.cluster.bucket.objects = lost.cluster.bucket.objects;
    for (const key of log.cluster.bucket.keys("markers/")) log.cluster.bucket.objects.delete(key);
    expect(log.create(allRemote).write(2).wait().objects).toHaveLength(2);
    expect(log.read(log.leader.powerCut())).toEqual([0, 1]);
  });
});

describe("tiered storage: reads", () => {
  test("ListOffsets finds timestamps in the bucket, and the tiered offsets", () => {
    const log = new Tiered().create({ "retention.ms": "-1", "local.retention.bytes": "1000" });
    const list = (...times: number[]) =>
      times.map((time) => Number(listOffset(log.leader, time, 11)?.offset));
    expect(list(-4, -5, -6)).toEqual([0, -1, 0]);
    for (const time of [20, 90, 50, 30]) log.write(1, 500, time);
    log.write(1, 0, 60);
    expect(list(-1, -2, -3, -4, -5, -6)).toEqual([5, 0, 1, 3, 3, 4]);
    expect(list(0, 21, 91)).toEqual([0, 1, -1]);
  });

  test("a missing or corrupt object is an error, and later objects stay readable", () => {
    const log = new Tiered().create(allRemote).write(3);
    const { bucket } = log.cluster;
    const [first = "", second = ""] = [...bucket.objects.keys()].filter((key) =>
      key.startsWith("chunks/"),
    );
    bucket.objects.delete(first);
    bucket.objects.get(second)?.fill(7, 0, 8);
    log.leader.powerCut();
    expect([0, 1, 2].map((from) => fetchPartition(log.leader, from)?.errorCode)).toEqual([
      ErrorCode.KAFKA_STORAGE_ERROR,
      ErrorCode.CORRUPT_MESSAGE,
      ErrorCode.NONE,
    ]);
    expect(log.health.error).toContain(`${second} is corrupt`);
  });

  test("a hanging bucket delays local partitions by remote.fetch.max.wait.ms, and is then an error", () => {
    const log = new Tiered().create(allRemote, "t", 2).write(1);
    const node = log.leader.powerCut();
    log.cluster.bucket.latencyMs = () => 1e9;
    produceBatch(node, batchOf(["local"]), { index: 1 });
    const alone = fetchRequest(0, { maxWaitMs: 100, minBytes: 1 });
    const both = { ...alone, topics: [...alone.topics, ...fetchRequest(0, { index: 1 }).topics] };
    const calls = [both, alone].map((request, i) => node.send("Fetch", 12, request, i + 1));
    const results = () =>
      calls.map((call) =>
        node
          .responseTo<FetchResponse>(call)
          ?.responses[0]?.partitions.map((each) => [
            each.errorCode,
            baseOffsets(each.records).length,
          ]),
      );
    log.wait(600);
    expect(results()).toEqual([
      [
        [0, 0],
        [0, 1],
      ],
      undefined,
    ]);
    log.wait(5000);
    expect(results()[1]).toEqual([[ErrorCode.KAFKA_STORAGE_ERROR, 0]]);
  });

  test("a new leader recognizes the retry of a remote batch without the bucket", () => {
    const log = new Tiered().create(allRemote);
    const batch = batchOf(["a"], { producerId: 7, producerEpoch: 0, baseSequence: 0 });
    produceBatch(log.leader, batch);
    expect(log.wait().write(1).offsets).toEqual([0, 2, 2]);
    log.cluster.bucket.isDown = true;
    expect(produceBatch(log.leader.powerCut(), batch)).toMatchObject({
      errorCode: 0,
      baseOffset: 0,
    });
  });
});

describe("restore", () => {
  test("group offsets are clamped to the restored end, also through a second restore", () => {
    const first = new Tiered().create().write(2);
    first.configure({ "remote.log.copy.disable": "true" });
    findCoordinator(first.write(2).leader);
    expect(commit(first.leader, 9, 4)).toBe(ErrorCode.NONE);
    const second = first.wait().successor();
    expect([second.restore(), committedOffset(second.leader)]).toEqual(["completed", 2]);
    second.configure({ "remote.log.copy.disable": "false" });
    const third = second.write(3).wait().successor();
    expect(third.restore()).toContain("several clusters");
    expect(third.restore({ from: second.cluster.image.clusterId })).toBe("completed");
    expect([third.read(), committedOffset(third.leader)]).toEqual([[0, 1, 2, 3, 4], 2]);
    commit(third.write(1).leader, 9, 6);
    expect(committedOffset(third.wait().leader.powerCut())).toBe(6);
  });

  test("a consumer that stays connected learns where the epochs of the lost cluster end", () => {
    const old = new Tiered().create().write(2).wait();
    const next = old.successor();
    next.cluster.bucket.objects = new Map(old.cluster.bucket.objects);
    for (let i = 0; i < 3; i += 1) old.write(1).leader.powerCut();
    const lastFetchedEpoch = old.write(1).cluster.image.epochOf(slot);
    expect(next.restore()).toBe("completed");
    const request = fetchRequest(6);
    Object.assign(request.topics[0]?.partitions[0] ?? {}, { lastFetchedEpoch });
    const response = roundTrip<FetchResponse>(next.write(8).leader, "Fetch", 12, request);
    expect(response.responses[0]?.partitions[0]?.divergingEpoch.endOffset).toBe(offset(2));
    expect(next.cluster.image.epochOf(slot)).toBeGreaterThan(lastFetchedEpoch);
  });

  for (const protocol of ["classic", "consumer"])
    test(`a member that stays connected must join again, and cannot commit (${protocol})`, () => {
      const kafka = { "group.initial.rebalance.delay.ms": "0" };
      const old = new Tiered({}, 1, { kafka }).create().write(2);
      findCoordinator(old.leader);
      const { memberId, generationId } =
        protocol === "classic"
          ? joinAndSync(old.leader)
          : { memberId: "m", generationId: heartbeat(old.leader, "m").memberEpoch };
      const member = { memberId, generationIdOrMemberEpoch: generationId };
      expect(commit(old.leader, 9, 1, member)).toBe(ErrorCode.NONE);
      const next = old.wait().successor();
      expect(next.restore()).toBe("completed");
      expect(commit(next.leader, 9, 9, member)).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
      expect(committedOffset(next.wait().leader)).toBe(1);
      expect(heartbeat(next.leader, "m").errorCode).toBe(ErrorCode.NONE);
      expect(memberIds(next.wait().leader.powerCut())).toEqual(["m"]);
    });

  test("a share group gets the new records at offsets that it had finished in the lost cluster", () => {
    const first = new Tiered().create().write(2);
    first.configure({ "remote.log.copy.disable": "true" });
    findCoordinator(first.write(2).leader);
    expect(configure(first.cluster, earliest)).toBe(ErrorCode.NONE);
    const worker = new Worker(first.cluster, "a");
    expect([worker.take(), worker.settle(0, 3)]).toEqual(["0-3", ErrorCode.NONE]);
    const second = first.wait().successor();
    expect(second.restore()).toBe("completed");
    expect(new Worker(second.write(3).cluster, "b").take()).toBe("2-4");
  });

  test("a consumer that reconnects early, creates its topic and commits, gets its old offset", () => {
    const old = new Tiered().create().write(3);
    findCoordinator(old.leader);
    expect(commit(old.leader, 9, 2)).toBe(ErrorCode.NONE);
    const next = old.wait().successor();
    const node = next.cluster.node(1);
    next.cluster.createTopic("t", 2);
    findCoordinator(node);
    next.cluster.createTopic("unrelated", 1);
    expect(commit(node, 9, 0)).toBe(ErrorCode.NONE);
    expect([next.restore(), committedOffset(node)]).toEqual(["completed", 2]);
    expect(baseOffsets(fetchPartition(node, 2)?.records)).toEqual([2]);
    expect(next.cluster.image.topicNames()).toEqual(["__consumer_offsets", "t", "unrelated"]);
    expect([commit(node, 9, 3), committedOffset(node.powerCut())]).toEqual([ErrorCode.NONE, 3]);
  });

  test("records that arrive while the bucket is checked are not deleted", () => {
    const next = new Tiered().create().write(1).wait().successor();
    const node = next.cluster.node(1);
    next.cluster.createTopic("t", 1);
    const propose = node.propose.bind(node);
    node.propose = (request, command) => {
      if (command.kind === "restore") node.send("Produce", 9, produceRequest(batchOf(["early"])));
      propose(request, command);
    };
    expect([next.restore(), next.read()]).toEqual([expect.stringContaining("has records"), [0]]);
    expect(next.deleteTopics().restore()).toBe("completed");
  });

  test("a record that arrives between the check and the deletion is rejected", () => {
    const next = new Tiered().create().write(1).wait().successor();
    const node = next.cluster.node(1);
    next.cluster.createTopic("t", 1);
    const propose = node.propose.bind(node);
    const held = Array<() => void>();
    node.propose = (...args) =>
      node.image.restoreState.step === 1
        ? void held.push(() => propose(...args))
        : propose(...args);
    expect([next.restore(), held.length]).toEqual(["committing", 1]);
    expect(produceBatch(node, batchOf(["early"]))?.errorCode).toBe(ErrorCode.NOT_ENOUGH_REPLICAS);
    for (const release of held) release();
    next.wait();
    expect(produceBatch(node, batchOf(["early"]))?.baseOffset).toBe(offset(1));
  });

  test("a restore waits for a leader that has not learned of it yet", () => {
    const next = new Tiered().create().write(1).wait().successor({}, 2);
    const topic = {
      name: "t",
      partitions: -1,
      replicationFactor: -1,
      configs: [],
      internal: false,
    };
    const topics = [{ ...topic, assignments: [{ partition: 0, nodes: [nodeId(2)] }] }];
    next.cluster.commit({ kind: "create-topics", topics, validateOnly: false });
    const { leader } = next.wait();
    const step = leader.step.bind(leader);
    const held = Array<Input>();
    leader.step = (input) => (input.kind === "metadata" ? void held.push(input) : step(input));
    expect(next.restore()).toBe("committing");
    expect(produceBatch(leader, batchOf(["early"]))?.errorCode).toBe(ErrorCode.NONE);
    leader.step = step;
    for (const input of held) leader.post(input);
    expect([next.restore(), next.read()]).toEqual([expect.stringContaining("has records"), [0]]);
  });

  test("an offset below the restored end is kept, and one of a deleted topic stays deleted", () => {
    const first = new Tiered().create().write(2);
    first.cluster.createTopic("gone", 1);
    findCoordinator(first.leader);
    for (const topic of ["t", "gone"])
      expect(commit(first.leader, 9, 1, { topic })).toBe(ErrorCode.NONE);
    deleteTopic(first.cluster, "gone");
    const second = first.wait().successor();
    expect(second.restore()).toBe("completed");
    expect(["t", "gone"].map((topic) => committedOffset(second.leader, "g", topic))).toEqual([
      1, -1,
    ]);
  });

  test("users, ACLs and quotas return, but an existing user keeps their password", () => {
    const old = new Tiered().create();
    const key = new Uint8Array(32);
    const next = old.successor();
    const addUser = ({ cluster }: Tiered, name: string, iterations: number) => {
      const credentials = [{ mechanism: 1, iterations, salt: key, storedKey: key, serverKey: key }];
      cluster.commit({ kind: "alter-users", users: [{ name, credentials, deletions: [] }] });
    };
    for (const name of ["admin", "alice"]) addUser(old, name, 4096);
    addUser(next, "admin", 8192);
    const acl = {
      resourceType: "Topic",
      resourceName: "t",
      patternType: "Literal",
      principal: "User:alice",
      host: "*",
      operation: "Read",
      permission: "Allow",
    } as const;
    old.cluster.commit({ kind: "create-acls", acls: [acl] });
    const changes = [quotaChangeOf({ user: "alice" }, { producer_byte_rate: 7 })];
    old.cluster.commit({ kind: "alter-quotas", changes, validateOnly: false });
    old.wait();
    expect(next.restore()).toBe("completed");
    const rules = ({ cluster }: Tiered) =>
      snapshotOf(cluster.image).filter(({ kind }) => kind === "acls" || kind === "quotas");
    expect([rules(next).length, rules(next)]).toEqual([2, rules(old)]);
    expect(
      ["admin", "alice"].map(
        (name) => next.cluster.image.users.get(name)?.credentials[0]?.iterations,
      ),
    ).toEqual([8192, 4096]);
  });

  test("the restored cluster uploads its first snapshot at once", () => {
    const next = new Tiered().create().wait().successor({ snapshotIntervalMs: 3_600_000 }).wait();
    expect(next.restore()).toBe("completed");
    expect(
      next.wait().cluster.bucket.keys(`snapshots/${next.cluster.image.clusterId}`),
    ).toHaveLength(1);
  });

  test("neither cluster deletes shared objects, until the old one is declared gone", () => {
    const old = new Tiered().create().write(2).wait();
    const from = old.cluster.image.clusterId;
    const drill = old.successor();
    const heir = old.successor({ retiredClusters: [from] });
    for (const next of [drill, heir]) expect(next.restore({ from })).toBe("completed");
    expect(old.wait().health.error).toContain("another cluster was restored");
    expect(heir.wait().health.error).toContain(drill.cluster.image.clusterId);
    for (const log of [old, drill, heir]) expect(log.wait().deleteTopics().objects).toHaveLength(2);
    old.cluster.bucket.objects.delete(`holds/${from}/${drill.cluster.image.clusterId}`);
    expect([heir.wait().objects, heir.cluster.bucket.keys(`snapshots/${from}`)]).toEqual([[], []]);
  });

  test("a rehearsal with the settings of a restored cluster deletes none of its objects", () => {
    const first = new Tiered().create().write(1).wait();
    const settings = { retiredClusters: [first.cluster.image.clusterId] };
    const live = first.successor(settings);
    expect(live.restore()).toBe("completed");
    const drill = live.write(1).wait().successor(settings);
    expect(drill.restore()).toBe("completed");
    live.write(1).wait();
    expect(drill.deleteTopics().objects).toHaveLength(3);
  });

  test("a dry run and a rejected restore change nothing", () => {
    const old = new Tiered({}, 3).create().write(2).wait();
    const next = old.successor();
    const options = { from: old.cluster.image.clusterId, replicationFactor: 1 };
    expect(next.restore()).toContain("--replication-factor 1");
    expect(next.restore({ ...options, snapshot: 1 })).toContain("has no snapshot 1;");
    for (const name of ["t", "other"]) {
      const used = old.successor().create({ "remote.storage.enable": "false" }, name);
      produceBatch(used.leader, batchOf(["a"]), { name });
      expect(used.restore(options)).toContain(`topic ${name} already has records`);
      expect(used.cluster.image.restoreCount).toBe(0);
    }
    expect(next.restore({ ...options, dryRun: true })).toBe("completed");
    expect(next.cluster.bucket.keys("holds/")).toEqual([]);
    old.cluster.bucket.objects.delete(elementAt(old.objects, 0));
    expect(next.restore(options)).toContain("1 of 2 objects are missing");
    expect(next.cluster.image.topicCount).toBe(0);
    expect([next.restore({ ...options, allowMissing: true }), next.offsets]).toEqual([
      "completed",
      [0, 2, 2],
    ]);
  });

  test("a snapshot is not restored into a cluster at a lower feature level", () => {
    const source = new Tiered().cluster.image;
    const target = new Tiered().cluster.image;
    Object.defineProperty(target, "featureLevel", { value: source.featureLevel - 1 });
    expect(validateRestore(source, target, 1)).toContain("pyralog cluster upgrade finalize");
  });

  test("an interrupted restore rejects new topics and can be resumed", () => {
    const old = new Tiered()
      .create()
      .write(1)
      .create({ "remote.storage.enable": "false" }, "wide", 5000)
      .wait(500);
    const next = old.successor();
    const node = next.cluster.node(1);
    const propose = node.propose.bind(node);
    node.propose = (request, command) =>
      node.image.isRestoring ? undefined : propose(request, command);
    expect(next.restore()).toBe("committing");
    node.powerCut();
    expect(next.create({}, "early").cluster.image.topicByName("early")).toBeUndefined();
    expect([next.restore(), next.cluster.image.partitionCount, next.read()]).toEqual([
      "completed",
      5001,
      [0],
    ]);
  });
});
