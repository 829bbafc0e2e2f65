// The rules for lag, over facts that are made up. test/cluster/lag.long.test.ts stages real consumers.

import { expect, test } from "bun:test";
import { partitionIndex } from "../base/ids.ts";
import { leaderProblems, replicaProblems } from "../contracts/operations/partition_problems.ts";
import { diagnose, type GroupFacts, type PartitionFacts } from "./lag_rules.ts";

const member = { memberId: "m", instanceId: null, clientId: "app", host: "10.0.0.7", assigned: [] };
const stable = { group: "g", state: "Stable", type: "classic", protocol: "consumer", assignor: "" };

type Overrides = Partial<
  Omit<PartitionFacts, "backlog" | "progress"> &
    Omit<NonNullable<PartitionFacts["backlog"]>, "partition" | "end"> &
    NonNullable<PartitionFacts["progress"]>
>;

/** By default, a busy partition whose consumer committed 3 s ago. */
function partition(index: number, overrides: Overrides = {}): PartitionFacts {
  const lag = overrides.lag ?? 300;
  const all = {
    topic: "t",
    metadata: "",
    member,
    problem: undefined,
    retentionMs: 6e8,
    retentionBytes: -1,
    start: 0,
    offset: 1000,
    end: 1000 + lag,
    lag,
    bytes: 100 * (1000 + lag),
    unreadOffset: 1000,
    unreadAgeMs: 3000,
    stalledMs: 0,
    delayMs: 3000,
    commitIntervalMs: 5000,
    produceRate: 100,
    consumeRate: 100,
    transactionOffset: -1,
    transactionProducerId: -1,
    transactionAgeMs: 0,
    gaps: [],
    ...overrides,
    partition: partitionIndex(index),
  };
  return {
    ...all,
    backlog: all.end === null ? undefined : { ...all, end: all.end },
    progress: all,
  };
}

function historyOf(lagAt: (seconds: number) => number, seconds = 120) {
  return Array.from({ length: seconds / 5 + 1 }, (_, i) => ({
    ageMs: 1000 * (seconds - 5 * i),
    lag: lagAt(5 * i),
  }));
}

function explain(first: Overrides, group: Partial<GroupFacts> = {}, second: Overrides = {}) {
  return diagnose({
    group: { ...stable, members: [member] },
    coordinator: 2,
    activeMs: 300_000,
    partitions: [partition(0, first), partition(1, second)],
    history: historyOf(() => 600),
    unsubscribedTopics: [],
    isStandalone: false,
    rebalanceAgesMs: [],
    throttled: [],
    transactionalIds: new Map([[7, "checkout"]]),
    ...group,
  });
}

const stalled = { stalledMs: 90_000, delayMs: 90_000, unreadAgeMs: 90_000 };
const behind = { lag: 9000, delayMs: 90_000, unreadAgeMs: 90_000, consumeRate: 50 };
const open = { transactionOffset: 1000, transactionProducerId: 7, transactionAgeMs: 30_000 };
const empty = { group: { ...stable, state: "Empty", members: [] } };
const throttle = { clientId: "app", host: "10.0.0.7", quota: "consumer_byte_rate", limit: 1024 };

