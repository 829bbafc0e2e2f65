// How HTTP and RPC requests share the data thread, on a node in this process.

import { expect, spyOn, test } from "bun:test";
import { nodeId } from "../../../src/base/ids.ts";
import { anonymousIdentity } from "../../../src/server/access/auth/identity.ts";
import { type SliceHost, TimeSlices } from "../../../src/server/admission/time_slices.ts";
import { Session } from "../../../src/api/gateway/session.ts";
import { until } from "../../harness/until.ts";
import { caller, startGateway } from "./in_process_gateway.ts";
import { Dispatcher } from "../../../src/server/requests/dispatcher.ts";

const { host, gateway, handle, writer } = await startGateway();

/** The node's own slices have a clock that stands still. */
function useRealSlices(defer: SliceHost["defer"] = (run) => void setImmediate(run)): Disposable {
  const { slices } = host;
  host.slices = new TimeSlices({ now: () => host.now(), defer });
  return { [Symbol.dispose]: () => void Object.assign(host, { slices }) };
}

test("gateway: the only owner's loop of local requests lets the event loop run", async () => {
  using _slices = useRealSlices();
  const session = new Session(gateway, caller);
  const state = { hasYielded: false };
  setImmediate(() => (state.hasYielded = true));
  for (let i = 0; i < 100_000 && !state.hasYielded; i += 1)
    await session.request("ListTopics", { from: "" });
  expect(state.hasYielded).toBe(true);
});

test("gateway: routes whose responses arrive together continue in time slices", async () => {
  const response = Promise.withResolvers<object>();
  using _admit = spyOn(gateway, "admit").mockReturnValue(response.promise);
  const sessions = Array.from({ length: 100 }, () => new Session(gateway, caller));
  const results = sessions.map((each) => each.requestAt(nodeId(1), "ListGroups", {} as never));
  response.resolve({});
  for (let i = 0; i < 20; i += 1) await Promise.resolve();
  const continued = results.filter((each) => Bun.peek.status(each) === "fulfilled").length;
  await Promise.all(results);
  for (const session of sessions) session.release();
  expect(continued).toBeLessThanOrEqual(8);
});

test("gateway: the requests to all nodes of a large cluster start in time slices", async () => {
  using _slices = useRealSlices();
  const session = new Session(gateway, caller);
  const brokers = Array.from({ length: 30 }, (_, i) => ({ brokerId: i + 1 }));
  using _nodes = spyOn(session, "request").mockResolvedValue({ brokers } as never);
  await gateway.endOfTurn;
  let startedCount = 0;
  const results = session.eachNode(async () => (startedCount += 1));
  for (let i = 0; i < 20; i += 1) await Promise.resolve();
  expect(startedCount).toBeLessThanOrEqual(8);
  expect(await results).toHaveLength(30);
  session.release();
});

test("gateway: a result is withheld if the login ends while the route waits for a slice", async () => {
  const identity = { ...anonymousIdentity, isValid: () => true };
  const session = new Session(gateway, caller, identity);
  using _admit = spyOn(gateway, "admit").mockResolvedValue({});
  using _slice = spyOn(gateway, "nextSlice").mockImplementation(async () => {
    identity.isValid = () => false;
  });
  const [result] = await Promise.allSettled([
    session.requestAt(nodeId(1), "ListGroups", {} as never),
  ]);
  session.release();
  expect(result).toMatchObject({ reason: { slug: "unauthenticated" } });
});

/** Starts 100 requests, and returns how many of them work before the event loop continues. */
async function countUnsliced(request: (work: () => void) => Promise<unknown>): Promise<number> {
  // The node's own slices continue in its tick, whose timer can fire before the end of this turn.
  using _slices = useRealSlices();
  let count = 0;
  const unsliced = new Promise<number>((resolve) => setImmediate(() => resolve(count)));
  await Promise.all(Array.from({ length: 100 }, () => request(() => (count += 1))));
  expect(count).toBe(100);
  return unsliced;
}

test("gateway: requests that resume from one promise do not share a time slice", async () => {
  const shared = Promise.resolve();
  const unsliced = await countUnsliced(async (work) => {
    await shared;
    await gateway.nextSlice(writer.owner);
    work();
  });
  expect(unsliced).toBeLessThan(10);
});

const manyRecords = Array.from({ length: 100 }, () => ({ value: "AAAA" }));
const recordList = JSON.stringify({ records: manyRecords });
test.each([
  ["/v1/topics/narrow/records", "application/json", recordList],
  ["/v1/topics/narrow/records", "application/x-ndjson", '{"value":1}\n'.repeat(100)],
  ["/topics/narrow", "application/vnd.kafka.json.v2+json", recordList],
  [
    "/pyralog.v1.PyralogService/Produce",
    "application/json",
    JSON.stringify({ topic: "narrow", records: manyRecords }),
  ],
])("gateway: produce results are rendered in a time slice (%s, %s)", async (path, type, body) => {
  const appended = Promise.withResolvers<never>();
  const slice = Promise.withResolvers<void>();
  using append = spyOn(Dispatcher.prototype, "submit").mockReturnValue(appended.promise);
  const accept = type.endsWith("ndjson") ? type : "*/*";
  const response = handle(path, {
    method: "POST",
    headers: { "content-type": type, accept },
    body,
  });
  const text = response.then((each) => each.text());
  await until("the batch is sent", () => append.mock.calls.length > 0);
  for (let turn = 0; turn < 20; turn += 1) await new Promise(setImmediate);
  using _sliceFor = spyOn(gateway, "sliceFor").mockReturnValue(slice.promise);
  const partitions = [{ errorCode: 0, baseOffset: 0, logAppendTimeMs: -1 }];
  appended.resolve({ kind: "response", body: { topics: [{ partitions }] } } as never);
  for (let turn = 0; turn < 20; turn += 1) await new Promise(setImmediate);
  const status = Bun.peek.status(text);
  slice.resolve();
  expect([status, await text]).toEqual(["pending", expect.stringContaining("99")]);
});
