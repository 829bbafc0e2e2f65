// Keeps replicas moving during faults. Of every six rounds, two have a drain and two the rebalance that
// fills the node again. A move starts before its first fault, and must complete after its second.

import type { RebalanceDescription } from "../../../../src/api/http/app.ts";
import { Random } from "../payload.ts";
import { waitFor } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

export async function startMoves({ access, members, seed }: Fixture): Promise<Workload> {
  const random = new Random(seed, 7);
  let member = random.pick(members.all);
  let count = 0;
  return {
    async beforeFault(round) {
      if (round % 6 === 0) await access.setDrained(member, true);
      if (round % 6 !== 2) return;
      await access.setDrained(member, false);
      await access.http("admin", "POST /v1/cluster/rebalance");
    },
    async afterFault(round) {
      if (round % 6 === 1)
        await access.waitForNode(member.id, "empty", (node) => node.replicaCount === 0);
      if (round % 6 !== 3) return;
      await access.waitForNode(
        member.id,
        "in use",
        (node) => node.replicaCount > 0 && node.leaderCount > 0,
      );
      await waitFor("the rebalance completes", async () => {
        const rebalance = await access.get<RebalanceDescription>("/v1/cluster/rebalance");
        return rebalance.state === "completed" || rebalance;
      });
      [member, count] = [random.pick(members.all), count + 1];
    },
    async finish() {
      // The further nodes of a machine must take part.
      for (const id of members.all.flatMap(({ nodes }) => nodes.slice(1)))
        await access.waitForNode(id, "in use", (node) => node.replicaCount > 0);
      return `${count} drains and rebalances`;
    },
  };
}
