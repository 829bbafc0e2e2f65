// Nodes whose wall clocks are wrong by days.

import { expect, test } from "bun:test";
import { cancelDelayed, listSchedules, lookUpDelayed } from "../../../src/admin/admin.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { DelayHeader } from "../../../src/contracts/log/delays.ts";
import { textHeader } from "../../../src/wire/delayed_records.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { ScriptedCluster } from "../scripted.ts";
import { produceBatch } from "./data_requests.ts";
import { bytesOf, DelayFixture } from "./delay_fixture.ts";

const dayMs = 86_400_000;

function createTopic(cluster: ScriptedCluster): void {
  const assignments = [{ partition: 0, nodes: [1, 2, 3] }];
  const topic = { name: "t", partitions: -1, replicationFactor: -1, configs: [], internal: false };
  cluster.commit({
    kind: "create-topics",
    topics: [{ ...topic, assignments }],
    validateOnly: false,
  });
  cluster.tick(50);
}

test.each([
  { node: 2, skewMs: 2 * dayMs },
  { node: 1, skewMs: -2 * dayMs },
])("wrong clocks: the next leader recognizes a retry (%j)", ({ node, skewMs }) => {
  const cluster = new ScriptedCluster(3);
  cluster.node(node).machine.wallSkewMs = skewMs;
  createTopic(cluster);
  const producer = { producerId: 7, producerEpoch: 0, baseSequence: 0 };
  const batch = () => buildBatch([{ key: null, value: null, timestamp: cluster.wall }], producer);
  expect(produceBatch(cluster.node(1), batch())).toMatchObject({ errorCode: 0, baseOffset: 0 });
  // The snapshot has the time of the producer's last batch.
  cluster.node(1).post({ kind: "hand-over" });
  cluster.tick(200);
  cluster.kill(1);
  cluster.fence(1);
  cluster.tick(1000);
  expect(produceBatch(cluster.node(2), batch())).toMatchObject({ errorCode: 0, baseOffset: 0 });
});

test("wrong clocks: a schedule continues at its usual times after a single node's clock is corrected", async () => {
  const fixture = new DelayFixture(1, {});
  const { cluster } = fixture;
  const { machine } = cluster.node(1);
  const start = cluster.wall;
  fixture.send([
    { id: "second", everyMs: 1000 },
    { id: "hour", everyMs: 3_600_000 },
    { id: "day", everyMs: dayMs },
  ]);
  machine.wallSkewMs = dayMs;
  cluster.tick(100);
  expect(fixture.delivered()).toEqual(["second", "hour", "day"]);
  machine.wallSkewMs = 0;
  cluster.tick(4000, 100);
  const { schedules } = await listSchedules(fixture.endpoint, "t");
  expect(schedules.map(({ deliverAt }) => deliverAt - start)).toEqual([2 * dayMs, 3_600_000, 5000]);
  await cancelDelayed(fixture.endpoint, "t", ["second"]);
  cluster.restart(1);
  cluster.tick(3_600_000, 20_000);
  expect(fixture.delivered().slice(-2)).toEqual(["second", "hour"]);
});

test("wrong clocks: a start with a clock that is far behind makes no monthly schedule fire", () => {
  const fixture = new DelayFixture(1, {});
  const { cluster } = fixture;
  fixture.send([{ id: "bill", everyMs: 30 * dayMs }]);
  cluster.node(1).machine.wallSkewMs = -400 * dayMs;
  cluster.restart(1);
  cluster.tick(3000, 100);
  cluster.node(1).machine.wallSkewMs = 0;
  cluster.tick(3000, 100);
  expect(fixture.delivered()).toEqual([]);
});

test("wrong clocks: a new leader corrects a time that other zone rules have computed", async () => {
  const fixture = new DelayFixture(1, {});
  // 9:00 in Tokyo, as if that zone were eight hours ahead of UTC instead of nine.
  const nine = (Math.floor(fixture.cluster.wall / dayMs) + 2) * dayMs;
  const headers = [
    textHeader(DelayHeader.cron, "0 9 * * *"),
    textHeader(DelayHeader.timeZone, "Asia/Tokyo"),
    textHeader(DelayHeader.deliverAt, nine + 3_600_000),
    textHeader(DelayHeader.armed, `,${8 * 3_600_000}`),
  ];
  const batch = buildBatch([{ key: bytesOf("a"), value: bytesOf("v"), timestamp: -1, headers }]);
  expect(produceBatch(fixture.leaderOf(), batch, { name: "__delayed.t" })?.errorCode).toBe(0);
  fixture.cluster.restart(1);
  fixture.cluster.tick(500);
  expect(await lookUpDelayed(fixture.endpoint, "t", "a")).toMatchObject({ deliverAt: nine });
});

test.each([3 * dayMs, -3 * dayMs])(
  "wrong clocks: a relative delay is rejected until a third clock settles the time (%i)",
  async (skewMs) => {
    const fixture = new DelayFixture(3, {});
    const { cluster } = fixture;
    const setSkew = (ms: number): void => {
      cluster.node(2).machine.wallSkewMs = ms;
      cluster.tick(10_000, 250);
    };
    const send = () => {
      const headers = [textHeader(DelayHeader.delayMs, dayMs)];
      const batch = buildBatch([
        { key: bytesOf("a"), value: bytesOf("v"), timestamp: -1, headers },
      ]);
      return produceBatch(fixture.leaderOf(), batch, { name: "__delayed.t" });
    };
    cluster.fence(3);
    setSkew(Math.sign(skewMs) * 30_000);
    expect(send()?.errorCode).toBe(ErrorCode.NONE);
    setSkew(skewMs);
    expect(send()).toMatchObject({
      errorCode: ErrorCode.NOT_ENOUGH_REPLICAS,
      errorMessage: expect.stringContaining("clocks of the online machines differ"),
    });
    fixture.send([
      { id: "absolute", due: cluster.wall + 10 * dayMs },
      { id: "schedule", everyMs: dayMs },
    ]);
    cluster.unfence(3);
    setSkew(skewMs);
    expect(send()?.errorCode).toBe(ErrorCode.NONE);
    const { deliverAt = 0 } = (await lookUpDelayed(fixture.endpoint, "t", "a")) ?? {};
    expect(Math.abs(deliverAt - cluster.wall - dayMs)).toBeLessThan(1000);
  },
);
