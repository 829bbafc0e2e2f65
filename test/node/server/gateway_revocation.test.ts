// Requests that lose a permission while they wait, on a node in this process.

import { afterEach, expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { partitionIndex } from "../../../src/base/ids.ts";
import { inlineBatchBytesMax } from "../../../src/limits/limits.ts";
import { clusterResource } from "../../../src/contracts/access/acls.ts";
import { frameWithSchemaId } from "../../../src/contracts/log/schema_frame.ts";
import { DeadLetterHeader } from "../../../src/contracts/log/share.ts";
import { alterDeadJobs } from "../../../src/api/records/dead_jobs/alteration.ts";
import { Poll } from "../../../src/api/gateway/poll.ts";
import { Session } from "../../../src/api/gateway/session.ts";
import { SessionThrottle } from "../../../src/api/gateway/session_throttle.ts";
import { createApi } from "../../../src/api/http/app.ts";
import { respondInSlices } from "../../../src/api/http/sliced_json.ts";
import { WorkerPool } from "../../../src/server/process/worker_pool.ts";
import { Dispatcher } from "../../../src/server/requests/dispatcher.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";
import { caller, recordOf, startGateway } from "./in_process_gateway.ts";
import { writeRecords } from "../../../src/api/gateway/writes.ts";
import { RecordList } from "../../../src/record_codec/record_codec.ts";
import { routeGroup } from "../../../src/api/http/route_group.ts";
import { Problem } from "../../../src/api/gateway/problems.ts";

const { node, gateway, handle, post, writer } = await startGateway();

/** The resource on which the client has no permission. */
let revoked: string | null = null;
gateway.authorizer.isAllowed = (_caller, _operation, _type, name) => name !== revoked;
afterEach(() => revoke(null));

function revoke(name: string | null): void {
  revoked = name;
  gateway.authorizer.version += 1;
}

const registered = await post("/registry/subjects/secret-value/versions", {
  schemaType: "PROTOBUF",
  schema: 'syntax = "proto3"; message M {}',
});
const { id } = (await registered.json()) as { id: number };
await post("/registry/subjects/public/versions", { schema: '"int"' });
await post("/registry/subjects/secret-key/versions", { schema: '"int"' });
const value = frameWithSchemaId(id, Uint8Array.of(0));
const framed = buildBatch([{ ...recordOf(0), value }]);
await writer.produce(writer.topic("narrow"), partitionIndex(0), framed, -1);
const references = [...new Array(20).fill("public"), "secret-key"].map((subject, i) => ({
  name: `n${i}`,
  subject,
  version: 1,
}));

/** Removes the ACLs on "secret" once this many worker tasks have ended. */
function revokeAfterTasks(taskCount: number) {
  const run = Reflect.get(WorkerPool.prototype, "run");
  let count = 0;
  return spyOn(WorkerPool.prototype, "run").mockImplementation(function (this: unknown, ...args) {
    return run.apply(this, args).finally(() => {
      if ((count += 1) === taskCount) revoke("secret");
    });
  });
}

test.each([
  ["a serialized schema", 1, () => handle(`/registry/schemas/ids/${id}?format=serialized`)],
  ["a decoded value", 1, () => post("/v1/schemas/decode", { values: [value.toBase64()] })],
  ["a page", 2, () => handle("/v1/topics/narrow/records?valueFormat=schema")],
  ["a search", 2, () => post("/v1/topics/narrow/search", { valueFormat: "schema" })],
  ["a reference", 1, () => post("/registry/subjects/s/versions", { schema: '"int"', references })],
])("registry: a subject's ACL is checked again after a task (%s)", async (_, taskCount, send) => {
  using _run = revokeAfterTasks(taskCount);
  expect((await send()).status).toBe(403);
});

test("registry: an event stream withholds a page if its subject's ACL is removed during the task", async () => {
  using _run = revokeAfterTasks(2);
  const headers = { accept: "text/event-stream" };
  const response = await handle("/v1/topics/narrow/records?valueFormat=schema&from=0:0", {
    headers,
  });
  let text = "";
  for await (const chunk of response.body ?? []) {
    text += Buffer.from(chunk).toString();
    if (/offset|error/.test(text)) break;
  }
  expect(text).toContain('"status":403');
  expect(text).not.toContain("valueSchemaId");
});

node.createTopic("large", 1);
const large = writer.topic("large");
await writer.produce(
  large,
  partitionIndex(0),
  buildBatch([recordOf(inlineBatchBytesMax - 64)]),
  -1,
);

test.each([
  ["schema", "secret", () => post("/v1/schemas/encode", { subject: "secret-key", values: ["1"] })],
  ["render", "narrow", () => handle("/v1/topics/narrow/records?valueFormat=schema")],
  ["scan", "narrow", () => post("/v1/topics/narrow/search", {})],
  ["batch", "large", () => handle("/v1/topics/large/partitions/0/records/0")],
])(
  "workers: a result is withheld if its ACL is removed while the task waits (%s)",
  async (_, name, send) => {
    const run = Reflect.get(WorkerPool.prototype, "run");
    using _run = spyOn(WorkerPool.prototype, "run").mockImplementation(function (
      this: unknown,
      ...args
    ) {
      revoke(name);
      return run.apply(this, args);
    });
    expect((await send()).status).toBe(403);
  },
);

test.each(["application/octet-stream", "application/json"])(
  "http: one record is withheld if its ACL is removed while a worker decodes it (%s)",
  async (accept) => {
    // With its framing, this is too large to decode inline, and within max.message.bytes.
    const batch = buildBatch([recordOf(inlineBatchBytesMax - 64)]);
    const { baseOffset } = await writer.produce(large, partitionIndex(0), batch, -1);
    const run = Reflect.get(WorkerPool.prototype, "run");
    using _run = spyOn(WorkerPool.prototype, "run").mockImplementation(function (
      this: unknown,
      ...args
    ) {
      return run.apply(this, args).finally(() => revoke("large"));
    });
    const path = `/v1/topics/large/partitions/0/records/${baseOffset}`;
    expect((await handle(path, { headers: { accept } })).status).toBe(403);
  },
);

test.each([0, 1])(
  "http: a merged record depends only on its own login (%d ends)",
  async (ended) => {
    const pause = Promise.withResolvers<void>();
    using pauseProduce = spyOn(SessionThrottle.prototype, "pauseProduce");
    pauseProduce.mockReturnValue(pause.promise);
    let nowMs = 0;
    const outcomes = [0, 1].map(async (i) => {
      const expiresAt = i === ended ? 1 : 2;
      const identity = { ...writer.identity, expiresAt, isValid: () => nowMs < expiresAt };
      const session = new Session(gateway, caller, identity);
      const records = new RecordList().add(recordOf(1));
      const { problems } = await writeRecords(session, session.topic("wide"), records, {
        acks: -1,
      });
      session.release();
      return problems.get(0)?.slug ?? "stored";
    });
    await until("the quota pauses the batch", () => pauseProduce.mock.calls.length > 0);
    nowMs = 1;
    pause.resolve();
    expect([await outcomes[ended], await outcomes[1 - ended]]).toEqual([
      "unauthenticated",
      "stored",
    ]);
  },
);

test("registry: a lookup by ID checks the login after its wait", async () => {
  using _isValid = spyOn(writer.identity, "isValid").mockReturnValue(false);
  expect((await handle(`/registry/schemas/ids/${id}?format=plain`)).status).toBe(401);
});

test("registry: a lookup by ID checks the login also without authorization", async () => {
  expect((await handle(`/registry/schemas/ids/${id}`)).status).toBe(200);
  using _isValid = spyOn(writer.identity, "isValid").mockReturnValue(false);
  expect((await handle(`/registry/schemas/ids/${id}`)).status).toBe(401);
});

test("gateway: a request repeats its ACL checks only after the ACLs have changed", () => {
  const session = new Session(gateway, caller);
  for (let i = 0; i < 100; i += 1) session.authorize("Describe", "Subject", `s${i}`);
  using checks = spyOn(session, "isAllowed");
  for (let i = 0; i < 100; i += 1) session.checkAccess();
  expect(checks).toHaveBeenCalledTimes(100);
  revoke("s99");
  for (let i = 0; i < 2; i += 1) expect(() => session.checkAccess()).toThrow("not authorized");
});

test("http: /metrics checks the login and the ACL after its wait", async () => {
  const statusAfter = async (revoke: () => void) => {
    const metrics = () =>
      Promise.resolve()
        .then(revoke)
        .then(() => "");
    const api = createApi(gateway, { metrics } as never, {} as never, () => {});
    return (await api.handle(new Request("http://localhost/metrics"))).status;
  };
  using isValid = spyOn(writer.identity, "isValid");
  expect(await statusAfter(() => {})).toBe(200);
  expect(await statusAfter(() => revoke(clusterResource))).toBe(403);
  revoke(null);
  expect(await statusAfter(() => isValid.mockReturnValue(false))).toBe(401);
});

node.createTopic("framed", 1);

test.each([
  ["framed", /^event: error.*"status":403/s],
  ["secret", /^event: record.*"valueBase64"/s],
])("http: an event stream checks its ACLs for each page (%s)", async (name, expected) => {
  const path = "/v1/topics/framed/records?from=latest&valueFormat=schema";
  const response = await handle(path, { headers: { accept: "text/event-stream" } });
  const reader = response.body?.getReader();
  const read = async () => Buffer.from((await reader?.read())?.value ?? []).toString();
  const append = () => writer.produce(writer.topic("framed"), partitionIndex(0), framed, -1);
  expect(await read()).toStartWith("event: position");
  await append();
  expect(await read()).toContain('"value":{}');
  await append();
  revoke(name);
  expect(await read()).toMatch(expected);
  await reader?.cancel();
});

/** Creates a share group with a dead letter in the topic `dlq.GROUP` for each offset of `source`. */
async function createQueue(group: string, source = "narrow", offsets = [0, 0, 0]): Promise<void> {
  const topic = `dlq.${group}`;
  node.createTopic(topic, 1);
  await handle(`/v1/groups/${group}/config`, {
    method: "PATCH",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ config: { "errors.deadletterqueue.topic.name": topic } }),
  });
  await post(`/v1/groups/${group}/receive`, { topic: "narrow" });
  const headersOf = (offset: number) => [
    { key: DeadLetterHeader.group, value: Buffer.from(group) },
    { key: DeadLetterHeader.topic, value: Buffer.from(source) },
    { key: DeadLetterHeader.partition, value: Buffer.from("0") },
    { key: DeadLetterHeader.offset, value: Buffer.from(`${offset}`) },
  ];
  const letters = buildBatch(
    offsets.map((offset) => ({ ...recordOf(1), headers: headersOf(offset) })),
  );
  await writer.produce(writer.topic(topic), partitionIndex(0), letters, -1);
}

