// Declaring a queue, and a worker's first use of one (ADR 209).

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { QueueConfig } from "../../../src/contracts/log/share.ts";
import { ConfigResource } from "../../../src/core/metadata/metadata.ts";
import { apis } from "../../../src/wire/apis.ts";
import { complete, type Request, type Response } from "../../compat/differential/session.ts";
import { allow } from "../../node/access/probes.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { responseTo } from "./group_requests.ts";
import {
  acquiredIn,
  ask,
  configure,
  coordinatorOf,
  declare,
  enqueue,
  otherPartition,
  startQueue,
  use,
  Worker,
} from "./share_requests.ts";
import { begin } from "./transaction_requests.ts";

function configsOf(cluster: ScriptedCluster, group = "g") {
  return Object.fromEntries(cluster.image.configs.of(ConfigResource.group, group));
}

test("declarations: a group that a Kafka client has started gets only a dead-letter topic and a hold", () => {
  const cluster = startQueue({});
  new Worker(cluster, "kafka").take();
  expect(configsOf(cluster)).toEqual({});
  expect(use(cluster)).toBe(ErrorCode.NONE);
  expect(configsOf(cluster)).toEqual({
    [QueueConfig.deadLetterTopic]: "dlq.g",
    [QueueConfig.copiesRecords]: "true",
  });
  expect(cluster.image.topicByName("t")?.hasHolds).toBe(true);
  expect(declare(cluster)).toMatchObject({ backoffMs: 1000, isHeld: true });
});

test("declarations: a repeat changes no metadata, and a concurrent first use undoes no setting", () => {
  const cluster = startQueue({});
  const groupConfigs = [{ name: QueueConfig.backoffMs, value: "7" }];
  const id = { groupId: "g", topic: "t" };
  const node = coordinatorOf(cluster);
  const pending = [
    begin(node, "DeclareQueue", 0, { ...id, groupConfigs }),
    begin(node, "UseQueue", 0, id),
  ];
  expect(pending.map((response) => response().errorCode)).toEqual([0, 0]);
  const { index } = cluster.image;
  expect(declare(cluster)).toMatchObject({ errorCode: 0, backoffMs: 7 });
  expect([use(cluster), cluster.image.index]).toEqual([0, index]);
});

test("declarations: a leader with stale configs waits instead of skipping the jobs", () => {
  const cluster = startQueue({}, 3);
  const partition = otherPartition(cluster);
  enqueue(cluster, 3, partition);
  const worker = new Worker(cluster, "a", partition);
  const { broker } = worker.node.node;
  const handle = broker.handle.bind(broker);
  const delayed: Uint8Array[] = [];
  const spy = spyOn(broker, "handle").mockImplementation((input) =>
    input.kind === "metadata" ? void delayed.push(input.batches.slice()) : handle(input),
  );
  expect(use(cluster)).toBe(ErrorCode.NONE);
  const response = worker.startFetch();
  cluster.tick(500, 50);
  expect(response()).toBeUndefined();
  spy.mockRestore();
  for (const batches of delayed) worker.node.post({ kind: "metadata", batches });
  expect(acquiredIn(worker.await(response))).toBe("0-2");
});

test.each([
  [{ topic: "a b" }, "only ASCII letters"],
  [{ topic: "__consumer_offsets" }, "an internal topic"],
  [{ topicConfigs: [{ name: "retention.ms", value: "x" }] }, "Invalid value"],
  [{ groupConfigs: [{ name: QueueConfig.attempts, value: "26" }] }, "between 1 and 25"],
  [{ groupConfigs: [{ name: QueueConfig.deadLetterTopic, value: "t" }] }, "its own dead-letter"],
  [{ groupConfigs: [{ name: QueueConfig.deadLetterTopic, value: "x" }] }, 'start with "dlq."'],
  [
    {
      groupConfigs: [
        { name: QueueConfig.backoffMs, value: "9" },
        { name: QueueConfig.backoffMsMax, value: "8" },
      ],
    },
    "exceeds the maximum backoff",
  ],
  [{ groupId: "" }, "1 to 255 characters"],
])("declarations: an invalid request leaves nothing behind (%j)", (request, message) => {
  const cluster = startQueue({});
  const { index } = cluster.image;
  expect(declare(cluster, request).errorMessage).toContain(message);
  expect(cluster.image.index).toBe(index);
  expect(ask(coordinatorOf(cluster), "ListGroups", {}).groups).toEqual([]);
});

