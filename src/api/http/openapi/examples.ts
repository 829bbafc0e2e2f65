// The examples of the OpenAPI document. They tell one story, about the topic "orders", so that each
// works unedited after those above it on /docs. test/node/http/openapi_examples.test.ts runs them.

import { ErrorCode } from "../../../base/error_code.ts";
import { problemOf } from "../../gateway/problems.ts";

const order = {
  type: "record",
  name: "Order",
  fields: [{ name: "amount", type: "double" }],
};
const orderWithCurrency = {
  ...order,
  fields: [...order.fields, { name: "currency", type: "string", default: "USD" }],
};
/** It has the form of a receipt, because Swagger UI and validators check that. */
const receipts = { receipts: ["0000000000000000.Paste-your-receipt-now.0.0"] };
const week = "604800000";

/** JSON bodies, by operation ID. */
export const bodyExamples: Readonly<Record<string, object>> = {
  createTopic: { name: "orders", partitions: 3, orderBy: "key" },
  produce: { key: "user-1", value: { amount: 12.5 } },
  poll: { topic: "orders", maxRecords: 10, leaseMs: 120_000 },
  acknowledge: { lease: "Paste the lease from the response of poll" },
  searchRecords: { expression: "value.amount > 10", limit: 10 },
  createLink: { key: "user-1", lifetimeMs: 900_000 },
  alterTopicConfigs: { config: { "retention.ms": week } },
  setTopicConfig: { value: week },
  addPartitions: { count: 6 },
  setReplicationFactor: { replicationFactor: 1 },
  alterGroupConfigs: { config: { "share.auto.offset.reset": "earliest" } },
  alterGroupOffsets: { offsets: [{ topic: "orders", partition: 0, offset: 0 }] },
  resetGroup: { to: "earliest", topics: ["orders"] },
  declareQueue: { attempts: 5, backoffMs: 1000, trackJobs: true },
  receiveRecords: { topic: "orders", maxRecords: 10, waitMs: 5000 },
  acceptRecords: receipts,
  releaseRecords: receipts,
  rejectRecords: receipts,
  renewLocks: receipts,
  postponeRecords: { ...receipts, delayMs: 30_000 },
  sendJob: { key: "customer-7", value: { order: 7 } },
  cancelJobs: { key: "customer-8" },
  rejectJobs: { key: "customer-7", reason: "the account is closed" },
  createJobLink: { id: "report-7" },
  cancelDelayedByKey: { key: "customer-7" },
  eraseKeys: { keys: ["customer-7"] },
  retryWaitingJobs: { topic: "orders" },
  redriveDeadLetters: { topics: ["orders"], maxRecords: 100 },
  deleteDeadJobs: { key: "customer-7" },
  clearQueue: { delayed: true },
  createAcls: {
    acls: [
      { principal: "User:alice", operation: "Read", resourceType: "Topic", resourceName: "orders" },
    ],
  },
  alterQuotas: { entity: { user: "alice" }, values: { producer_byte_rate: 10_000_000 } },
  setPassword: { password: "replace-with-a-long-random-password" },
  alterClusterConfigs: { config: { "log.retention.ms": week } },
  alterNodeConfigs: { config: { "max.connections": "10000" } },
  restoreCluster: { dryRun: true },
  registerSchema: { schema: JSON.stringify(order) },
  lookUpSchema: { schema: JSON.stringify(order) },
  checkCompatibility: { schema: JSON.stringify(orderWithCurrency) },
  checkVersionCompatibility: { schema: JSON.stringify(orderWithCurrency) },
  setGlobalConfig: { compatibility: "BACKWARD" },
  setSubjectConfig: { compatibility: "FULL" },
  setGlobalMode: { mode: "READWRITE" },
  setSubjectMode: { mode: "READWRITE" },
  encodeValues: { subject: "orders-value", values: ['{"amount":12.5}'] },
  decodeValues: { values: ["AAAAAAEAAAAAAAApQA=="] },
};

/** Query parameters, by operation ID. Swagger UI fills them in. */
export const queryExamples: Readonly<Record<string, Readonly<Record<string, unknown>>>> = {
  consume: { key: "user-1" },
  getErasure: { key: "customer-7" },
  sendJob: { id: "report-7", priority: 2 },
};

const stored = { partition: 2, offset: 0, timestamp: "2026-01-02T03:04:05.678Z" };
const records = [{ ...stored, ...bodyExamples["produce"] }];
const version = "2.1.1.1x0m4qkzv7b.kQ3zXwFh0tqRcN1v8yLm2A";
const notLeader = problemOf(ErrorCode.LEADER_NOT_AVAILABLE, "orders/1 has no leader").body();

/** JSON responses, by operation ID and status. Swagger UI makes up the others from their schemas. */
export const responseExamples: Readonly<Record<string, Readonly<Record<string, object>>>> = {
  produce: {
    200: { offsets: [stored] },
    202: { offsets: [] },
    207: { offsets: [stored, { problem: notLeader }] },
  },
  consume: { 200: { records, next: "2:1@kQ3zXw", atEnd: true, version } },
  poll: { 200: { records, lease: "k5RiaWxsaW5nzQEs", expiresAt: "2026-01-02T03:06:06.012Z" } },
};

/** For the operations on a topic that can respond with 404. */
export const unknownTopicExample = problemOf(
  ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  'topic "orders" does not exist',
).body();

const pathExamples: Readonly<Record<string, string | number>> = {
  topic: "orders",
  partition: stored.partition,
  offset: stored.offset,
  setting: "retention.ms",
  group: "billing",
  name: "alice",
  node: 1,
  subject: "orders-value",
  version: "latest",
};

/** A group is either a consumer group or a share group, and a reset needs one without members. */
const groups: readonly (readonly [path: RegExp, group: string])[] = [
  [/\/(config|receive|accept|release|reject|renew|postpone|retry|redrive)$/, "workers"],
  [/\/(pause|resume|jobs|jobs\/{id}|[\w-]+-jobs|links|dead-letters)$/, "jobs"],
  [/\/(offsets|reset)$/, "reports"],
];

export function pathExampleOf(path: string, parameter: string): string | number | undefined {
  const group = parameter === "group" ? groups.find(([pattern]) => pattern.test(path)) : undefined;
  if (parameter === "id" && path.endsWith("/jobs/{id}")) return "report-7";
  if (parameter === "topic" && path.startsWith("/v1/queues/{topic}")) return "jobs";
  // Neither a topic that is ordered by key nor that of a tracked queue can get more partitions.
  if (parameter === "topic" && path === "/v1/topics/{topic}/partitions") return "dlq.jobs";
  return group?.[1] ?? pathExamples[parameter];
}
