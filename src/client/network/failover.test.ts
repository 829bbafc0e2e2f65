import { expect, test } from "bun:test";
import { activeNow } from "./clock.ts";
import type { Connection } from "./connection.ts";
import { Failover, type Role } from "./failover.ts";

/** Returns the roles whose overdue connection to node "a" is closed after a partition has left it. */
async function abandonedRoles(live: readonly string[]): Promise<Role[]> {
  const abandoned = new Set<Role>();
  const connections = (["leader", "coordinator", "locks"] as const).map((role) => {
    const fields = { address: "a", isOverdue: true, waitingSince: activeNow(), receivedAt: 0 };
    // proof: these are all the members that Failover uses
    const connection = { ...fields, abandon: () => void abandoned.add(role) } as Connection;
    return { role, connection };
  });
  const failover = new Failover({
    connections: () => connections,
    addresses: () => ["a", "b"],
    lookUpRoles: () => Promise.resolve(live),
  });
  failover.recordLoss("leader", "a");
  for (const { connection } of connections) failover.check(connection);
  await Bun.sleep(0);
  return [...abandoned];
}

test("failover: a queue worker stays with a slow node, and leaves a failed one", async () => {
  expect(await abandonedRoles(["a", "b"])).toEqual(["leader"]);
  expect(await abandonedRoles(["b"])).toEqual(["leader", "coordinator", "locks"]);
});