type Case = readonly [name: string, found: RegExp[], ...facts: Parameters<typeof explain>];
const cases: readonly Case[] = [
  ["a busy group", [], {}],
  ["a replay of old records", [], { unreadAgeMs: 7e8 }],
  ["a trailing marker", [], { ...stalled, unreadOffset: 1300, unreadAgeMs: 0 }],
  ["a new record after a trailing marker", [], { ...stalled, unreadAgeMs: 2000 }],
  ["commits every two minutes", [], { ...stalled, commitIntervalMs: 120_000 }],
  [
    "a rolling restart that has ended",
    [],
    {},
    { rebalanceAgesMs: [99_000, 90_000, 80_000, 70_000] },
  ],
  ["a standalone consumer", [], {}, { ...empty, isStandalone: true }],
  [
    "a backlog that is read one partition at a time",
    [],
    { ...stalled, produceRate: 0, consumeRate: 0 },
    {},
    { ...behind, lag: 900, produceRate: 0 },
  ],
  [
    "a backlog in one partition of a topic that gets no records",
    [],
    { ...behind, produceRate: 0 },
    {},
    { lag: 0, produceRate: 0, consumeRate: 0 },
  ],
  ["a member that has only just got its partitions", [], { ...behind, consumeRate: 0 }],
  ["a short transaction", [], { ...open, transactionAgeMs: 500 }],
  ["a consumer that has read past a transaction", [], { ...open, transactionOffset: 900 }],
  ["another host's quota", [], {}, { throttled: [{ ...throttle, host: "10.0.0.8" }] }],
  ["a partition that only rejects writes", [], { problem: replicaProblems.noWriteQuorum }],
  ["a group that catches up", [], behind, { history: historyOf((s) => 9000 - 50 * s) }, behind],
  [
    "a transaction",
    [/^open-transaction .*"checkout" .* 30 s.* t\/0 .*abort checkout$/],
    { ...open, ...stalled },
  ],
  [
    "a transaction without an id",
    [/producer 8 .*--hanging t$/],
    { ...open, transactionProducerId: 8 },
  ],
  ["a record that runs alone for the first time", [], { metadata: "pyralog:runs=3,end=1001" }],
  [
    "a record that crashes its consumer, which keeps rebalancing",
    [/^crashing-record .* offset 1000 of t\/0 .* 3 times.* --topic t\/0 --to offset:1001$/],
    { metadata: "pyralog:runs=4,end=1001" },
    { rebalanceAgesMs: [40_000, 30_000, 20_000, 0] },
  ],
  ["no member", [/^no-members .* t\/0-1/], {}, empty],
  [
    "a stopped standalone consumer",
    [/^no-members .* t\/0 /],
    stalled,
    { ...empty, isStandalone: true },
  ],
  ["a stalled member", [/^stalled-member client "app" on 10.0.0.7 .* t\/0 in 90 s/], stalled],
  ["a quota", [/^quota .*consumer_byte_rate=1024/], stalled, { throttled: [throttle] }],
  [
    "frequent rebalances",
    [/^rebalancing .* 4 times in 40 s .*node 2/],
    {},
    { rebalanceAgesMs: [40_000, 30_000, 20_000, 0] },
  ],
  [
    "rare rebalances",
    [/^rebalancing .* 3 times/],
    behind,
    { rebalanceAgesMs: [500_000, 300_000, 100_000] },
  ],
  [
    "a stuck rebalance",
    [/^rebalancing a rebalance is waiting/],
    stalled,
    { group: { ...stable, state: "PreparingRebalance", members: [member] } },
  ],
  ["a hot partition", [/^hot-partition t\/0 .* 96%/], { ...behind, produceRate: 500 }],
  [
    "one slow member",
    [/^slow-consumers .* t\/0: producers write 100\/s and the group reads 50\/s/],
    behind,
  ],
  [
    "an offline partition",
    [/^unavailable-partition t\/0 .*leader is offline/],
    { end: null, problem: leaderProblems.leaderOffline },
  ],
  [
    "offline records",
    [/^unavailable-partition t\/0 cannot be read completely/],
    { problem: replicaProblems.recordsOffline },
  ],
  [
    "an old topic",
    [/^unsubscribed-topic .*--topic old$/],
    { ...stalled, topic: "old", retentionMs: 1 },
    { unsubscribedTopics: ["old"] },
  ],
  [
    "deleted records",
    [/^records-deleted 200 offsets of t\/0/],
    { start: 1200, unreadOffset: 1200 },
  ],
  [
    "retention.ms",
    [/^stalled-member/, /^retention .* t\/0 in about 10 min/],
    { ...stalled, retentionMs: 690_000 },
  ],
  [
    "retention.ms at half speed",
    [/^slow/, /^retention .* 20 min/],
    { ...behind, retentionMs: 690_000 },
  ],
  [
    "retention.bytes",
    [/^stalled-member/, /^retention .* 97 s/],
    { ...stalled, retentionBytes: 1e6 },
  ],
];

