// Concurrent receives and acknowledgments share requests to the broker, and nothing else.

import { expect, spyOn, test } from "bun:test";
import type { ShareFetchRequest } from "../../../proto/kafka/78_share_fetch.ts";
import { acknowledgeReceipts } from "../../../src/api/gateway/groups/receipt.ts";
import { Receive } from "../../../src/api/gateway/groups/receive.ts";
import { Session } from "../../../src/api/gateway/session.ts";
import { writeRecords } from "../../../src/api/gateway/writes.ts";
import { AcknowledgeType } from "../../../src/contracts/log/share.ts";
import { RecordList } from "../../../src/record_codec/record_codec.ts";
import { anonymousIdentity } from "../../../src/server/access/auth/identity.ts";
import { Dispatcher } from "../../../src/server/requests/dispatcher.ts";
import { caller, recordOf, startGateway } from "./in_process_gateway.ts";

const { node, gateway, handle, post, writer, responses } = await startGateway();

interface Job {
  readonly offset: number;
  readonly deliveryCount: number;
  readonly receipt: string;
}

const times = <T>(count: number, make: (i: number) => T): T[] =>
  Array.from({ length: count }, (_, i) => make(i));

/** Each job is a batch of its own. */
async function createQueue(name: string, settings: object, count: number, bytes = 1) {
  const declared = await handle(`/v1/queues/${name}`, {
    method: "PUT",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ partitions: 1, backoffMs: 0, ...settings }),
  });
  expect(declared.status).toBe(200);
  expect(await receive(name)).toEqual([]);
  for (let i = 0; i < count; i += 1) {
    const records = new RecordList().add({ ...recordOf(bytes), key: Buffer.from(`${i % 4}`) });
    await writeRecords(writer, writer.topic(name), records, { acks: -1 });
  }
}

function start(name: string, maxRecords = 1, session = new Session(gateway, caller)) {
  const request = new Receive(session, name, name);
  const jobs = request
    .next(maxRecords, 0)
    .then((received): Job[] =>
      [...(received?.receipts.values() ?? [])].flatMap(({ prefix, counts }) =>
        Array.from(counts, ([offset, deliveryCount]) => {
          return { offset, deliveryCount, receipt: prefix + offset };
        }),
      ),
    )
    .finally(() => (request.stop(), session.release()));
  return { request, jobs };
}

const receive = (...args: Parameters<typeof start>) => start(...args).jobs;
const offsetsOf = (results: Job[][]) => results.map((jobs) => jobs.map(({ offset }) => offset));

function settle(name: string, jobs: readonly Job[], type: number, session = writer) {
  const receipts = jobs.map(({ receipt }) => receipt);
  return acknowledgeReceipts(session, name, receipts, type).then(
    () => "stored",
    ({ slug }) => slug,
  );
}

/** Records the requests that reach the broker. `onFetch` runs while a ShareFetch is in flight. */
function watchBroker(onFetch = (): void => {}) {
  const seen = { fetches: [] as number[], acknowledgments: 0 };
  const submit = Reflect.get(Dispatcher.prototype, "submit");
  const spy = spyOn(Dispatcher.prototype, "submit").mockImplementation(function (
    this: Dispatcher,
    request,
  ) {
    if (request.api === "ShareAcknowledge") seen.acknowledgments += 1;
    if (request.api === "ShareFetch") {
      seen.fetches.push((request.body as ShareFetchRequest).maxRecords);
      onFetch();
    }
    return submit.call(this, request) as never;
  });
  return Object.assign(seen, { [Symbol.dispose]: () => spy.mockRestore() });
}

function sessionUntil(hasEnded: () => boolean): Session {
  return new Session(gateway, caller, { ...anonymousIdentity, isValid: () => !hasEnded() });
}

test("jobs over HTTP: concurrent receives share a fetch, and their outcomes share a request", async () => {
  await createQueue("shared", {}, 8);
  using broker = watchBroker();
  const results = await Promise.all([1, 3, 1, 2].map((count) => receive("shared", count)));
  expect(offsetsOf(results)).toEqual([[0], [1, 2, 3], [4], [5, 6]]);
  const { accept, release, renew } = AcknowledgeType;
  const outcomes = [accept, accept, release, renew].map((type, i) =>
    settle("shared", results.toReversed()[i] ?? [], type),
  );
  expect(await Promise.all(outcomes)).toEqual(times(4, () => "stored"));
  expect(broker).toMatchObject({ fetches: [7], acknowledgments: 1 });
  expect(offsetsOf([await receive("shared", 8)])).toEqual([[1, 2, 3, 7]]);
  expect(responses.used).toBe(0);
});

