// The capacity model recovers known costs, and its page matches the saved results.

import { expect, test } from "bun:test";
import { CapacityModel, probes, sum, units, unitsOf } from "./model.ts";
import { updateCapacityPage, verdict } from "./page.ts";

const base = { batch: 5, record: 0.01, byte: 0.001 };
/** In multiples of `base`: accepting a request costs 4, storing 2, sending 1 and a consumer 5. */
const multiples = {
  "rf3.leader": 8,
  "rf2.leader": 7,
  "coordinator.leader": 6,
  "rf3.others": 3,
  "consumed.leader": 13,
};
const figures = new Map<string, number>();
for (const [source, multiple] of Object.entries(multiples))
  for (const probe of units) {
    const cpu = sum(units.map((unit) => base[unit] * unitsOf(probes[probe])[unit]));
    figures.set(`${source}.${probe}.data`, multiple * cpu);
  }
const model = new CapacityModel((figure) => figures.get(figure) ?? Number.NaN);

test.each([
  ["leader", 8],
  ["follower", 3],
  ["coordinator", 7],
  ["consumer", 5],
] as const)("capacity model: the fit recovers the costs of a %s", (role, multiple) => {
  const costs = model.costsOf(role, "data");
  for (const unit of units) expect(costs[unit] / base[unit]).toBeCloseTo(multiple, 3);
});

test("capacity model: the ceiling counts every role of a node", () => {
  // 5 + 10 + 10.061 microseconds at the base costs.
  const shape = { recordsPerBatch: 1_000, recordBytes: 1 };
  expect(model.ceiling("per_partition", shape, 2)).toBeCloseTo(1e9 / (25.061 * (8 + 6 + 10)), -1);
  expect(model.ceiling("per_record_coordinator", shape)).toBeCloseTo(1e9 / (25.061 * (7 + 9)), -1);
});

test("capacity model: a target without a result is neither met nor missed", () => {
  expect([1, 0.99, Number.NaN].map((margin) => verdict(margin, "modeled"))).toEqual([
    "**modeled**",
    "**missed**",
    "not run",
  ]);
});

test("capacity model: docs/capacity.md is current (bun run bench page)", async () => {
  const page = await Bun.file(new URL("../../docs/capacity.md", import.meta.url)).text();
  expect(page).toBe(updateCapacityPage(page));
});
