// Planted bugs that only the liveness mode finds, because the cluster recovers once the faults end.

import type { PlantedBug } from "./plant.ts";

const oneNode = {
  nodes: 3,
  replicationFactor: 3,
  writeQuorum: 2,
  partitions: 3,
  strategy: "per_partition",
  durability: "fsync",
  earlyFaults: 0,
  faults: "",
  workloads: "",
  bucket: 0,
  durationMs: 400,
  outage: "nodes",
  outageFaults: "dead",
  outageMs: 300,
};
const oneRack = { ...oneNode, outage: "rack", rackOrder: "grouped" };
const oneMachine = { ...oneRack, outage: "machine", racks: 0, nodes: 6 };

export const outageBugs: readonly PlantedBug[] = [
  {
    name: "outage-without-floor",
    description: "with min.insync.replicas=1, a failover waits for the dead leader",
    edits: [["src/core/metadata/image/topics.ts", "configs.hasMajorityFloor ?", "false ?"]],
    violation: /no progress during the outage/,
    overrides: { ...oneNode, writeQuorum: 1 },
  },
  {
    name: "outage-without-spares",
    description: "with two replicas, a failover waits for the dead one to store the last batches",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "this.chooseSpares(members, storedOn, effects)",
        "[]",
      ],
    ],
    violation: /no progress during the outage/,
    overrides: { ...oneNode, replicationFactor: 2, thinkMs: 10 },
  },
  {
    name: "outage-with-voters-in-one-rack",
    description: "the voters stay the nodes with the lowest IDs",
    edits: [
      [
        "src/core/controller/cluster_membership.ts",
        "member, rack, isAlive",
        "member, rack: null, isAlive",
      ],
    ],
    violation: /liveness: .*the voters/,
    overrides: { ...oneRack, nodes: 4 },
  },
  {
    name: "outage-with-stripes-in-one-rack",
    description: "a striped copyset has two members in one rack",
    edits: [
      [
        "src/core/metadata/placement/copyset_tables.ts",
        "ringOf(candidates); // Otherwise",
        "{ ring: ringOf(candidates).ring, group: new GroupBuilder(ringOf(candidates).ring.map((each) => ({ ...each, rack: null }))) }; // Otherwise",
      ],
    ],
    violation: /placement: events/,
    overrides: { ...oneRack, nodes: 6, strategy: "per_record_coordinator" },
  },
  {
    name: "outage-with-voters-on-one-machine",
    description: "the controller chooses the voters as if each node had its own machine",
    edits: [
      [
        "src/core/controller/cluster_membership.ts",
        "machine, member, rack",
        "machine: node, member, rack",
      ],
    ],
    violation: /liveness: .*voters/,
    overrides: oneMachine,
  },
  {
    name: "outage-with-replicas-on-one-machine",
    description: "a copyset has two members on one machine",
    edits: [
      [
        "src/core/metadata/placement/copyset_tables.ts",
        "? [afterLeader - 1] : []",
        "? [afterLeader - 1, afterLeader].filter((i) => i < ring.length) : []",
      ],
    ],
    violation: /placement: events/,
    overrides: oneMachine,
  },
  {
    name: "outage-with-stripes-on-one-machine",
    description: "a striped copyset has two members on one machine",
    edits: [
      [
        "src/core/metadata/placement/copyset_tables.ts",
        "ringOf(candidates); // Otherwise",
        "{ ring: ringOf(candidates).ring, group: new GroupBuilder(ringOf(candidates).ring.map((each) => ({ ...each, machine: each.node }))) }; // Otherwise",
      ],
    ],
    violation: /placement: events/,
    overrides: { ...oneMachine, strategy: "per_record_coordinator" },
  },
  {
    name: "outage-with-stalled-leader",
    description: "a node with a stalled disk keeps its leaderships",
    edits: [["src/core/metadata/plan/assignment.ts", "fenceImpaired(nodes)", "nodes"]],
    violation: /failover: node \d still leads/,
    overrides: { ...oneNode, outageFaults: "stalled" },
  },
  {
    name: "proposal-waits-for-former-controller",
    description: "a node keeps waiting for a controller that was cut off and replaced",
    edits: [["src/core/controller/proposals.ts", "now + formerControllerWaitMs", "Infinity"]],
    violation: /no progress during the outage/,
    overrides: { ...oneNode, outageFaults: "oneWay", workloads: "topicChurn", thinkMs: 10 },
  },
];