test("declarations: the name of a consumer group, a missing topic and an odd group ID", () => {
  const cluster = startQueue({});
  const topics = [{ name: "t", partitions: [{ partitionIndex: 0 }] }];
  const commit = { groupId: "c", generationIdOrMemberEpoch: -1, topics };
  begin(coordinatorOf(cluster), "OffsetCommit", 8, commit)();
  expect(declare(cluster, { groupId: "c" }).errorMessage).toContain("is not a share group");
  expect([use(cluster, "c"), configsOf(cluster, "c")]).toEqual([ErrorCode.INVALID_REQUEST, {}]);
  expect(use(cluster, "g", "missing")).toBe(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
  expect(declare(cluster, { groupId: "é, a:b", partitions: 4 })).toMatchObject({
    deadLetterTopic: "dlq.---a-b",
    partitions: 4,
    isHeld: true,
  });
});

const compact = { name: "cleanup.policy", value: "compact" };
const consent = { name: QueueConfig.allowsCompaction, value: "true" };

test("declarations: a queue's topic is compacted only if every queue accepts that", () => {
  const cluster = startQueue({});
  const compactTopic = () => configure(cluster, { [compact.name]: compact.value }, 2, "t");
  for (const topic of ["t", "new"])
    expect(declare(cluster, { topic, topicConfigs: [compact] }).errorMessage).toContain(
      "--allow-compaction",
    );
  expect([use(cluster), compactTopic()]).toEqual([ErrorCode.NONE, ErrorCode.INVALID_CONFIG]);
  const groupConfigs = [consent, { name: QueueConfig.order, value: "key" }];
  expect(declare(cluster, { groupConfigs, topicConfigs: [compact] }).errorCode).toBe(0);
  expect(declare(cluster)).toMatchObject({ errorCode: 0, allowsCompaction: true });
  expect([use(cluster), use(cluster, "other")]).toEqual([0, ErrorCode.INVALID_CONFIG]);
  configure(cluster, { [QueueConfig.deadLetterTopic]: "dlq.other" }, 32, "other");
  expect(use(cluster, "other")).toBe(ErrorCode.NONE);
  const withdrawn = [{ ...consent, value: "false" }];
  expect(declare(cluster, { groupConfigs: withdrawn }).errorCode).toBe(ErrorCode.INVALID_CONFIG);
});

test("declarations: a dead-letter topic lists the topics of its jobs, and cannot forget one", () => {
  const cluster = startQueue({});
  const sources = () => cluster.image.topicByName("dlq.g")?.configs.deadLetterSources;
  declare(cluster, { topic: "first" });
  expect(sources()).toBe("first");
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "w");
  expect([worker.take(), worker.settle(0, 0, "reject")]).toEqual(["0-0", ErrorCode.NONE]);
  cluster.tick(200, 50);
  expect(sources()).toBe("first,t");
  const forgotten = { [QueueConfig.deadLetterSources]: "first" };
  expect(configure(cluster, forgotten, 2, "dlq.g")).toBe(ErrorCode.INVALID_CONFIG);
});

/** A user who may declare the queue "g" and create any topic, but may alter none. */
function startTenant() {
  const superUsers = ["User:ANONYMOUS"];
  const authorization = { mode: "on", superUsers, allowsUnprotected: false } as const;
  const cluster = startQueue({}, 1, { authorization });
  const acls = [
    allow("tenant", ["All", "Group"], "g"),
    ...(["Create", "Read"] as const).map((each) => allow("tenant", [each, "Topic"], "*")),
  ];
  cluster.commit({ kind: "create-acls", acls });
  const askAsTenant = <N extends "DeclareQueue" | "UseQueue">(api: N, fields: Request<N>) => {
    const node = coordinatorOf(cluster);
    const request = complete(apis[api].request.root.spec, 0, { groupId: "g", ...fields });
    const call = { ...node.createCall(api, 0, request, 2), principal: "User:tenant" };
    node.step({ kind: "request", call });
    cluster.tick(200, 50);
    return responseTo<Response<N>>(node, api, call);
  };
  const declareAsTenant = (fields: Request<"DeclareQueue">) => askAsTenant("DeclareQueue", fields);
  return { cluster, askAsTenant, declareAsTenant };
}

