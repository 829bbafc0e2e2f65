// Planted bugs in the write quorum floor, spares, limbo of single partitions and unclean elections.

import type { ScriptedBug } from "./plant.ts";

const quorumTests = "test/sim/broker/write_quorum.test.ts";
const uncleanTests = "test/sim/broker/unclean_election.test.ts";
const reconfigurationTests = "test/sim/broker/reconfiguration.test.ts";
const memberTests = "src/core/replication/member.test.ts";
const violation = /error: (expect\(received\)|never true)/;

export const quorumBugs: readonly ScriptedBug[] = [
  {
    name: "no-majority-floor",
    description: "the write quorum is min.insync.replicas, even below a majority",
    edits: [["src/core/metadata/image/topics.ts", "configs.hasMajorityFloor ?", "false ?"]],
    test: [quorumTests, "survives the loss of the leader"],
    violation,
  },
  {
    name: "failed-batch-completes-request",
    description: "a batch that failed early is counted again when it commits",
    edits: [["src/core/broker/produce/pending_produce.ts", "this.#isAbandoned = true;", ""]],
    test: [quorumTests, "does not complete its request"],
    violation,
  },
  {
    name: "append-with-old-configs",
    description: "an idle leader appends with the durability from before a config change",
    edits: [
      [
        "src/core/partition/partition.ts",
        "this.roles.started; this.roles.applyConfigs(slot);",
        "this.roles.started;",
      ],
    ],
    test: [reconfigurationTests, "a sole replica syncs the next write"],
    violation,
  },
  {
    name: "store-with-old-configs",
    description: "an idle follower acknowledges with the durability from before a config change",
    edits: [["src/core/partition/partition.ts", "this.roles.applyConfigs(message.slot);", ""]],
    test: [reconfigurationTests, "followers sync the next write"],
    violation,
  },
  {
    name: "no-spares",
    description: "recovery waits for an offline member instead of using a spare",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "const spares = this.chooseSpares(members, storedOn, effects)",
        "const spares = []",
      ],
    ],
    test: [quorumTests, "two replicas survive a failed node"],
    violation,
  },
  {
    name: "spares-not-recorded",
    description: "the seal does not name the spares",
    edits: [["src/core/replication/epoch_recovery.ts", "spares: [...spares],", "spares: [],"]],
    test: [quorumTests, "members repair from the spare"],
    violation,
  },
  {
    name: "repair-ignores-spares",
    description: "repair neither asks spares nor runs on them",
    edits: [
      ["src/core/replication/repair_window.ts", "of spares?.nodes ?? [])", "of [])"],
      ["src/core/replication/repair.ts", "replicaNodesOf(window.range.placement)", "pending"],
    ],
    test: [quorumTests, "members repair from the spare"],
    violation,
  },
  {
    name: "spare-not-repaired",
    description: "a spare that lost its disk does not copy its batches again",
    edits: [
      [
        "src/core/replication/repair_task.ts",
        "return spares?.nodes.includes(node) === true ? spares.from : Infinity;",
        "return Infinity;",
      ],
    ],
    test: [quorumTests, "a spare that lost its disk"],
    violation,
  },
  {
    name: "spare-not-assigned",
    description: "a spare deletes its batches when it leaves the placement",
    edits: [
      [
        "src/contracts/log/epochs.ts",
        "hasReplica(placement, node);",
        "placement.table.members.includes(node);",
      ],
    ],
    test: [quorumTests, "reads reach the spare"],
    violation,
  },
  {
    name: "late-spare-unused",
    description: "recovery does not use a node that returned after it began",
    edits: [["src/core/replication/epoch_recovery.ts", " || this.needsNewSpares(count)", ""]],
    test: [quorumTests, "returns during the failover"],
    violation,
  },
  {
    name: "spare-with-stale-metadata",
    description: "a spare stores a batch that its next metadata may delete",
    edits: [["src/core/replication/member.ts", "if (!isRecoveryKnown &&", "if (false &&"]],
    test: [memberTests, "a spare stores nothing"],
    violation,
  },
  {
    name: "quorum-lowered-unasked",
    description: "recovery without a spare settles for a majority, although the topic needs more",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "Math.max(majority, this.epochs.placement.writeQuorum)",
        "majority",
      ],
    ],
    test: [quorumTests, "a lower min.insync.replicas ends the wait"],
    violation,
  },
  {
    name: "lowered-quorum-not-recorded",
    description: "the seal keeps a write quorum that its last batches do not have",
    edits: [["src/core/metadata/image/image.ts", "? 1 : seal.writeQuorum", "? 1 : 0"]],
    test: [quorumTests, "a lower min.insync.replicas ends the wait"],
    violation,
  },
  {
    name: "quorum-lowered-below-majority",
    description: "recovery seals with a single replica",
    edits: [["src/core/replication/epoch_recovery.ts", "Math.max(majority, ", "Math.max(1, "]],
    test: [quorumTests, "below a majority"],
    violation,
  },
  {
    name: "resigns-without-successor",
    description: "a leader resigns although no other could commit, which stops consumers",
    edits: [["src/core/replication/leader.ts", "if (surplus < 0) {", "if (surplus < -9) {"]],
    test: [quorumTests, "serves reads without a follower"],
    violation,
  },
  {
    name: "limbo-waits-for-every-partition",
    description: "one stuck partition keeps its node in limbo",
    edits: [
      ["src/core/replication/replicator.ts", "if (!isStalled) return false;", "return false;"],
    ],
    test: [quorumTests, "holds up neither"],
    violation,
  },
  {
    name: "limbo-gap-forgotten",
    description: "a restart ends the limbo of an unrepaired partition",
    edits: [
      ["src/core/replication/replicator.ts", "this.member.enterLimbo(slot, limboEpoch);", ""],
    ],
    test: [quorumTests, "holds up neither"],
    violation,
  },
  {
    name: "unclean-waits-for-abandoned",
    description: "recovery still waits for abandoned nodes",
    edits: [
      ["src/core/replication/epoch_recovery.ts", "abandoned?.includes(node) === true", "false"],
    ],
    test: [uncleanTests, "resumes with the survivor"],
    violation,
  },
  {
    name: "epoch-reported-without-leader",
    description: "Metadata reports the new epoch before its leader, so consumers skip validation",
    edits: [["src/core/broker/api/admin.ts", "leaderEpoch(epoch - 1)", "epoch"]],
    test: [uncleanTests, "raises the leader epoch"],
    violation,
  },
  {
    name: "unclean-without-delay",
    description: "the config elects as soon as a failover is blocked",
    edits: [["src/core/partition/unclean_elections.ts", "waitedMs < delayMs || ", ""]],
    test: [uncleanTests, "after 30 s"],
    violation,
  },
  {
    name: "unclean-without-config",
    description: "every topic gets automatic unclean elections",
    edits: [["src/core/partition/unclean_elections.ts", " || !topic.allowsUncleanElection", ""]],
    test: [uncleanTests, "without the config"],
    violation,
  },
  {
    name: "diverged-high-watermark-kept",
    description: "a returning replica keeps a high watermark of truncated records",
    edits: [["src/core/replication/member.ts", "replica.highWatermark = committed;", "void 0;"]],
    test: [uncleanTests, "never used again"],
    violation,
  },
  {
    name: "diverged-high-watermark-restored",
    description: "a restart brings a truncated high watermark back",
    edits: [
      [
        "src/core/replication/member.ts",
        "before === undefined && highWatermark <= divergedTo",
        "false",
      ],
    ],
    test: [uncleanTests, "never used again"],
    violation,
  },
  {
    name: "deposed-leader-passes-end",
    description: "a replica accepts commits beyond the end of an unclean epoch",
    edits: [["src/core/replication/member.ts", "next?.start ?? Infinity", "Infinity"]],
    test: [memberTests, "beyond the end of an unclean"],
    violation,
  },
  {
    name: "stale-high-watermark-in-seal",
    description: "a replica reports the high watermark of an older epoch to recovery",
    edits: [["src/core/replication/member.ts", "isBehind ? offset(0)", "false ? offset(0)"]],
    test: [memberTests, "reports no high watermark"],
    violation,
  },
  {
    name: "reads-wait-for-abandoned",
    description: "consumers stop at records that only abandoned nodes have",
    edits: [["src/core/partition/coverage.ts", "abandoned === undefined ? nodes", "true ? nodes"]],
    test: [uncleanTests, "continue past records"],
    violation,
  },
  {
    name: "deposed-leader-trims",
    description: "a trim beyond the end of an unclean epoch is applied",
    edits: [["src/core/metadata/plan/plan_trims.ts", "return isCommitted &&", "return"]],
    test: [uncleanTests, "cannot trim beyond"],
    violation: /only committed records are trimmed/,
  },
];
