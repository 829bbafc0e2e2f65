// Planted bugs in the leases of HTTP polls.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const leases = "src/core/coordinator/consumer/leases.ts";
const calm = { nodes: 1, durationMs: 4000, thinkMs: 30, faults: "", workloads: "httpPolls" };

export const leaseBugs: readonly PlantedBug[] = [
  {
    name: "lease-granted-twice",
    description: "a leased partition counts as free",
    edits: [[leases, " || this.tokenOf(index) !== null", ""]],
    violation: /two owners: H1 lease \d+ and H1 lease/,
    overrides: calm,
  },
  {
    name: "leased-partition-revoked",
    description: "the HTTP member gives up a partition that is still leased",
    edits: [[leases, "partitions: this.leased()", "partitions: []"]],
    violation: /two owners: .*H1 lease|H3: the acknowledgment/,
    overrides: calm,
  },
  {
    name: "lease-commits-its-end",
    description: "a lease commits its records before they are acknowledged",
    edits: [[leases, 'this.commit(ranges, "start", ', 'this.commit(ranges, "end", ']],
    violation: /H2/,
    overrides: calm,
  },
  {
    name: "lease-at-stale-offset",
    description: "a poll leases records that another one has acknowledged since it read them",
    edits: [
      [leases, "table.freeOffsetOf(partition) === start", "table.freeOffsetOf(partition) !== null"],
    ],
    violation: /H3: .* which was acknowledged/,
    overrides: calm,
  },
  {
    name: "lease-never-expires",
    description: "an abandoned lease blocks its partitions",
    edits: [[leases, "remainingMs > 0 && ", ""]],
    violation: /H4/,
    overrides: calm,
  },
];

function scripted(
  name: string,
  description: string,
  edit: PlantedBug["edits"][number],
  test: string,
): ScriptedBug {
  return {
    name,
    description,
    edits: [edit],
    test: ["test/sim/broker/leases.test.ts", test],
    violation: /error: expect\(received\)/,
  };
}

export const scriptedLeaseBugs: readonly ScriptedBug[] = [
  scripted(
    "expired-lease-ends-its-successor",
    "a late acknowledgment ends the lease of another poll",
    [leases, "table.tokenOf(partition) === token", "table.tokenOf(partition) !== null"],
    "only its own token",
  ),
  scripted(
    "release-commits-its-end",
    "a released lease commits its records",
    [leases, 'table.commit(ranges, "start")', 'table.commit(ranges, "end")'],
    "only its own token",
  ),
  scripted(
    "leased-member-leaves",
    "a member without requests leaves although it has a lease",
    [leases, "table.leased().length > 0", "false"],
    "stays while it has a lease",
  ),
  scripted(
    "failover-forgets-http-member",
    "a new coordinator lets the session of the HTTP member expire",
    ["src/core/coordinator/coordinator.ts", "this.leases.resume(writer);", ""],
    "a restart keeps",
  ),
];