function redrive(session: Session, groupId: string, topic: string, deletes = false) {
  const all = { id: null, key: null, positions: [], deadLetters: [], ranges: [], limit: 1000 };
  const target = { groupId, topics: [topic], skipsOtherTopics: false };
  return alterDeadJobs(session, { ...target, ...all, deletes, dryRun: false });
}

/** Returns how many records a redrive appends if `interrupt` runs after the first. */
async function redriveUntil(group: string, interrupt: () => void) {
  const session = new Session(gateway, caller);
  using produce = spyOn(session, "produce").mockImplementation(async () => {
    interrupt();
    return {} as never;
  });
  await Promise.allSettled([redrive(session, group, "narrow")]);
  session.release();
  return produce.mock.calls.length;
}

test.each([
  ["timed-out", { count: 2, inDoubt: 1 }],
  ["record-too-large", { count: 3, inDoubt: 0 }],
] as const)(
  "gateway: a job is not deleted while its append is in doubt (%s)",
  async (slug, counts) => {
    await createQueue(slug);
    const failed = await redriveUntil(slug, () => {
      throw new Problem(slug, "the append failed");
    });
    expect(failed).toBe(1);
    const session = new Session(gateway, caller);
    expect(await redrive(session, slug, "narrow", true)).toMatchObject(counts);
    session.release();
    expect(await redriveUntil(slug, () => {})).toBe(counts.inDoubt);
  },
);

