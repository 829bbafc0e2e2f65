// A paced load on one topic of each copyset strategy, with occasional records of up to 1 MB, which a
// mirror copies to one more node. Both clusters must have every acknowledged record.

import { ok } from "node:assert/strict";
import { copysetStrategies } from "../../../../src/contracts/log/copyset.ts";
import { waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";
import { startLoad } from "./records.ts";
import { Standby } from "./standby.ts";

/**
 * With the default rest, each partition gets a large record every minute. In all, that is about 2 Mbit/s,
 * which one connection carries at 65 ms with 1% loss.
 */
const largeInterval = 200;

export async function startLargeRecords(fixture: Fixture): Promise<Workload> {
  const loads = await Promise.all(
    copysetStrategies.map((strategy) =>
      startLoad(fixture, `records-${strategy}`, {
        configs: { "pyralog.copyset.strategy": strategy },
        recordsPerStep: 1,
        largeInterval,
      }),
    ),
  );
  const topics = loads.map(({ topic }) => topic);
  const standby = await Standby.start(fixture, topics);
  return {
    topics,
    applications: standby.applications,
    async waitForProgress() {
      const acked = () => loads.flatMap((load) => load.acked());
      await Promise.all([
        waitForGrowth("every partition accepts records", acked),
        standby.waitForProgress(),
      ]);
    },
    async finish() {
      const sizes = await Promise.all(loads.map((load) => load.finish()));
      const large = sizes.map((each) => each.filter((bytes) => bytes > 500_000).length);
      ok(!large.includes(0), "a topic has no large record");
      const summary = `${sizes.flat().length} records read back in order, with ${large.join(", ")} large ones`;
      await standby.waitForEndsOf(fixture.access);
      return `${summary}; ${await standby.finish()}`;
    },
  };
}
