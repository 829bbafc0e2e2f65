import { heapStats } from "bun:jsc";
import { expect, test } from "bun:test";
import { nodeId, noTopicId } from "../../../base/ids.ts";
import { type Call, internalCaller } from "../../../contracts/host/node_contract.ts";
import { quotaChangeOf } from "../../../contracts/access/quotas.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import { ClusterImage } from "../../../core/metadata/metadata.ts";
import { apis } from "../../../wire/apis.ts";
import { ConnectionThrottle } from "./connection_throttle.ts";
import { trackedKeysMax } from "../../../limits/limits.ts";
import { planMemory } from "../../../limits/memory_plan.ts";
import { ClientQuotas } from "./client_quotas.ts";
import { RateLimiter } from "./rate_limiter.ts";

const alice = { principal: "User:alice", clientId: "app", clientAddress: "10.0.0.1" };
const key = "producer_byte_rate";

function setUp(kafka: Record<string, string> = {}, memoryLimit = 2e9) {
  const settings: Partial<Settings> = {
    nodeId: nodeId(1),
    kafka: new Map(Object.entries(kafka)),
    memory: planMemory(memoryLimit),
    isAuthenticationEnabled: true,
    authorization: { mode: "auto", superUsers: ["User:root"], allowsUnprotected: false },
  };
  const image = new ClusterImage(settings as Settings);
  const clock = { now: 0 };
  const set = (...change: Parameters<typeof quotaChangeOf>) =>
    image.quotas.apply(quotaChangeOf(...change));
  return { clock, set, quotas: new ClientQuotas(image, () => clock.now) };
}

test("quotas: a client gets a ten-second burst and then its rate", () => {
  const { clock, set, quotas } = setUp();
  set({ user: "alice" }, { [key]: 1000 });
  for (let sent = 0; sent < 70_000; sent += 700) {
    quotas.chargeBytes(alice, key, 700);
    clock.now += quotas.throttleMs(alice, key);
  }
  expect(clock.now).toBe(60_000);
  clock.now += 3_600_000;
  quotas.chargeBytes(alice, key, 12_000);
  expect(quotas.throttleMs(alice, key)).toBe(2000);
});

test("quotas: the most specific entity applies, in Kafka's order", () => {
  const { set, quotas } = setUp();
  const leastSpecificFirst = [
    { clientId: null },
    { clientId: "app" },
    { user: null },
    { user: null, clientId: null },
    { user: null, clientId: "app" },
    { user: "alice" },
    { user: "alice", clientId: null },
    { user: "alice", clientId: "app" },
  ];
  for (const [i, entity] of leastSpecificFirst.entries()) {
    set(entity, { consumer_byte_rate: i + 1 });
    expect(quotas.fetchBytesMax(alice)).toBe(10 * (i + 1));
  }
  expect(quotas.fetchBytesMax({ ...alice, ...internalCaller })).toBe(Infinity);
});

test.each([
  [{ user: null }, [true, false]],
  [{ clientId: null }, [false, true]],
  [{ user: null, clientId: null }, [false, false]],
])("quotas: %j is shared with [another client id, another user]: %j", (entity, expected) => {
  const { set, quotas } = setUp();
  set(entity, { request_percentage: 1 });
  quotas.chargeTime(alice, 110);
  const others = [
    { ...alice, clientId: "other" },
    { ...alice, principal: "User:bob" },
  ];
  expect(others.map((other) => quotas.throttleMs(other, "request_percentage") === 1000)).toEqual([
    ...expected,
  ]);
});

test.each([
  [{ clientId: "app" }, "User:alice", 0],
  [{ clientId: null }, "User:alice", 0],
  [{ clientId: "app" }, "User:root", 2000],
  [{ user: null, clientId: "app" }, "User:alice", 2000],
])(
  "quotas: denied records do not count toward a shared quota (%j, %s)",
  (entity, principal, ms) => {
    const { set, quotas } = setUp();
    set(entity, { [key]: 1000 });
    const partitions = [{ index: 0, records: new Uint8Array(12_000) }];
    const request = { topics: [{ name: "t", topicId: noTopicId, partitions }] };
    const throttle = new ConnectionThrottle(quotas, () => {});
    throttle.onRequest({ ...alice, principal, apiKey: apis.Produce.key, request } as never);
    throttle.cancel();
    expect(quotas.throttleMs(alice, key)).toBe(ms);
  },
);

test("quotas: connections over a rate are delayed, and then closed", () => {
  const { set, quotas } = setUp({ "quota.window.num": "2", "max.connection.creation.rate": "5" });
  set({ ip: "0:0:0:0:0:0:0:1" }, { connection_creation_rate: 2 });
  expect(Array.from({ length: 6 }, () => quotas.admitConnection("::1"))).toEqual([
    0,
    0,
    500,
    1000,
    1500,
    null,
  ]);
  expect(quotas.admitConnection("::2")).toBe(200);
});