for (const [name, found, ...facts] of cases)
  test(`admin: lag is explained (${name})`, async () => {
    const { causes, warnings } = await explain(...facts);
    const texts = [...causes, ...warnings].map(
      (each) => `${each.code} ${each.reason} ${each.remedy}`,
    );
    expect(texts).toEqual(found.map((pattern) => expect.stringMatching(pattern)));
  });

test("admin: the trend of lag ignores the sawtooth of commits", async () => {
  const trend = (lagAt: (seconds: number) => number, seconds?: number) =>
    explain({ commitIntervalMs: 30_000 }, { history: historyOf(lagAt, seconds) });
  for (let phase = 0; phase < 30; phase += 5)
    expect((await trend((s) => 200 * ((s + phase) % 30))).trend).toBe("steady");
  expect((await trend((s) => 200 * (s % 30) + 150 * s)).trend).toBe("growing");
  expect(await trend((s) => 40 * s)).toMatchObject({ growthRate: expect.closeTo(40) });
  expect(await trend((s) => 18_001 - 50 * s)).toMatchObject({
    trend: "shrinking",
    catchUpSeconds: 241,
  });
  expect((await trend((s) => 40 * s, 5)).trend).toBeNull();
});

test("admin: the time to catch up includes the partitions that a new group has not started", async () => {
  const unstarted = { ...partition(1, { end: 5000 }), offset: null, lag: null };
  const history = historyOf((s) => 18_001 - 50 * s);
  const beside = (first: Overrides) =>
    explain({}, { history, partitions: [partition(0, first), unstarted] });
  expect(await beside({})).toMatchObject({ trend: "shrinking", catchUpSeconds: 341 });
  expect((await beside({ lag: 0 })).trend).toBeNull();
});

test("admin: a group that has not committed gets a cause after a minute", async () => {
  const unstarted = (unreadAgeMs: number) => ({
    ...partition(1, { unreadAgeMs }),
    offset: null,
    lag: null,
  });
  const causes = async (partitions: PartitionFacts[], group: Partial<GroupFacts> = {}) =>
    (await explain({}, { partitions, ...group })).causes.map(({ code }) => code);
  expect(await causes([unstarted(1e8)])).toEqual(["no-commits"]);
  expect(await causes([partition(0), unstarted(150_000)])).toEqual(["no-commits"]);
  expect(await causes([], empty)).toEqual(["no-commits"]);
  expect(await causes([unstarted(1e8)], { activeMs: 5000 })).toEqual([]);
  expect(await causes([unstarted(0)])).toEqual([]);
  expect(await causes([partition(0), unstarted(1e8)])).toEqual([]);
});

test("lag: throttled clients and unsubscribed topics are not scanned for each partition", async () => {
  let reads = 0;
  const counted = <T>(all: T[]): T[] =>
    new Proxy(all, { get: (target, key) => ((reads += 1), Reflect.get(target, key)) });
  const names = Array.from({ length: 200 }, (_, i) => `other${i}`);
  await explain(
    {},
    {
      partitions: names.map((_, i) => partition(i)),
      unsubscribedTopics: counted(names),
      throttled: counted(names.map((clientId) => ({ clientId, host: "h", quota: "q", limit: 1 }))),
    },
  );
  expect(reads).toBeLessThan(10 * names.length);
});

test("lag rules: a remedy does not repeat a long group ID", async () => {
  const remedyFor = async (group: string) =>
    (await explain({ start: 1100 }, { group: { ...stable, group, members: [member] } })).warnings[0]
      ?.remedy;
  expect(await remedyFor("g".repeat(255))).toContain(`group reset ${"g".repeat(255)} --topic`);
  expect(await remedyFor("'".repeat(256))).toContain("group reset GROUP --topic");
});
