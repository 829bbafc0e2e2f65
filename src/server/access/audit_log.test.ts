import { expect, test } from "bun:test";
import { auditBacklogBytesMax } from "../../limits/limits.ts";
import { planMemory } from "../../limits/memory_plan.ts";
import { isWrite } from "../../core/node/node.ts";
import { apis } from "../../wire/apis.ts";
import { hasSplitter } from "./audit_changes.ts";
import { createSharedLog } from "../observability/log.ts";
import { AuditLog } from "./audit_log.ts";
import { createLog } from "../observability/log.ts";

const alice = { principal: "User:alice", clientAddress: "10.0.0.1" };

function setUp() {
  const lines: Record<string, string | number>[] = [];
  const log = createLog("error", { write: (line) => void lines.push(JSON.parse(line)) });
  return { lines, audit: new AuditLog(log, () => 0) };
}

test("audit: a flood is bounded and counted, and hides neither other sources nor other events", () => {
  const { lines, audit } = setUp();
  for (let i = 0; i < 10_000; i += 1)
    audit.record("authentication-failed", { ...alice, principal: `${i}`.repeat(2000) }, {});
  expect(lines.length).toBe(31);
  expect(String(lines.at(-1)?.["principal"]).length).toBe(1200);
  for (let i = 0; i < 10_000; i += 1)
    audit.record("authentication-failed", { ...alice, clientAddress: `::${i}` }, {});
  expect(lines.length).toBe(1501);
  audit.recordChange(alice, "DeleteSubject", {});
  audit.reportSuppressed();
  expect(lines.slice(1501)).toMatchObject([
    { event: "admin-change", logger: "audit", ...alice },
    { event: "audit-suppressed", count: 20_000 - 1501 },
  ]);
});

const deletions = (...results: (readonly [name: string, errorCode: number])[]) => ({
  responses: results.map(([name, errorCode]) => ({ name, errorCode })),
});

test("audit: a change omits secrets, and a long one takes several lines", () => {
  const { lines, audit } = setUp();
  const configs = [
    { name: "retention.ms", value: "1" },
    { name: "ssl.key.password", value: "secret" },
  ];
  const request = {
    padding: new Array(5).fill("x".repeat(30_000)),
    configs,
    salt: Uint8Array.of(1),
    saltedPassword: Buffer.from("secret"),
  };
  audit.recordChange(alice, "Alter", request);
  expect(lines[2]).toMatchObject({ part: "3/3", result: "OK" });
  expect(JSON.parse(lines.map((line) => line["request"]).join(""))).toMatchObject([
    {
      configs: [{ value: "1" }, { value: "[redacted]" }],
      salt: "[redacted]",
      saltedPassword: "[redacted]",
    },
  ]);
});

test("audit: dry runs, empty requests and denied requests are not changes", () => {
  const { lines, audit } = setUp();
  audit.recordChange(alice, "CreateTopics", { validateOnly: true });
  audit.recordChange(alice, "DeleteTopics", {}, deletions(["t", 29]));
  audit.recordChange(alice, "RestoreCluster", { dryRun: true });
  audit.recordChange(alice, "DeleteTopics", {}, deletions());
  audit.recordChange(alice, "AlterNode", {}, { code: 31 });
  // Version 0 has no top-level error, so the field has its default.
  const replicaElectionResults = [{ topic: "t", partitionResult: [{ errorCode: 31 }] }];
  audit.recordChange(alice, "ElectLeaders", {}, { errorCode: 0, replicaElectionResults });
  expect(lines).toEqual([]);
});

test("audit: padding takes one line, and hides neither a change nor one that timed out", () => {
  const { lines, audit } = setUp();
  const padding = new Array(3000).fill(["x".repeat(30_000), 3]);
  audit.recordChange(alice, "DeleteTopics", {}, deletions(...padding, ["done", 0], ["late", 7]));
  expect(lines).toMatchObject([
    { event: "admin-change-failed", result: "UNKNOWN_TOPIC_OR_PARTITION" },
    { event: "admin-change", result: "OK", request: '[{"name":"done"}]' },
    { event: "admin-change", result: "REQUEST_TIMED_OUT", request: '[{"name":"late"}]' },
  ]);
});

test("audit: every change of a flood is recorded, and none is split between lines", () => {
  const { lines, audit } = setUp();
  const names = Array.from({ length: 20_000 }, (_, i) => `topic-${i}`);
  for (const name of names) audit.recordChange(alice, "DeleteTopics", {}, deletions([name, 0]));
  audit.recordChange(
    alice,
    "DeleteTopics",
    {},
    deletions(...names.map((name) => [name, 0] as const)),
  );
  const recorded = lines.flatMap((line) => JSON.parse(String(line["request"])));
  expect(recorded.map(({ name }) => name)).toEqual([...names, ...names]);
  expect(lines.length).toBeLessThan(names.length + 300);
});