test("gateway: a redrive's claims outlast its coordinator", async () => {
  await createQueue("moved");
  const epochs = spyOn(gateway, "coordinatorEpochOf");
  expect(await redriveUntil("moved", () => void epochs.mockReturnValue(-1))).toBe(3);
  epochs.mockRestore();
  const session = new Session(gateway, caller);
  expect(await redrive(session, "moved", "narrow", true)).toMatchObject({ count: 0, inDoubt: 3 });
  session.release();
});

test("gateway: below feature level 11, nothing is deleted, and no other queue gets a job", async () => {
  const queues = { method: "PUT", headers: { "content-type": "application/json" } };
  await handle("/v1/queues/held", { ...queues, body: "{}" });
  await writer.produce(writer.topic("held"), partitionIndex(0), buildBatch([recordOf(1)]), -1);
  await createQueue("early", "held", [0]);
  node.createTopic("unheld", 1);
  await writer.produce(writer.topic("unheld"), partitionIndex(0), buildBatch([recordOf(1)]), -1);
  await createQueue("alone", "unheld");
  Object.defineProperty(gateway, "featureLevel", { value: 10, configurable: true });
  try {
    const detailOf = async (path: string, body: object) => (await post(path, body)).text();
    expect(await detailOf("/v1/groups/early/redrive", { topic: "held" })).toContain(
      "another queue",
    );
    expect(await detailOf("/v1/groups/alone/delete-dead-jobs", { all: true })).toContain(
      "finalize",
    );
    expect(await detailOf("/v1/groups/alone/redrive", { topic: "unheld" })).toContain('"sent":1');
    const last = await (await handle("/v1/topics/unheld/records?from=last:1")).text();
    expect(last).not.toContain("pyralog-redrive");
  } finally {
    Reflect.deleteProperty(gateway, "featureLevel");
  }
});