test("declarations: without AlterConfigs, a queue has a hold, or fails unless it accepts expiry", () => {
  const { cluster, declareAsTenant } = startTenant();
  expect(declareAsTenant({ topic: "new" })).toMatchObject({ errorCode: 0, isHeld: true });
  expect(declareAsTenant({ topic: "t" })?.errorMessage).toContain("--allow-expiry");
  const expiring = declareAsTenant({ topic: "t", allowsExpiry: true });
  expect([expiring?.errorCode, expiring?.isHeld]).toEqual([ErrorCode.NONE, false]);
  expect(ask(coordinatorOf(cluster), "ListQueues", { name: "t" }).groups).toHaveLength(1);
  configure(cluster, { "retention.ms": "-1" }, 2, "t");
  expect(declareAsTenant({ topic: "t" })).toMatchObject({ errorCode: 0, isHeld: false });
  configure(cluster, { "pyralog.queue.holds": "g:first-use" }, 2, "t");
  declareAsTenant({ topic: "t" });
  expect(cluster.image.topicByName("t")?.holds.get("g")).toBe("declared");
});

test("declarations: a worker that can neither find nor set a hold fails, unless it accepts expiry", () => {
  const { cluster, askAsTenant } = startTenant();
  const useAsTenant = (needsHold: boolean) => askAsTenant("UseQueue", { topic: "t", needsHold });
  expect(useAsTenant(true)?.errorMessage).toContain("allowExpiry");
  expect(configsOf(cluster)).toEqual({});
  expect([useAsTenant(false)?.errorCode, cluster.image.topicByName("t")?.hasHolds]).toEqual([
    0,
    false,
  ]);
  expect(useAsTenant(true)?.errorCode).toBe(ErrorCode.TOPIC_AUTHORIZATION_FAILED);
  expect(
    ask(coordinatorOf(cluster), "UseQueue", { groupId: "g", topic: "t", needsHold: true })
      .errorCode,
  ).toBe(0);
  expect([useAsTenant(true)?.errorCode, cluster.image.topicByName("t")?.hasHolds]).toEqual([
    0,
    true,
  ]);
});

test("declarations: none changes the settings of a group that has another topic", () => {
  const cluster = startQueue({});
  const withAttempts = (topic: string, value: string) =>
    declare(cluster, { topic, groupConfigs: [{ name: QueueConfig.attempts, value }] });
  expect(withAttempts("t", "10").errorCode).toBe(ErrorCode.NONE);
  const { index } = cluster.image;
  expect(withAttempts("other", "1").errorMessage).toContain("also has a queue on topic t");
  expect(cluster.image.index).toBe(index);
  const unlimited = [{ name: QueueConfig.concurrency, value: "0" }];
  expect(declare(cluster, { topic: "other", groupConfigs: unlimited }).errorCode).toBe(0);
  expect(withAttempts("other", "10")).toMatchObject({ errorCode: 0, attempts: 10 });
  expect(withAttempts("t", "3").errorMessage).toContain("also has a queue on topic other");
});

test("declarations: an existing queue needs no consent to a compaction that has begun", () => {
  const cluster = startQueue({});
  declare(cluster, { groupConfigs: [consent], topicConfigs: [compact] });
  configure(cluster, { [consent.name]: "false" }, 32, "g");
  expect(declare(cluster, { topicConfigs: [compact] }).errorCode).toBe(ErrorCode.NONE);
  expect(declare(cluster, { groupId: "new" }).errorMessage).toContain("--allow-compaction");
});

test("declarations: one without a group adds no second queue, and names only a visible one", () => {
  const { cluster, declareAsTenant } = startTenant();
  declare(cluster, { groupId: "first" });
  expect(declare(cluster, { isGroupImplied: true }).errorMessage).toContain('the group "first"');
  const hidden = declareAsTenant({ topic: "t", isGroupImplied: true });
  expect(hidden?.errorMessage).toContain("with another group");
});

test("declarations: a Deny on a topic covers its dead letters, and the dead letters of those", () => {
  const { cluster } = startTenant();
  const canRead = (topic: string) =>
    cluster.image.authorizer.isAllowed(
      { principal: "User:tenant", clientAddress: "127.0.0.1" },
      "Read",
      "Topic",
      topic,
    );
  declare(cluster, { topic: "secret" });
  declare(cluster, { groupId: "triage", topic: "dlq.g" });
  expect(["dlq.g", "dlq.triage"].map(canRead)).toEqual([true, true]);
  const deny = { ...allow("tenant", ["Read", "Topic"], "secret"), permission: "Deny" } as const;
  cluster.commit({ kind: "create-acls", acls: [deny] });
  expect(["dlq.g", "dlq.triage", "t"].map(canRead)).toEqual([false, false, true]);
});
