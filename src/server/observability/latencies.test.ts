import { expect, test } from "bun:test";
import { apis } from "../../wire/apis.ts";
import { Latencies } from "./latencies.ts";

test("server: latencies are counted by API, each range with all shorter ones", () => {
  const latencies = new Latencies();
  for (const ms of [0.05, 0.1, 3, 60_000]) latencies.add(apis.Produce.key, ms);
  latencies.add(apis.Heartbeat.key, 0.2);
  const [produce, heartbeat, ...others] = latencies.entries();
  expect(others).toEqual([]);
  expect([heartbeat?.api, heartbeat?.count]).toEqual(["Heartbeat", 1]);
  expect([produce?.api, produce?.count]).toEqual(["Produce", 4]);
  expect(produce?.seconds).toBeCloseTo(60.00315);
  const within = new Map(produce?.within);
  expect([0.0001, 0.0025, 0.005, 10].map((seconds) => within.get(seconds))).toEqual([2, 2, 3, 3]);
});
