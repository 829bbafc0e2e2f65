// Planted bugs that make a node misreport an outage.

import type { ScriptedBug } from "./plant.ts";

const tests = "test/sim/availability.system.test.ts";
const status = "src/core/metadata/image/partition_status.ts";
const availability = "src/core/broker/health/availability.ts";

export const availabilityBugs: readonly ScriptedBug[] = [
  {
    name: "blocked-failover-has-leader",
    description: "Metadata names a leader that has too few replicas to seal the epoch",
    edits: [[status, "if (onlineCount < needed)", "if (false)"]],
    test: [tests, "a failover without enough replicas"],
    violation: /Expected: -1/,
  },
  {
    name: "stalled-failover-not-reported",
    description: "a failover that never completes counts as available while all nodes are online",
    edits: [
      [availability, "if (isRecovering) failovers.sinceOpen += 1;", "if (isRecovering) continue;"],
    ],
    test: [tests, "the replication ports are blocked"],
    violation: /reported as available/,
  },
  {
    name: "isolated-node-leads",
    description: "a node whose replication port is blocked keeps its partitions and coordinators",
    edits: [["src/core/metadata/placement/node_roles.ts", " || node.isIsolated", ""]],
    test: [tests, "a blocked replication port does not stop transactions"],
    violation: /Expected to not contain/,
  },
  {
    name: "isolation-not-confirmed",
    description: "a node counts as isolated although its peers are only busy",
    edits: [["src/core/controller/isolation_monitor.ts", " && isConfirmed", ""]],
    test: [tests, "its peers are too busy to respond"],
    violation: /error: isolated/,
  },
  {
    name: "leader-faults-not-reported",
    description: "health counts only the partitions that the metadata shows as unavailable",
    edits: [[status, "faults.isDiskFailing && ", "false && "]],
    test: [tests, "a sole replica's disk is full"],
    violation: /reported as available/,
  },
  {
    name: "stale-node-states-trusted",
    description: "a node without a controller counts the nodes of its last metadata as online",
    edits: [
      [
        status,
        "const { stopped, unreachable } = observations.controller;",
        "const [stopped, unreachable] = [[], []];",
      ],
    ],
    test: [tests, "per_partition, three of five nodes crash"],
    violation: /reported as available/,
  },
  {
    name: "greetings-ignored",
    description: "a node without a controller hides the leaders that still serve",
    edits: [["src/core/controller/controller.ts", "this.#reachability.onGreeting(from);", ""]],
    test: [tests, "keeps serving without a controller"],
    violation: /hidden although it serves/,
  },
  {
    name: "resigning-leaders-not-reported",
    description: "a partition counts as available while its leaders resign one after another",
    edits: [[availability, "count >= repeatedFailoversMin", "false"]],
    test: [tests, "drops large messages"],
    violation: /reported as available/,
  },
  {
    name: "cut-off-node-names-itself",
    description: "a node that is cut off stays the leader in its Metadata responses",
    edits: [[status, "return mayBeDeposed ?", "return false ?"]],
    test: [tests, "cut off names no leader.*data"],
    violation: /toMatchObject/,
  },
  {
    name: "lost-majority-reported-late",
    description: "a node waits for six election timeouts although no election can succeed",
    edits: [["src/core/controller/reachability.ts", "missing.size === 0 ||", "true ||"]],
    test: [tests, "a majority that crashes"],
    violation: /Expected: < 100/,
  },
  {
    name: "stopped-broker-stays-listed",
    description: "a broker stays in Metadata although it led nothing when it stopped",
    edits: [
      [
        availability,
        "(this.#deposedAt.get(each.node) ?? -Infinity)",
        "(this.#deposedAt.get(each.node) ?? now)",
      ],
    ],
    test: [tests, "after a clean shutdown"],
    violation: /toBeWithin/,
  },
];
