// Planted bugs that let a restored, missing or copied disk harm other nodes (ADR 130).

import type { PlantedBug } from "./plant.ts";

const small = { nodes: 3, faults: "", workloads: "", bucket: 0, durationMs: 500 };
const failure = { ...small, diskMistakes: "restoreAndFailure", replicationFactor: 3 };

export const diskMistakeBugs: readonly PlantedBug[] = [
  {
    name: "restarted-replica-ends-epoch",
    description: "a recovery trusts the absences of a node that has just restarted",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "!response.limbo, response.isProven",
        "!response.limbo, true",
      ],
    ],
    violation: /replica-conflict|changed from|were lost|fell/,
    overrides: { ...small, diskMistakes: "restoreAfterPowerCut", replicationFactor: 2 },
  },
  {
    name: "seal-row-claims-proof",
    description: "a restarted node's response to a seal travels in a row, which implies a proof",
    edits: [["src/core/partition/peers/row_frames.ts", "&& !limbo && isProven", "&& !limbo"]],
    violation: /replica-conflict|changed from|were lost|fell/,
    overrides: { ...small, upgrade: 0, diskMistakes: "restoreAfterPowerCut", replicationFactor: 2 },
  },
  {
    name: "in-sync-without-proof",
    description: "a restarted node is in the ISR before it has compared its replicas",
    edits: [["src/core/replication/replicator.ts", "return count === 0;", "return true;"]],
    violation: /from before its start/,
    overrides: { ...small, upgrade: 0, diskMistakes: "restore" },
  },
  {
    name: "leader-vouches-for-restored-disk",
    description: "a leader relies on what a follower acknowledged before its restart",
    edits: [
      [
        "src/core/replication/leader.ts",
        "this.missed.set(node, { from, to, isReported, firstAt: -Infinity, mark: unsent });",
        "",
      ],
    ],
    violation: /from before its start/,
    overrides: { ...small, upgrade: 0, strategy: "per_partition", diskMistakes: "restore" },
  },
  {
    name: "producer-load-passes-offline-batches",
    description: "a leader builds producer state without the batches that only an offline node has",
    edits: [
      [
        "src/core/partition/producers/producer_loader.ts",
        'replay.pageOf(node)?.evidence === "proven"',
        'replay.pageOf(node)?.evidence.endsWith("proven") === true',
      ],
    ],
    violation: /producer state from|T[1-4]|duplicate or reordered|as out of order/,
    overrides: { ...failure, strategy: "per_partition", workloads: "transactions" },
  },
  {
    name: "rebuild-drops-offline-batches",
    description: "a rebuild ends without the batches that only the offline node has",
    edits: [
      [
        "src/core/replication/replicator.ts",
        "this.repair.isPending(slot)",
        "(this.repair.isPending(slot) && !new Map(this.repair.awaitedNodes()).has(slot))",
      ],
    ],
    violation: /records-missing|N4|stuck: final read|from before its start/,
    overrides: { ...failure, nodes: 4, strategy: "per_partition" },
  },
  {
    name: "match-index-never-falls",
    description: "the controller does not resend the entries that a restored node has lost",
    edits: [
      [
        "src/core/raft/replication.ts",
        "progress.restartAt(Math.min(reply.hintIndex, reply.index))",
        "void 0",
      ],
    ],
    violation: /liveness/,
    overrides: { ...small, diskMistakes: "restore" },
  },
  {
    name: "empty-directory-replaces-disk",
    description: "a node registers with an empty directory, and locks out its own disk",
    edits: [
      [
        "src/core/metadata/plan/plan_nodes.ts",
        "existing === undefined || existing.memberId === diskId) return null",
        "true) return null",
      ],
    ],
    violation: /registered with a wrong disk/,
    overrides: { ...small, diskMistakes: "unmountedVolume" },
  },
  {
    name: "restarted-voter-decides-election",
    description: "a restored voter and a lagging one elect a controller without the third",
    edits: [["src/core/raft/rollback.ts", " && !unverified.has(member)", ""]],
    violation: /metadata.diverged/,
    overrides: { ...small, diskMistakes: "restoreAfterPowerCut" },
  },
  {
    name: "truncate-committed-batches",
    description: "a replica follows a seal that ends below its high watermark",
    edits: [
      ["src/core/partition/conflicts.ts", "return isReported ? null : next.start;", "return null;"],
    ],
    violation: /below its high watermark/,
    overrides: { ...small, diskMistakes: "restoreDuringOutage", replicationFactor: 2 },
  },
];