test("jobs over HTTP: a lost lock fails only its own request", async () => {
  await createQueue("lost", {}, 3);
  const results = await Promise.all(times(3, () => receive("lost")));
  await settle("lost", results[1] ?? [], AcknowledgeType.release);
  expect(offsetsOf([await receive("lost")])).toEqual([[1]]);
  const outcomes = results.map((jobs) => settle("lost", jobs, AcknowledgeType.accept));
  expect(await Promise.all(outcomes)).toEqual(["stored", "lock-lost", "stored"]);
});

test("jobs over HTTP: an ended login fails only its own acknowledgment, which has no effect", async () => {
  await createQueue("login", {}, 2);
  const [first = [], second = []] = await Promise.all(times(2, () => receive("login")));
  const { release } = AcknowledgeType;
  const ended = sessionUntil(() => true);
  const outcomes = [settle("login", first, release, ended), settle("login", second, release)];
  expect(await Promise.all(outcomes)).toEqual(["unauthenticated", "stored"]);
  expect(offsetsOf([await receive("login", 2)])).toEqual([[1]]);
});

test("jobs over HTTP: a receive is empty only if the leader has no job for it", async () => {
  // A response has room for only one of these.
  await createQueue("large", {}, 3, 200_000);
  const results = await Promise.all(times(5, () => receive("large")));
  expect(offsetsOf(results).flat().sort()).toEqual([0, 1, 2]);
  expect(responses.used).toBe(0);
});

test.each(["left", "revoked"])(
  "jobs over HTTP: the jobs of a receive that ends during its fetch keep their attempts (%s)",
  async (name) => {
    await createQueue(name, {}, 3);
    let hasEnded = false;
    using broker = watchBroker(() => {
      if (name === "left") first.request.stop();
      else hasEnded = true;
    });
    const first = start(
      name,
      2,
      sessionUntil(() => hasEnded),
    );
    const results = await Promise.allSettled([first.jobs, receive(name)]);
    expect(results).toMatchObject([{ status: "rejected" }, { value: [{ offset: 0 }] }]);
    expect(broker.fetches).toEqual([3]);
    expect(await receive(name, 3)).toMatchObject([
      { offset: 1, deliveryCount: 1 },
      { offset: 2, deliveryCount: 1 },
    ]);
    expect(responses.used).toBe(0);
  },
);

test("jobs over HTTP: different users share no fetch", async () => {
  await createQueue("users", {}, 3);
  using broker = watchBroker();
  const sessionOf = (principal: string) => new Session(gateway, { ...caller, principal });
  await Promise.all(
    ["User:a", "User:b", "User:a"].map((each) => receive("users", 1, sessionOf(each))),
  );
  expect(broker.fetches).toEqual([2, 1]);
});

test.each([
  ["ordered", { orderBy: "key" }, [0, 1, 2, 3]],
  ["limited", { concurrency: 3 }, [0, 1, 2]],
])("jobs over HTTP: a shared fetch keeps the queue's limits (%s)", async (name, settings, all) => {
  await createQueue(name, settings, 8);
  const results = await Promise.all(times(6, () => receive(name)));
  expect(offsetsOf(results)).toEqual(times(6, (i) => all.slice(i, i + 1)));
});

test("jobs over HTTP: a last suspect is alone at its worker, and the others still get jobs", async () => {
  await createQueue("suspect", { attempts: 3 }, 6);
  for (const deliveryCount of [1, 2]) {
    expect(await receive("suspect")).toMatchObject([{ offset: 0, deliveryCount }]);
    // The lock expires, and the second time the partition gets its queue's turn.
    node.tick(30_100);
    for (let i = 0; i < 10; i += 1) node.tick(10);
  }
  const results = await Promise.all(times(3, () => receive("suspect", 3)));
  expect(offsetsOf(results).sort()).toEqual([[0], [1, 2, 3], [4, 5]]);
});

test("jobs over HTTP: a receive first accepts the receipts that it carries", async () => {
  await createQueue("carried", { orderBy: "key" }, 8);
  const next = async (accept: readonly Job[]) => {
    const body = { topic: "carried", maxRecords: 8, accept: accept.map(({ receipt }) => receipt) };
    const response = await post("/v1/groups/carried/receive", body);
    return { status: response.status, ...((await response.json()) as { records: Job[] }) };
  };
  const { records: first } = await next([]);
  const { records: second } = await next(first.slice(0, 2));
  expect(offsetsOf([first, second])).toEqual([
    [0, 1, 2, 3],
    [4, 5],
  ]);
  await settle("carried", first.slice(2), AcknowledgeType.release);
  expect(offsetsOf([await receive("carried")])).toEqual([[2]]);
  using broker = watchBroker();
  expect(await next(first.slice(2, 3))).toMatchObject({
    status: 409,
    receipts: [first[2]?.receipt],
  });
  expect(broker.fetches).toEqual([]);
});