test("audit: every admin API that takes a list of changes is recorded change by change", () => {
  expect(Object.keys(apis).filter((api) => isWrite(api) && !hasSplitter(api))).toEqual([
    "Produce",
    "UnregisterBroker",
    "ShutdownNode",
    "DeclareQueue",
    "RetryShareRecords",
    "AlterDeadJobs",
  ]);
});

test("audit: members' commits are not resets, a series is recorded once, and a flood hides no group", () => {
  const { lines, audit } = setUp();
  const commit = (
    connection: number,
    groupId: string,
    generationIdOrMemberEpoch: number,
    errorCode = 0,
  ) => {
    const topics = [{ name: "t", partitions: [{ errorCode }] }];
    audit.recordCommit(
      { ...alice, connection, request: { groupId, generationIdOrMemberEpoch, topics } },
      { topics },
    );
    return lines.splice(0).length;
  };
  expect([commit(1, "a", 3), commit(1, "a", -1, 16)]).toEqual([0, 0]);
  expect([commit(1, "a", -1), commit(1, "a", -1), commit(1, "b", -1), commit(2, "a", -1)]).toEqual([
    1, 0, 1, 1,
  ]);
  expect(commit(1, "in-doubt", -1, 7)).toBe(1);
  for (let connection = 3; connection < 1000; connection += 1) commit(connection, "a", -1);
  expect([commit(1000, "a", -1), commit(1000, "c", -1)]).toEqual([0, 1]);
});

function resetOffsets(audit: AuditLog, principal: string, connection: number, groupId: string) {
  const topics = [{ name: "t", partitions: [{ errorCode: 0 }] }];
  const request = { groupId, generationIdOrMemberEpoch: -1, topics };
  audit.recordCommit({ ...alice, principal, connection, request }, { topics });
}

test("audit: the series of commits are bounded, and a forgotten one is recorded again", () => {
  const audit = new AuditLog(
    createLog("error", { write() {} }),
    () => 0,
    undefined,
    planMemory(2e6),
  );
  for (let i = 0; i <= 60; i += 1) resetOffsets(audit, alice.principal, 1, `${i % 60}`);
  expect(audit.counts.get("offsets-reset")).toBe(61);
});

test("audit: a principal whose name continues with a group ID hides no reset", () => {
  const { lines, audit } = setUp();
  // These use up the node's rate limit.
  for (let i = 0; i < 2000; i += 1) resetOffsets(audit, `User:${i % 4}`, i, "flooded");
  resetOffsets(audit, "User:a", 2000, "b c");
  resetOffsets(audit, "User:a b", 2001, "c");
  expect(lines.at(-1)).toMatchObject({ principal: "User:a b" });
});

test("audit: a reset has each partition once, and its rate limit counts lines", () => {
  const { lines, audit } = setUp();
  const commit = (connection: number, partitionOf: (i: number) => number) => {
    const topics = Array.from({ length: 5000 }, (_, i) => ({
      name: "t",
      partitions: [{ partitionIndex: partitionOf(i), committedOffset: i, errorCode: 0 }],
    }));
    const request = { groupId: "g", generationIdOrMemberEpoch: -1, topics };
    audit.recordCommit({ ...alice, connection, request }, { topics });
  };
  commit(0, () => 0);
  expect(lines.splice(0)).toMatchObject([{ request: expect.stringContaining(":4999}]") }]);
  for (let connection = 1; connection < 20; connection += 1) commit(connection, (i) => i);
  expect(lines.length).toBeWithin(600, 800);
});

test("audit: a repeated change is logged where it takes effect", () => {
  const { lines, audit } = setUp();
  const topics = [5, 9, 5].map((startOffset) => ({
    topicName: "t",
    partitions: [{ partitionIndex: 0, startOffset }],
  }));
  const response = { errorCode: 0, responses: [] };
  audit.recordChange(alice, "AlterShareGroupOffsets", { groupId: "g", topics }, response);
  expect(JSON.stringify(lines)).toMatch(/startOffset\W+9.*startOffset\W+5/);
});

