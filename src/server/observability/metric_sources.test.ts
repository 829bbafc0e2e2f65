import { expect, test } from "bun:test";
import { Registry } from "prom-client";
import { groupGauge, type Sample } from "./metric_sources.ts";

test("metrics: a group gauge adds up equal labels", async () => {
  const samples: Sample[] = [
    ['a"', "t", "dead", 1],
    ["b", "t", "dead", 2],
    ['a"', "t", "dead", 4],
  ];
  const metric = groupGauge("records", "Help.", () => samples, "state");
  const registry = new Registry();
  registry.registerMetric(metric);
  expect((await registry.metrics()).trim().split("\n").slice(1)).toEqual([
    "# TYPE pyralog_records gauge",
    'pyralog_records{group="a\\"",topic="t",state="dead"} 5',
    'pyralog_records{group="b",topic="t",state="dead"} 2',
  ]);
});
