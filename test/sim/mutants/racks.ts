// Planted bugs in the placement of voters and copysets in racks.

import type { ScriptedBug } from "./plant.ts";

const clusterTests = "test/sim/broker/racks.system.test.ts";
const placementTests = "src/core/metadata/placement/racks.test.ts";

export const rackBugs: readonly ScriptedBug[] = [
  {
    name: "voters-ignore-racks",
    description: "the voters stay the nodes with the lowest IDs",
    edits: [
      [
        "src/core/controller/cluster_membership.ts",
        "member, rack, isAlive",
        "member, rack: null, isAlive",
      ],
    ],
    test: [clusterTests, "a controller remains .* .aabc"],
    violation: /waiting for a controller without rack a/,
  },
  {
    name: "five-voters-in-any-racks",
    description: "three of five voters are in one rack",
    edits: [["src/core/controller/voters.ts", "seats < 5", "false"]],
    test: [clusterTests, "a controller remains .* .aaabc"],
    violation: /waiting for a controller without rack a/,
  },
  {
    name: "stripes-ignore-racks",
    description: "a striped copyset has two members in one rack",
    edits: [
      [
        "src/core/metadata/placement/copyset_tables.ts",
        "ringOf(candidates); // Otherwise",
        "{ ring: ringOf(candidates).ring, group: new GroupBuilder(ringOf(candidates).ring.map((each) => ({ ...each, rack: null }))) }; // Otherwise",
      ],
    ],
    test: [placementTests, "every generated copyset is spread .per_record"],
    violation: /Property failed/,
  },
  {
    name: "replacement-ignores-racks",
    description: "a drained replica is replaced in a rack that already has one",
    edits: [
      [
        "src/core/metadata/plan/assignment.ts",
        "(members, spares, this.#locationOf)",
        "(members, spares, (machine) => ({ rack: null, machine }))",
      ],
    ],
    test: [placementTests, "every epoch is spread .* .per_partition"],
    violation: /Property failed/,
  },
  {
    name: "old-stripes-stay-crowded",
    description: "striped records that were written without a rack stay in the other racks",
    edits: [
      ["src/core/metadata/placement/balancer.ts", "isCrowded: !isPlain &&", "isCrowded: false &&"],
    ],
    test: [clusterTests, "spread when it returns .per_record_hybrid"],
    violation: /\+ +"rack-at-risk"/,
  },
];
