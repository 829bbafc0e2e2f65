import { expect, test } from "bun:test";
import type { TopicId } from "../../base/ids.ts";
import { historyMs } from "../../contracts/operations/recent_activity.ts";
import { topicHistoriesMax } from "../../limits/limits.ts";
import { TrafficLog } from "./traffic_log.ts";

const noLatency = { count: 0, buckets: [] };

/** Node 1 of two machines with three nodes each. Topic N gains 5 N bytes in each interval. */
function createLog(topicCount: number): TrafficLog {
  const increases = Array.from({ length: topicCount }, (_, i) => [
    { id: `${i + 1}` },
    { producedRecords: 5, producedBytes: 5 * (i + 1), fetchedBytes: 0 },
  ]);
  const nodes = [1, 2, 3, 4, 5, 6].map((node) => ({
    node,
    machine: node < 4 ? 1 : 4,
    state: "active",
  }));
  return new TrafficLog({
    now: 0,
    settings: { nodeId: 1 },
    image: { settings: {}, nodes: () => nodes },
    topicCounts: { total: {}, takeIncreases: () => increases },
  } as never);
}

test("traffic log: every topic has a rate, and the busiest ones also a history", () => {
  const log = createLog(topicHistoriesMax + 1);
  log.sample(5000, noLatency);
  expect(log.ratesOf("1" as TopicId).bytesInPerSecond).toBe(1);
  expect(log.historyOf("1" as TopicId)).toMatchObject([{ bytesInPerSecond: 0 }]);
  expect(log.historyOf("2" as TopicId)).toMatchObject([{ bytesInPerSecond: 2 }]);
});

test("traffic log: samples expire, also when the clock is set back", () => {
  const log = createLog(0);
  for (const timeMs of [5000, 10_000, 15_000, historyMs + 10_000]) log.sample(timeMs, noLatency);
  expect(log.samples().map(({ timeMs }) => timeMs)).toEqual([10_000, 15_000, historyMs + 10_000]);
  log.sample(15_000, noLatency);
  expect(log.samples().map(({ timeMs }) => timeMs)).toEqual([10_000, 15_000]);
});

test("traffic log: a node copies two nodes, starting with one on another machine", async () => {
  const requested: number[] = [];
  await createLog(0).copyPeers(async (node) => void requested.push(node));
  expect(requested).toEqual([4, 2]);
});

test("traffic log: after a failover, a new leader has a rate before its next sample", () => {
  const nodes = [{ state: "active" }, { state: "active" }];
  const topic = { id: "1" };
  const increase = { producedRecords: 300, producedBytes: 3000, fetchedBytes: 0 };
  const broker = {
    now: 0,
    settings: { nodeId: 1 },
    image: { settings: {}, nodes: () => nodes, topicById: () => topic },
    topicCounts: { total: {}, takeIncreases: () => [], increaseOf: () => increase },
  };
  const log = new TrafficLog(broker as never);
  log.sample(5000, noLatency);
  broker.now = 3000;
  expect(log.ratesOf("1" as TopicId).recordsPerSecond).toBe(0);
  nodes[1] = { state: "fenced" };
  expect(log.ratesOf("1" as TopicId).recordsPerSecond).toBe(100);
});