test("quotas: a flood of keys evicts idle buckets and keeps active ones", () => {
  const limiter = new RateLimiter(0, () => 0);
  limiter.charge("idle", 1, 1);
  for (let i = 0; i < trackedKeysMax; i += 1)
    for (const name of ["active", `${i}`]) limiter.charge(name, 1, 1000);
  expect([limiter.delayMs("idle"), limiter.delayMs("active")]).toEqual([0, trackedKeysMax]);
});

test("quotas: a bucket takes little memory, whatever its key", () => {
  const limiter = new RateLimiter(0, () => 0);
  const heapBytes = () => (Bun.gc(true), heapStats().heapSize);
  const before = heapBytes();
  const count = 40_000;
  for (let i = 0; i < count; i += 1) limiter.charge(`${i}`.padEnd(128, "\u3000"), 1, 1);
  expect((heapBytes() - before) / count).toBeLessThan(100);
  expect(limiter.delayMs("0".padEnd(128, "\u3000"))).toBe(1000);
});

test("quotas: a flood of client ids does not clear the debt of a user or an address", () => {
  const { set, quotas } = setUp();
  set({ user: "alice" }, { [key]: 1000 });
  set({ ip: null }, { connection_creation_rate: 1 });
  set({ clientId: null }, { request_percentage: 50 });
  quotas.chargeBytes(alice, key, 1_010_000);
  for (let i = 0; i < 12; i += 1) quotas.admitConnection(alice.clientAddress);
  for (let i = 0; i < trackedKeysMax; i += 1)
    quotas.chargeTime({ ...alice, clientId: `${i}` }, 0.01);
  expect([quotas.throttleMs(alice, key), quotas.admitConnection(alice.clientAddress)]).toEqual([
    1_000_000,
    null,
  ]);
});

test("quotas: a throttled consumer is remembered by its client id and address, for a while", () => {
  const { clock, set, quotas } = setUp();
  set({ user: "alice" }, { consumer_byte_rate: 1000, producer_byte_rate: 1000 });
  const throttle = (address = alice.clientAddress) => quotas.recentThrottleOf("app", address);
  quotas.chargeBytes(alice, "producer_byte_rate", 20_000);
  expect(throttle()).toBeNull();
  quotas.chargeBytes(alice, "consumer_byte_rate", 20_000);
  clock.now += 24_000;
  expect([throttle(), throttle("10.0.0.2")]).toEqual([
    { principal: alice.principal, quota: "consumer_byte_rate", limit: 1000 },
    null,
  ]);
  for (let i = 0; i < trackedKeysMax / 10; i += 1)
    quotas.chargeBytes({ ...alice, clientId: `other-${i}` }, "consumer_byte_rate", 20_000);
  expect(throttle()).toBeNull();
  clock.now += 1e12;
  expect(quotas.recentThrottleOf("other-1", alice.clientAddress)).toBeNull();
});

test("quotas: a throttle is forgotten once its quota has changed", () => {
  const { set, quotas } = setUp();
  set({ user: "alice" }, { consumer_byte_rate: 1 });
  quotas.chargeBytes(alice, "consumer_byte_rate", 20_000);
  set({ user: "alice" }, { consumer_byte_rate: 1e9 });
  expect(quotas.recentThrottleOf("app", alice.clientAddress)).toBeNull();
});

test("quotas: a low memory limit tracks fewer client ids", () => {
  const { set, quotas } = setUp({}, 512e6);
  set({ clientId: null }, { consumer_byte_rate: 1 });
  const clientOf = (i: number) => ({ ...alice, clientId: `${i}` });
  for (let i = 0; i < 26_000; i += 1) quotas.chargeBytes(clientOf(i), "consumer_byte_rate", 100);
  const hasDebt = (i: number) => quotas.throttleMs(clientOf(i), "consumer_byte_rate") > 0;
  const isKnown = (i: number) => quotas.recentThrottleOf(`${i}`, alice.clientAddress) !== null;
  expect([0, 13_000].map(hasDebt)).toEqual([false, true]);
  expect([23_000, 24_000].map(isKnown)).toEqual([false, true]);
});

test("quotas: partitions beyond controller_mutation_rate throttle only the requests that change them", () => {
  const { set, quotas } = setUp();
  set({ user: "alice" }, { controller_mutation_rate: 0.5 });
  quotas.chargeMutations(alice, 6);
  const throttle = new ConnectionThrottle(quotas, () => {});
  const respond = (apiKey: number) =>
    throttle.onResponse({ ...alice, apiKey, version: 4 } as Call, { throttleTimeMs: 0 });
  expect([respond(apis.Metadata.key), throttle.isMuted]).toEqual([{ throttleTimeMs: 0 }, false]);
  expect(respond(apis.CreateTopics.key)).toEqual({ throttleTimeMs: 2000 });
  expect(throttle.isMuted).toBe(true);
  throttle.cancel();
});