test("audit: escapes, a long group ID and repeated changes do not multiply a request", () => {
  const { lines, audit } = setUp();
  const groupId = "\u0001".repeat(1024);
  const responses = Array.from({ length: 1000 }, (_, i) => ({
    topicName: `${i % 10}`,
    errorCode: 0,
  }));
  audit.recordChange(alice, "DeleteShareGroupOffsets", { groupId }, { errorCode: 0, responses });
  expect(JSON.stringify(lines).length).toBeWithin(1000, 5000);
});

test.each([
  `${" ".repeat(2000)}1`,
  `${Array.from({ length: 1000 }, (_, i) => `x${i}`).join()},compact`,
  `${'"'.repeat(1000)},compact`,
])("audit: padding does not hide a config's value (%#)", (value) => {
  const { lines, audit } = setUp();
  const configs = [{ name: "cleanup.policy", configOperation: 3, value }];
  const resources = [{ resourceType: 2, resourceName: "t", configs }];
  const responses = [{ errorCode: 0 }];
  audit.recordChange(alice, "IncrementalAlterConfigs", { resources }, { responses });
  expect(JSON.parse(lines.map((line) => line["request"]).join(""))).toEqual(resources);
});

test.each(["g".repeat(2000), "\u0001".repeat(100)])(
  "audit: a truncated name ends with its hash (%#)",
  (prefix) => {
    const { lines, audit } = setUp();
    const results = ["a", "b"].map((end) => ({ groupId: prefix + end, errorCode: 0 }));
    audit.recordChange(alice, "DeleteGroups", {}, { results });
    expect(JSON.parse(String(lines[0]?.["request"]))).toEqual(
      results.map(({ groupId }) => ({
        groupId: expect.stringContaining(Bun.SHA256.hash(groupId, "hex")),
      })),
    );
  },
);

test("audit: a DeleteRecords request that timed out has the offset that may take effect", () => {
  const { lines, audit } = setUp();
  const requested = [5, 9].map((offset) => ({ partitionIndex: 1, offset }));
  const partitions = [{ partitionIndex: 1, lowWatermark: -1, errorCode: 7 }];
  const request = { topics: [{ name: "t", partitions: requested }] };
  audit.recordChange(alice, "DeleteRecords", request, { topics: [{ name: "t", partitions }] });
  expect(JSON.parse(String(lines[0]?.["request"]))).toMatchObject([{ name: "t", offset: 9 }]);
});

/** A log that writes nothing until the test advances `writtenBytes`. */
function stalledLog() {
  const progress = { queuedBytes: 0, writtenBytes: 0 };
  const write = (line: string) => void (progress.queuedBytes += Buffer.byteLength(line));
  return { progress, log: createLog("info", { write, progress, once() {} }) };
}

test("audit: an owner's backlog is the size of its changes that the log has not written", () => {
  let now = 0;
  const { progress, log } = stalledLog();
  const audit = new AuditLog(log, () => now);
  const bob = { ...alice, principal: "User:bob" };
  const change = { subject: '"'.repeat(100) };
  audit.recordChange(alice, "DeleteSubject", change);
  const lineBytes = progress.queuedBytes;
  audit.recordChange(alice, "DeleteSubject", change);
  now += 3_600_000;
  expect([audit.backlogOf(alice), audit.backlogOf(bob)]).toEqual([2 * lineBytes, 0]);
  audit.recordChange(bob, "DeleteSubject", change);
  for (const left of [lineBytes, 0]) {
    progress.writtenBytes += lineBytes;
    expect(audit.backlogOf(alice)).toBe(left);
  }
  expect(audit.backlogOf(bob)).toBeGreaterThan(0);
});

test.each(["a", '"', "\u0001", "\u3000", "\u{1f600}"])(
  "audit: nodes that share a pipe write whole changes in lines of at most 4 KiB (%j)",
  (character) => {
    const lines: string[] = [];
    const log = createSharedLog("info", 1, { write: (line) => void lines.push(line) });
    const caller = { principal: character.repeat(2000), clientAddress: "2001:db8::1" };
    const names = Array.from({ length: 50 }, (_, i) => `${i}${character.repeat(100)}`);
    new AuditLog(log).recordChange(caller, "Unknown", { names });
    const parts = lines.map((line) => (JSON.parse(line) as { request: string }).request);
    expect(JSON.parse(parts.join(""))).toEqual([{ names }]);
    expect(parts.every((part) => part.isWellFormed())).toBe(true);
    log.error("bug", { stack: character.repeat(9000), name: character.repeat(9000), id: "kept" });
    expect(lines.at(-1)).toContain('"id":"kept"');
    expect(Math.max(...lines.map((line) => Buffer.byteLength(line)))).toBeLessThanOrEqual(4096);
  },
);

