import { expect, test } from "bun:test";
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
  expect(String(lines.at(-1)?.["principal"]).length).toBe(2048);
  for (let i = 0; i < 10_000; i += 1)
    audit.record("authentication-failed", { ...alice, clientAddress: `::${i}` }, {});
  expect(lines.length).toBe(1501);
  audit.recordChange(alice, "DeleteTopics", {});
  audit.reportSuppressed();
  expect(lines.slice(1501)).toMatchObject([
    { event: "admin-change", logger: "audit", ...alice },
    { event: "audit-suppressed", count: 20_000 - 1501 },
  ]);
});

test("audit: a change omits secrets, and a long one takes several lines", () => {
  const { lines, audit } = setUp();
  const configs = [
    { name: "retention.ms", value: "1" },
    { name: "ssl.key.password", value: "secret" },
  ];
  const request = {
    padding: "x".repeat(5000),
    configs,
    salt: Uint8Array.of(1),
    saltedPassword: Buffer.from("secret"),
  };
  audit.recordChange(alice, "Alter", request, { results: [{ errorCode: 0 }, { errorCode: 29 }] });
  expect(lines[2]).toMatchObject({ part: "3/3", result: "OK,TOPIC_AUTHORIZATION_FAILED" });
  expect(JSON.parse(lines.map((line) => line["request"]).join(""))).toMatchObject({
    configs: [{ value: "1" }, { value: "[redacted]" }],
    salt: "[redacted]",
    saltedPassword: "[redacted]",
  });
});

test("audit: dry runs, empty requests and denied requests are not changes", () => {
  const { lines, audit } = setUp();
  audit.recordChange(alice, "CreateTopics", { validateOnly: true });
  audit.recordChange(alice, "CreateTopics", {}, { topics: [{ errorCode: 29 }] });
  audit.recordChange(alice, "RestoreCluster", { dryRun: true });
  audit.recordChange(alice, "CreateTopics", {}, { topics: [] });
  expect(lines).toEqual([]);
});

test("audit: a huge request is truncated", () => {
  const { lines, audit } = setUp();
  audit.recordChange(alice, "DeleteTopics", new Array(3000).fill("x".repeat(30_000)));
  expect(lines.length).toBeLessThan(1000);
  expect(lines.at(-1)?.["request"]).toEndWith('"..."]');
});

test("audit: a flood of invalid requests does not hide a change", () => {
  const { lines, audit } = setUp();
  for (let i = 0; i < 8; i += 1)
    audit.recordChange(alice, "CreateTopics", ["x".repeat(1_900_000)], { errorCode: 42 });
  audit.recordChange(alice, "DeleteTopics", {}, { errorCode: 0 });
  expect(lines.slice(-2)).toMatchObject([
    { event: "admin-change-failed" },
    { event: "admin-change", api: "DeleteTopics" },
  ]);
});

test("audit: members' commits are not resets, and a series of commits is recorded once", () => {
  const { lines, audit } = setUp();
  const commit = (
    connection: number,
    groupId: string,
    generationIdOrMemberEpoch: number,
    errorCode = 0,
  ) => {
    audit.recordCommit(
      { ...alice, connection, request: { groupId, generationIdOrMemberEpoch } },
      { errorCode },
    );
    return lines.splice(0).length;
  };
  expect([commit(1, "a", 3), commit(1, "a", -1, 16)]).toEqual([0, 0]);
  expect([commit(1, "a", -1), commit(1, "a", -1), commit(1, "b", -1), commit(2, "a", -1)]).toEqual([
    1, 0, 1, 1,
  ]);
});
