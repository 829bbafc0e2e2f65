// Planted bugs in the handling of stalled, slow and full disks.

import type { ScriptedBug } from "./plant.ts";

const tests = "test/sim/disk_faults.system.test.ts";
const backlogTests = "test/sim/broker/send_windows.test.ts";
const failedExpectation = /error: expect\(received\)/;

export const diskBugs: readonly ScriptedBug[] = [
  {
    name: "producer-load-waits-for-disks",
    description: "a leader waits for the producer snapshots of nodes with stalled disks",
    edits: [
      [
        "src/core/partition/producers/producer_loader.ts",
        "canRespond: isResponsive",
        "canRespond: isOnline",
      ],
    ],
    test: ["test/sim/broker/second_failure.test.ts", "whose disks are stalled"],
    violation: /\(fail\) second failure/,
  },
  {
    name: "probe-overtakes-frame",
    description: "a probe leaves before the batches that wait for the end of the turn",
    edits: [
      [
        "src/core/partition/peers/peer_channel.ts",
        "if (frame !== undefined) this.#transmit(to, frame);",
        "",
      ],
    ],
    test: ["test/sim/broker/row_frames.test.ts", "does not overtake"],
    violation: failedExpectation,
  },
  {
    name: "full-ring-drops-batches",
    description: "a follower drops the batches that do not fit in its staging ring",
    edits: [
      [
        "src/core/partition/store_backlog.ts",
        "!replication.canCharge(accountOf(from), size)",
        "batchBytes > 0",
      ],
    ],
    test: [backlogTests, "gets every batch once"],
    violation: failedExpectation,
  },
  {
    name: "lost-probe-closes-window",
    description: "a leader does not repeat a probe",
    edits: [
      [
        "src/core/replication/send_windows.ts",
        "now - window.probedAt >= this.limits.probeMs",
        "window.probed < window.sent",
      ],
    ],
    test: ["src/core/replication/leader.test.ts", "a lost probe is repeated"],
    violation: failedExpectation,
  },
  {
    name: "probe-overtakes-backlog",
    description: "a follower confirms batches that still wait for its staging ring",
    edits: [["src/core/partition/store_backlog.ts", ' && message.kind !== "window-probe"', ""]],
    test: [backlogTests, "gets every batch once"],
    violation: failedExpectation,
  },
  {
    name: "apply-waits-for-journal",
    description: "a node with a stalled disk does not apply committed metadata",
    edits: [
      [
        "src/core/raft/machine.ts",
        "this.isBypassingDisk ? this.log.last : this.journal.stable",
        "this.journal.stable",
      ],
    ],
    test: [tests, "stalled follower keeps serving"],
    violation: /timed out waiting for a response to CreateTopics/,
  },
  {
    name: "no-raft-receipts",
    description: "the controller stops sending to a member with a stalled journal",
    edits: [["src/core/raft/replication.ts", "!raft.isBypassingDisk || index === 0", "true"]],
    test: [tests, "stalled follower keeps serving"],
    violation: /"errorCode": 7,/,
  },
  {
    name: "receipt-counts-as-durable",
    description: "the controller commits entries that a follower has only in memory",
    edits: [["src/core/raft/replication.ts", "index: 0, hintIndex: index", "index"]],
    test: [tests, "count toward no quorum"],
    violation: failedExpectation,
  },
  {
    name: "impaired-disk-keeps-leading",
    description: "placement ignores that a node's disk is impaired",
    edits: [["src/core/metadata/plan/assignment.ts", "fenceImpaired(nodes)", "nodes"]],
    test: [tests, "with a slow disk delays"],
    violation: /Expected to not contain/,
  },
  {
    name: "impaired-controller-stays",
    description: "a controller with an impaired disk keeps its role",
    edits: [
      ["src/core/controller/cluster_membership.ts", "2 * healthy.length <= voters.length", "true"],
    ],
    test: [tests, "with a slow disk delays"],
    violation: /Expected: not/,
  },
  {
    name: "full-disk-not-reported",
    description: "a full disk does not count as impaired",
    edits: [["src/core/partition/disk_watch.ts", "readMs, this.#fullMs)", "readMs)"]],
    test: [tests, "with a full disk delays"],
    violation: failedExpectation,
  },
  {
    name: "slow-disks-not-compared",
    description: "a disk counts as impaired although all others are as slow",
    edits: [["src/core/controller/disk_monitor.ts", "return lead > 0;", "return true;"]],
    test: [tests, "equally slow"],
    violation: failedExpectation,
  },
  {
    name: "resign-on-slow-disks",
    description: "leaders resign in turn while all disks are slow",
    edits: [
      [
        "src/core/controller/disk_monitor.ts",
        "minCopysetOverlap(table, fast) < writeQuorum",
        "false",
      ],
    ],
    test: [tests, "equally slow"],
    violation: failedExpectation,
  },
  {
    name: "disk-relapse-not-penalized",
    description: "a disk that stalls again and again regains its leaderships as soon as before",
    edits: [["src/core/controller/disk_monitor.ts", "this.#flaps += 1", "this.#flaps = 0"]],
    test: [tests, "later after a relapse"],
    violation: failedExpectation,
  },
  {
    name: "disk-read-never-expires",
    description: "a fetch waits for a disk read that hangs",
    edits: [
      ["src/core/partition/partition.ts", "if (!this.canWaitForDisk) this.#expireDiskReads();", ""],
    ],
    test: [tests, "a disk read that hangs"],
    violation: /timed out waiting for a response to Fetch/,
  },
  {
    name: "coordinator-waits-for-stalled-disk",
    description: "an offset commit waits for the stalled disk of its only replica",
    edits: [
      [
        "src/core/coordinator/runtime/shard_log.ts",
        "this.#staged > 0 || this.#awaitsCommit",
        "false",
      ],
    ],
    test: [tests, "an offset commit fails"],
    violation: /timed out waiting for a response to OffsetCommit/,
  },
  {
    name: "cpu-wait-blames-disk",
    description: "the time that a node waits for a CPU counts as a wait for its journal",
    edits: [["src/core/controller/cluster_membership.ts", "- this.#cpuWaitMs", ""]],
    test: [tests, "short of CPU"],
    violation: failedExpectation,
  },
];