test.each([
  [0, 2e9, 64],
  [48, 2e9, 64],
  [0, 512e6, 16.4],
  [12, 512e6, 16.4],
])(
  "audit: users share what %d MiB of other lines leave of a stalled log (limit %d)",
  (mebibytes, limit, mebibytesMax) => {
    const bytesMax = mebibytesMax * 2 ** 20;
    const progress = { queuedBytes: mebibytes * 2 ** 20, writtenBytes: 0 };
    const write = () => void (progress.queuedBytes += 2 ** 16);
    const log = createLog("info", { write, progress, once() {} });
    const audit = new AuditLog(
      log,
      () => 0,
      (owner) => owner === "User:admin",
      planMemory(limit),
    );
    const callerOf = (name: string) => ({ ...alice, principal: `User:${name}` });
    const isAdmitted = (name: string) => audit.backlogOf(callerOf(name)) <= auditBacklogBytesMax;
    const change = (name: string) => audit.record("admin-change", callerOf(name), {});
    for (let i = 0; i < 2000; i += 1) if (isAdmitted(`${i % 12}`)) change(`${i % 12}`);
    expect(progress.queuedBytes).toBeLessThan(bytesMax);
    expect(["0", "other"].map(isAdmitted)).toEqual([false, true]);
    // A large request that was admitted earlier takes the rest.
    while (progress.queuedBytes < bytesMax) change("large");
    expect(["other", "admin"].map(isAdmitted)).toEqual([false, true]);
    progress.writtenBytes = progress.queuedBytes;
    expect(isAdmitted("0")).toBe(true);
  },
);

test("audit: an offset reset counts toward its owner's backlog", () => {
  const audit = new AuditLog(stalledLog().log, () => 0);
  const topics = [{ name: "t", partitions: [{ errorCode: 0 }] }];
  const request = { groupId: "g", generationIdOrMemberEpoch: -1, topics };
  audit.recordCommit({ ...alice, connection: 1, request }, { topics });
  expect(audit.backlogOf(alice)).toBeGreaterThan(0);
});

test("audit: ACLs have the names that denials use, and a failed change has its reason", () => {
  const { lines, audit } = setUp();
  const acl = { resourceType: 2, resourcePatternType: 3, operation: 4, permissionType: 3 };
  audit.recordChange(alice, "CreateAcls", { creations: [acl] }, { results: [{ errorCode: 0 }] });
  const filters = [{}, { resourceTypeFilter: 1, operation: 99 }];
  const filterResults = [
    { errorCode: 0, matchingAcls: [{ patternType: 4, permissionType: 2 }] },
    { errorCode: 42, errorMessage: "unknown operation" },
  ];
  audit.recordChange(alice, "DeleteAcls", { filters }, { filterResults });
  const topics = [{ name: "t", errorCode: 44, errorMessage: "too many partitions" }];
  audit.recordChange(alice, "CreateTopics", { topics: [{ name: "t" }] }, { topics });
  expect(lines.flatMap((line) => JSON.parse(String(line["request"])))).toEqual([
    {
      resourceType: "Topic",
      resourcePatternType: "Literal",
      operation: "Write",
      permissionType: "Allow",
    },
    { patternType: "Prefixed", permissionType: "Deny" },
    { resourceTypeFilter: "Any", operation: 99 },
    { name: "t" },
  ]);
  expect(lines.slice(2)).toMatchObject([
    { reason: "unknown operation" },
    { reason: "too many partitions" },
  ]);
});

test("audit: the reason of a failed change is as short as any other string", () => {
  const { lines, audit } = setUp();
  const results = [{ errorCode: 42, errorMessage: "x".repeat(32_000) }];
  audit.recordChange(alice, "CreateAcls", { creations: [{}] }, { results });
  expect(String(lines[0]?.["reason"]).length).toBeWithin(100, 2000);
});

test("audit: a user's reads and writes of a topic each take one line per minute", () => {
  const lines: Record<string, string>[] = [];
  let now = 0;
  const log = createLog("error", { write: (line) => void lines.push(JSON.parse(line)) });
  const audit = new AuditLog(log, () => now);
  for (; now < 120_000; now += 1000) {
    audit.record("topic-read", alice, { topic: "a" });
    audit.record("topic-write", alice, { topic: "a" });
    audit.record("topic-read", alice, { topic: "b" });
    audit.record("topic-read", { ...alice, principal: "User:bob" }, { topic: "a" });
    audit.record("topic-read", { ...alice, principal: "Node:internal" }, { topic: "a" });
  }
  expect(lines.length).toBe(2 * 4);
});