test("gateway: a redrive appends keys together, and a failed append is not overtaken", async () => {
  const keys = ["a", "b", "c", "a"];
  node.createTopic("failed", 1);
  const originals = keys.map((key) => ({ ...recordOf(1), key: Buffer.from(key) }));
  await writer.produce(writer.topic("failed"), partitionIndex(0), buildBatch(originals), -1);
  await createQueue("lanes", "failed", [0, 1, 2, 3]);
  const run = async (failing: number) => {
    const session = new Session(gateway, caller);
    using read = spyOn(Poll.prototype, "next");
    let count = 0;
    using produce = spyOn(session, "produce").mockImplementation(async () => {
      if ((count += 1) === failing) throw new Problem("busy", "the append failed");
      return {} as never;
    });
    const [result] = await Promise.allSettled([redrive(session, "lanes", "failed")]);
    session.release();
    return {
      status: result.status,
      appends: produce.mock.calls.length,
      pages: read.mock.calls.length,
    };
  };
  // The first "a" fails, so the second is not tried.
  expect(await run(1)).toMatchObject({ status: "rejected", appends: 3 });
  // "b" and "c" are not sent again. One page has the dead letters, and another the originals.
  expect(await run(Infinity)).toEqual({ status: "fulfilled", appends: 2, pages: 2 });
});

test("gateway: a redrive sends the dead letters before one whose original is unreadable", async () => {
  await createQueue("unread", "narrow", [0, 100, 101]);
  const next = Reflect.get(Poll.prototype, "next");
  let count = 0;
  // The reads are of the dead letters, of offsets 100 and 101 together, of 0, and of 100.
  using _read = spyOn(Poll.prototype, "next").mockImplementation(function (this: Poll, ...args) {
    if ((count += 1) % 2 === 0) throw new Problem("busy", "the read failed");
    return next.apply(this, args);
  });
  expect(await redriveUntil("unread", () => {})).toBe(1);
});

