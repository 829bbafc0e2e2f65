// Declarations that lack a permission, meet another declaration, or cannot reach the controller.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Acl } from "../../../src/contracts/access/acls.ts";
import type { Call } from "../../../src/contracts/host/node_contract.ts";
import { QueueConfig } from "../../../src/contracts/log/share.ts";
import { keyPartitionerConfig } from "../../../src/contracts/operations/keys.ts";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import { ShareGroups } from "../../../src/core/coordinator/share/share_groups.ts";
import { loggedOut } from "../../../src/core/metadata/metadata.ts";
import { apis } from "../../../src/wire/apis.ts";
import { complete, type Request } from "../../compat/differential/session.ts";
import { allow } from "../../node/access/probes.ts";
import { ScriptedCluster } from "../scripted.ts";
import { createTopic } from "./data_requests.ts";
import { describeJobs, startTracked } from "./job_requests.ts";
import { dropStates, failProposals } from "./queue_fault_fixture.ts";
import {
  ask,
  coordinatorOf,
  declare,
  holdMessages,
  startQueue,
  use,
  Worker,
} from "./share_requests.ts";
import { begin, leaderOf } from "./transaction_requests.ts";

const { NONE, REQUEST_TIMED_OUT } = ErrorCode;
const tenant = { principal: "User:tenant" };
const queue = { groupId: "g", topic: "t" };

/** Queues a request. The returned function lets the cluster run, and returns the error code. */
function post(
  cluster: ScriptedCluster,
  api: "DeclareQueue" | "UseQueue",
  fields: Request<"DeclareQueue"> = {},
  caller: Partial<Call> = {},
) {
  const node = coordinatorOf(cluster);
  const request = complete(apis[api].request.root.spec, 0, { ...queue, ...fields });
  const call = { ...node.createCall(api, 0, request, 2 + node.responses.length), ...caller };
  node.post({ kind: "request", call });
  return () => {
    cluster.tick(200, 50);
    return node.responseTo<{ errorCode: number }>(call)?.errorCode;
  };
}

function startWithAcls(...acls: Acl[]): ScriptedCluster {
  const superUsers = ["User:ANONYMOUS"];
  const authorization = { mode: "on", superUsers, allowsUnprotected: false } as const;
  const cluster = startQueue({}, 1, { authorization });
  cluster.commit({ kind: "create-acls", acls: [allow("tenant", ["All", "Group"], "g"), ...acls] });
  return cluster;
}

test("declarations: one can be repeated if the coordinator's topic is missing, or another node has it", () => {
  const cluster = new ScriptedCluster(3, { kafka: { "offsets.topic.num.partitions": "1" } });
  const codeAt = (id: number) => ask(cluster.node(id), "DeclareQueue", queue).errorCode;
  {
    using _failing = failProposals(cluster.node(1), /__consumer_offsets/);
    expect(codeAt(1)).toBe(ErrorCode.COORDINATOR_NOT_AVAILABLE);
  }
  begin(cluster.node(1), "FindCoordinator", 3, {})();
  const { id } = coordinatorOf(cluster).machine;
  expect(codeAt((id % 3) + 1)).toBe(ErrorCode.NOT_COORDINATOR);
  expect(cluster.image.topicByName("t")).toBeUndefined();
  expect(codeAt(id)).toBe(NONE);
});

test("declarations: an ordered queue rejects another partitioner", () => {
  const { errorMessage } = declare(startQueue({}), {
    groupConfigs: [{ name: QueueConfig.order, value: "key" }],
    topicConfigs: [{ name: keyPartitionerConfig, value: "any" }],
  });
  expect(errorMessage).toContain(`needs ${keyPartitionerConfig}=murmur2`);
});

test("declarations: a queue can do without a dead-letter topic, but not with one that failed", () => {
  const cluster = startQueue({});
  using _failing = failProposals(cluster.node(1), /"create-topics".*"dlq\.g"/);
  expect(declare(cluster, { topic: "new" }).errorCode).toBe(REQUEST_TIMED_OUT);
  expect(cluster.image.topicByName("new")).toBeUndefined();
  const groupConfigs = [{ name: QueueConfig.deadLetterTopic, value: "" }];
  expect(declare(cluster, { topic: "new", groupConfigs })).toMatchObject({
    errorCode: NONE,
    deadLetterTopic: "",
  });
});

test("declarations: a first use fails until the group has its configs", () => {
  const cluster = startQueue({}, 1);
  {
    using _failing = failProposals(cluster.node(1), /"resource":"group"/);
    expect(use(cluster)).toBe(REQUEST_TIMED_OUT);
  }
  expect([use(cluster), cluster.image.configs.shareRules("g").offsetReset]).toEqual([
    NONE,
    "earliest",
  ]);
});

test("declarations: a first use that cannot create its dead-letter topic yet gets its hold, and is retried", () => {
  const cluster = startQueue({}, 1);
  {
    using _failing = failProposals(cluster.node(1), /"create-topics".*"dlq\.g"/);
    expect(use(cluster)).toBe(REQUEST_TIMED_OUT);
  }
  expect(cluster.image.topicByName("t")?.holds.has("g")).toBe(true);
  expect(use(cluster)).toBe(NONE);
  expect(cluster.image.topicByName("dlq.g")).toBeDefined();
});

test("declarations: a first use accepts a compacted topic only if the group allows that", () => {
  const cluster = startQueue({}, 1);
  const set = (resource: "topic" | "group", name: string, key: string, value: string): void => {
    const operations = [{ name: key, operation: "set", value }] as const;
    const changes = [{ resource, name, replace: false, operations }];
    cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
  };
  set("topic", "t", "cleanup.policy", "compact");
  expect(use(cluster)).toBe(ErrorCode.INVALID_CONFIG);
  set("group", "g", QueueConfig.allowsCompaction, "true");
  expect(use(cluster)).toBe(NONE);
});

