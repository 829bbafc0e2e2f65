// Retries with an Idempotency-Key while partitions are added. The gateway and the broker are real, and a
// seeded network between them drops requests, loses responses, and delivers requests late.

import { afterEach, expect, spyOn, test } from "bun:test";
import type { Send } from "../../../src/api/gateway/router.ts";
import { Writer } from "../../../src/api/gateway/writer.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { ClusterClock } from "../../../src/core/partition/cluster_clock.ts";
import { Dispatcher } from "../../../src/server/requests/dispatcher.ts";
import { RetriedWrites } from "../../harness/retried_writes.ts";
import { until } from "../../harness/until.ts";
import { SimRandom } from "../../sim/random.ts";
import { startGateway } from "./in_process_gateway.ts";

const { node, host, gateway, handle, post } = await startGateway();
const { image } = host.node.broker;
const { writer } = gateway;
afterEach(() => Object.assign(gateway, { writer }));

const dispatcher = new Dispatcher(host, { host: "", port: 0 });
const deliver: Send = (_, request) => dispatcher.submit(request);

/** Gives each partition a leader of its own, so that the batches of a request fail separately. */
function useNetwork(send: Send): void {
  const leaderOf = (slot: number) => nodeId(slot + 1);
  const topology = { self: nodeId(1), image: overriding(image, { leaderOf }) };
  Object.assign(gateway, { writer: new Writer(topology as never, send) });
}

function overriding<T extends object>(target: T, fields: object): T {
  return new Proxy(target, {
    get(_, name) {
      const value = Reflect.get(name in fields ? fields : target, name);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

async function grow(topic: string, count: number): Promise<void> {
  expect((await post(`/v1/topics/${topic}/partitions`, { count })).status).toBeLessThan(300);
}

async function readAll(topic: string) {
  return (await (await handle(`/v1/topics/${topic}/records?limit=10000`)).json()).records;
}

async function write(topic: string, key: string, records: readonly object[]) {
  const response = await handle(`/v1/topics/${topic}/records`, {
    method: "POST",
    headers: { "content-type": "application/json", "idempotency-key": key },
    body: JSON.stringify({ records }),
  });
  return { status: response.status, ...(await response.json()) };
}

test.each([1, 2, 3])(
  "idempotent writes: every offset holds its record while partitions are added (seed %d)",
  async (seed) => {
    const topic = `growing-${seed}`;
    const random = new SimRandom(seed);
    node.createTopic(topic, 1);
    const late: (() => Promise<unknown>)[] = [];
    useNetwork(async (to, request) => {
      const fault = random.below(8);
      if (fault > 2) return deliver(to, request);
      if (fault === 1) await deliver(to, request);
      const delayed = { ...request, body: structuredClone(request.body) };
      if (fault === 2) late.push(() => deliver(to, delayed));
      // Unlike `lost`, this is not retried by the gateway, and so reaches the client.
      return { kind: "canceled" };
    });
    const writes = new RetriedWrites(random, (body, headers) =>
      handle(`/v1/topics/${topic}/records`, { method: "POST", headers, body }),
    );
    for (let count = 2; count <= 5; count += 1) {
      for (let i = 0; i < 15; i += 1) await Promise.all([writes.step(), writes.step()]);
      await Promise.all([writes.step(), grow(topic, count), writes.step()]);
      for (let i = 0; i < 15; i += 1) await writes.step();
      for (const send of late.splice(0)) await send();
    }
    useNetwork(deliver);
    await writes.finish();
    for (const send of late) await send();
    writes.check(await readAll(topic));
    expect(writes.acknowledgedCount).toBeGreaterThan(100);
  },
);

/** With two partitions, joe is in 0 and lea in 1. With three, it is the other way around. */
const records = ["joe", "lea"].map((key, value) => ({ key, value }));

test("idempotent writes: after added partitions, new writes use them and a reused key is rejected", async () => {
  node.createTopic("moved", 2);
  const first = await write("moved", "old", records);
  await grow("moved", 3);
  expect(await write("moved", "old", records)).toEqual(first);
  expect(await write("moved", "old", records.toReversed())).toMatchObject({ status: 422 });
  expect(await write("moved", "new", records)).toMatchObject({
    offsets: [{ partition: 1 }, { partition: 0 }],
  });
  expect(await readAll("moved")).toHaveLength(4);
});

test("idempotent writes: a node that does not know the added partitions waits for them", async () => {
  node.createTopic("stale", 2);
  const topic = image.topicByName("stale");
  if (topic === undefined) throw new Error("the topic is missing");
  const view = { slots: topic.slots, growths: topic.growths };
  await grow("stale", 3);
  const first = await write("stale", "k", records);
  using describe = spyOn(gateway, "describeTopic");
  describe.mockReturnValue(overriding(topic, view));
  let responseCount = 0;
  useNetwork((to, request) => deliver(to, request).finally(() => (responseCount += 1)));
  const retry = write("stale", "k", records);
  await until("both batches are fenced", () => responseCount === 2);
  Object.assign(view, { slots: topic.slots, growths: topic.growths });
  expect(await retry).toEqual(first);
});

test("idempotent writes: an earlier generation costs a request only until its keys have expired", async () => {
  node.createTopic("aged", 1);
  await grow("aged", 2);
  using submit = spyOn(Dispatcher.prototype, "submit");
  const produceCount = () => submit.mock.calls.filter(([{ api }]) => api === "Produce").length;
  await write("aged", "a", [{ value: 1 }]);
  expect(produceCount()).toBe(2);
  using clock = spyOn(ClusterClock.prototype, "timeBefore");
  clock.mockReturnValue(gateway.wallMs() + 1000);
  await write("aged", "b", [{ value: 2 }]);
  expect(produceCount()).toBe(3);
});