test("gateway: a redrive saves twice for 1,000 dead letters, and continues after them", async () => {
  await createQueue("saved", "gone", Array(1150).fill(0));
  using request = spyOn(Session.prototype, "requestAt");
  const run = async () => (await post("/v1/groups/saved/redrive", { maxRecords: 2000 })).json();
  expect([await run(), await run()]).toMatchObject([{ missing: 1150 }, { missing: 0 }]);
  expect(request.mock.calls.filter(([, api]) => api === "OffsetCommit")).toHaveLength(4);
});

test("gateway: the progress of a redrive outlasts the retention of offsets", async () => {
  await createQueue("kept");
  await redriveUntil("kept", () => {});
  const { groups, wall } = node.host.node.broker;
  const cursor = groups.logOf("kept.redrive")?.shard?.byId.get("kept.redrive");
  const committed = cursor?.offsets.get("dlq.kept")?.get(partitionIndex(0));
  expect(committed?.expireTimestamp).toBeGreaterThan(wall + 3650 * 86_400_000);
});

test("gateway: a redrive stops when it may no longer read the dead letters", async () => {
  await createQueue("denied");
  expect(await redriveUntil("denied", () => revoke("dlq.denied"))).toBe(1);
});

test("gateway: a result is withheld if an ACL is removed while the route waits", async () => {
  const session = new Session(gateway, caller);
  session.authorize("Describe", "Topic", "wide");
  using _slice = spyOn(gateway, "nextSlice").mockImplementation(async () => {
    revoke("wide");
  });
  const error = await rejectionOf(session.request("ListTopics", { from: "" }));
  session.release();
  expect(error).toMatchObject({ slug: "forbidden" });
});

test("http: a read is withheld after any wait, even if its handler checks nothing", async () => {
  const app = routeGroup(gateway, {})
    .onError(({ error }) => (error instanceof Problem ? error.response("") : undefined))
    .get("/v1/topics/:topic/offsets", async ({ params }) => {
      await Promise.resolve();
      revoke(params.topic);
      return new Response("secret");
    });
  expect((await app.handle(new Request("http://localhost/v1/topics/t/offsets"))).status).toBe(403);
});

test("http: a response that is built in slices is withheld if an ACL is removed", async () => {
  const session = new Session(gateway, caller);
  session.authorize("Describe", "Group", "g");
  const response = respondInSlices(session, { items: new Array(100).fill("x".repeat(1000)) });
  revoke("g");
  const error = await rejectionOf(response);
  session.release();
  expect(error).toMatchObject({ slug: "forbidden" });
});

test.each(["its retry is denied", "the node stops"])(
  "http: the abort of a transaction is audited if %s",
  async (ending) => {
    const transactionalId = ending === "the node stops" ? "y" : "x";
    const init = {
      transactionalId,
      transactionTimeoutMs: 60_000,
      producerId: -1,
      producerEpoch: -1,
    };
    await writer.request("FindCoordinator", { key: "", keyType: 1, coordinatorKeys: ["x"] });
    const producer = await writer.request("InitProducerId", init as never);
    await writer.request("AddOffsetsToTxn", {
      ...producer,
      transactionalId,
      groupId: "g",
    } as never);
    using audit = spyOn(gateway.audit, "recordChange");
    const submit = Reflect.get(Dispatcher.prototype, "submit");
    let count = 0;
    using _submit = spyOn(Dispatcher.prototype, "submit").mockImplementation(async function (
      this: unknown,
      request,
    ) {
      if (request.api !== "InitProducerId") return submit.call(this, request) as never;
      const failure = (errorCode: number) => ({ kind: "response", body: { errorCode } }) as never;
      if (count > 0) return failure(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
      await submit.call(this, request);
      count += 1;
      if (transactionalId === "y") await new Promise(() => {});
      return failure(ErrorCode.CONCURRENT_TRANSACTIONS);
    });
    const response = post(`/v1/transactions/${transactionalId}/abort`, {});
    await until("the abort", () => count > 0);
    // This ends the gateway, so it must be the last test.
    if (transactionalId === "y") gateway.stop();
    else expect((await response).status).toBe(403);
    expect(audit.mock.calls.map((args) => args.slice(1))).toEqual([
      ["AbortTransaction", { transactionalId }, { errorCode: ErrorCode.REQUEST_TIMED_OUT }],
    ]);
  },
);
