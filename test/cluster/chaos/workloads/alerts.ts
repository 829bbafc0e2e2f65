// Prometheus evaluates the shipped alerts. A lost rack and a frozen disk must raise theirs, and no other
// critical alert may fire. Firing takes minutes, so without the size `firingAlerts`, pending is enough.

import { ok } from "node:assert/strict";
import { Prometheus } from "../../../harness/tools/monitoring.ts";
import { type Member, ports } from "../cluster/members.ts";
import { waitFor } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

const expected: Readonly<Record<string, string>> = {
  rack: "PyralogNodeDown",
  freeze: "PyralogDiskImpaired",
};
const targetOf = ({ host }: Member): string => `${host}:${ports.http}`;

export async function startAlerts({ members, plan, tasks, cleanup }: Fixture): Promise<Workload> {
  const prometheus = cleanup.use(await Prometheus.start(members.all.map(targetOf)));
  const fired = new Set<string>();
  tasks.repeat("the check of alerts", 1000, async () => {
    for (const { labels } of await prometheus.query('ALERTS{alertstate="firing"}')) {
      const { alertname = "", severity } = labels;
      ok(
        severity !== "critical" || Object.values(expected).includes(alertname),
        `${alertname} fired`,
      );
      fired.add(alertname);
    }
  });
  const waitForSeries = (query: string, count: number, timeoutMs = 90_000) => {
    const hasCount = async () => (await prometheus.query(query)).length === count;
    return waitFor(`${query} has ${count} series`, hasCount, timeoutMs);
  };
  async function afterFault(): Promise<void> {
    await waitForSeries("pyralog_health_status == 0", members.all.length);
    await waitForSeries("pyralog_active_controller == 1", 1);
    await waitForSeries('ALERTS{severity="critical"}', 0);
  }
  await afterFault();
  return {
    async duringFault(fault, victims) {
      const name = expected[fault];
      if (name === undefined) return;
      const mustFire = Boolean(plan.sizes.firingAlerts) && !fired.has(name);
      const labels = `alertname="${name}",instance=~"${victims.map(targetOf).join("|")}"`;
      const query = `ALERTS{${labels}${mustFire ? ',alertstate="firing"' : ""}}`;
      await Promise.all([
        waitForSeries(query, victims.length, 240_000),
        Bun.sleep(mustFire ? 60_000 : 0),
      ]);
      if (fault === "rack") await waitForSeries('ALERTS{alertname="PyralogUnderReplicated"}', 1);
    },
    afterFault,
    finish: async () => `alerts that fired: ${[...fired].join(", ") || "none"}`,
  };
}