test("declarations: an existing topic can take the dead letters only if it accepts them", () => {
  const cluster = startQueue({}, 1);
  createTopic(cluster.node(1), "dlq.plain", 1);
  const declareWith = (groupId: string, value: string) =>
    declare(cluster, { groupId, groupConfigs: [{ name: QueueConfig.deadLetterTopic, value }] });
  expect(declareWith("g", "dlq.plain").errorMessage).toContain(QueueConfig.acceptsDeadLetters);
  expect(declareWith("g", "dlq.shared").errorCode).toBe(NONE);
  expect(declareWith("h", "dlq.shared").errorCode).toBe(NONE);
});

test("declarations: two queues can create their topic at the same time", () => {
  const cluster = startQueue({});
  const pending = ["g", "h"].map((groupId) =>
    post(cluster, "DeclareQueue", { groupId, topic: "new" }),
  );
  expect(pending.map((codeOf) => codeOf())).toEqual([NONE, NONE]);
  expect([...(cluster.image.topicByName("new")?.holds.keys() ?? [])].sort()).toEqual(["g", "h"]);
});

test("declarations: one that has waited for another is validated against the other's result", () => {
  const cluster = startQueue({});
  const pending = [
    { groupConfigs: [{ name: QueueConfig.tracksJobs, value: "true" }] },
    { partitions: 2 },
  ].map((fields) => post(cluster, "DeclareQueue", { topic: "new", ...fields }));
  expect(pending.map((codeOf) => codeOf())).toEqual([NONE, ErrorCode.INVALID_CONFIG]);
  expect(cluster.image.topicByName("new")?.slots).toHaveLength(1);
});

test("declarations: one stops when its login ends", () => {
  const cluster = startQueue({});
  const isValid = () => cluster.image.topicByName("dlq.g") === undefined;
  const caller = { identity: { isValid } as never };
  expect(post(cluster, "DeclareQueue", { topic: "new" }, caller)()).toBe(loggedOut.code);
  expect(cluster.image.topicByName("new")).toBeUndefined();
});

test("declarations: a caller without a permission on a topic cannot tell whether it exists", () => {
  const cluster = startWithAcls();
  for (const topic of ["t", "missing"])
    expect(post(cluster, "DeclareQueue", { topic }, tenant)()).toBe(
      ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    );
});

test("declarations: a first use creates no topic, and copies no job, that its worker could not", () => {
  const cluster = startWithAcls(allow("tenant", ["Read", "Topic"], "own"));
  cluster.createTopic("own", 1);
  new Worker(cluster, "reader of t").take();
  expect(post(cluster, "UseQueue", { topic: "own" }, tenant)()).toBe(NONE);
  expect(cluster.image.configs.shareRules("g")).toMatchObject({
    deadLetterTopic: "dlq.g",
    copiesRecords: false,
  });
  expect(cluster.image.topicByName("dlq.g")).toBeUndefined();
});

test("declarations: a mirror's queue can be declared as tracked, but its state is left to the mirror", () => {
  const cluster = startQueue({});
  createTopic(cluster.node(1), "copy", 1, [{ name: mirrorSourceConfig, value: "cluster/copy" }]);
  const groupConfigs = [{ name: QueueConfig.tracksJobs, value: "true" }];
  expect(declare(cluster, { topic: "copy", groupConfigs }).errorCode).toBe(NONE);
  expect(describeJobs(cluster, { topic: "copy" }).errorMessage).toContain("is a mirror");
  expect([...cluster.node(1).node.broker.shares.loaded.all()]).toEqual([]);
});

test("declarations: tracking starts although the leader has to load its state again", () => {
  const cluster = startTracked({}, 3);
  const leader = leaderOf(cluster, "t");
  const messages = holdMessages(leader);
  const codeOf = post(cluster, "DeclareQueue");
  expect(codeOf()).toBeUndefined();
  messages.stop();
  dropStates(leader);
  cluster.tick(300, 50);
  expect(codeOf()).toBe(NONE);
  expect([...leader.node.broker.shares.loaded.all()]).toMatchObject([
    { state: { kind: "tracked" } },
  ]);
});

test("declarations: an old queue gets its hold and its dead letters' source after a failure", () => {
  const cluster = startQueue({
    [QueueConfig.offsetReset]: "earliest",
    [QueueConfig.backoffMs]: "1000",
    [QueueConfig.deadLetterTopic]: "dlq.g",
    [QueueConfig.copiesRecords]: "true",
  });
  createTopic(cluster.node(1), "dlq.g", 1, [
    { name: QueueConfig.acceptsDeadLetters, value: "true" },
  ]);
  {
    // The group is stored without a time of creation.
    const write = Reflect.get(ShareGroups.prototype, "write");
    using spy = spyOn(ShareGroups.prototype, "write");
    spy.mockImplementation(function (this: ShareGroups, operation, record) {
      if (record.kind === "share-group") Object.assign(record.value ?? {}, { createdAt: 0 });
      write.call(this, operation, record);
    });
    new Worker(cluster, "w").take();
  }
  const protections = () => {
    cluster.tick(2500, 100);
    const { image } = cluster;
    return [
      image.topicByName("t")?.hasHolds,
      image.topicByName("dlq.g")?.configs.deadLetterSources,
    ];
  };
  {
    using _failing = failProposals(cluster.restart(1), /alter-configs/);
    expect(protections()).toEqual([false, ""]);
  }
  expect(protections()).toEqual([true, "t"]);
});
