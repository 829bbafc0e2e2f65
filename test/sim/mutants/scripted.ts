// Planted bugs that need an exact order of events. Each names the test that scripts that order,
// so it needs no seed.

import { bugNamed } from "./catalog.ts";
import { diskBugs } from "./disks.ts";
import { availabilityBugs } from "./availability.ts";
import { idempotencyKeyBugs } from "./idempotency_keys.ts";
import { scriptedKeyReadBugs } from "./key_reads.ts";
import { scriptedErasureBugs } from "./erasure.ts";
import { leavingBugs } from "./leaving.ts";
import type { ScriptedBug } from "./plant.ts";
import { quorumBugs } from "./quorum.ts";
import { scriptedLeaseBugs } from "./leases.ts";
import { scriptedMirrorBugs } from "./mirror.ts";
import { scriptedJobBugs } from "./jobs.ts";
import { scriptedShareBugs } from "./share.ts";
import { pauseBugs } from "./pauses.ts";
import { scriptedRemoteBugs } from "./remote_storage.ts";
import { scriptedStripingBugs } from "./striping.ts";
import { rackBugs } from "./racks.ts";
import { scriptedClusterBugs } from "./cluster.ts";
import { scriptedConsumerGroupBugs } from "./consumer_groups.ts";
import { scriptedCompactionBugs } from "./compaction.ts";
import { scriptedReplicationBugs } from "./replication.ts";
import { scriptedRaftBugs } from "./raft.ts";
import { scriptedDelayBugs } from "./delays.ts";

const coordinatorTests = "test/sim/broker/transaction_coordinator.test.ts";
const ringTests = "test/sim/scaling/failure_detection.test.ts";
const transcriptTests = "test/sim/transcripts/transcripts.test.ts";
const order = "src/core/coordinator/transaction/message_order.ts";

/** A simulator's bug that is too harmful to depend on a seed. */
function alsoScripted(name: string, ...test: ScriptedBug["test"]): ScriptedBug {
  return { ...bugNamed(name), test, violation: /error: expect\(received\)/ };
}

export const scriptedBugs: readonly ScriptedBug[] = [
  ...availabilityBugs,
  ...quorumBugs,
  ...rackBugs,
  ...scriptedStripingBugs,
  ...diskBugs,
  ...pauseBugs,
  ...leavingBugs,
  ...scriptedClusterBugs,
  ...scriptedCompactionBugs,
  ...scriptedConsumerGroupBugs,
  ...scriptedReplicationBugs,
  ...scriptedRaftBugs,
  ...scriptedRemoteBugs,
  ...scriptedMirrorBugs,
  ...scriptedShareBugs,
  ...scriptedJobBugs,
  ...scriptedKeyReadBugs,
  ...scriptedErasureBugs,
  ...scriptedLeaseBugs,
  ...scriptedDelayBugs,
  ...idempotencyKeyBugs,
  alsoScripted(
    "unsynced-transactions",
    "test/sim/broker/read_committed.test.ts",
    "waits for its sync",
  ),
  alsoScripted(
    "abort-outlives-its-marker",
    "test/sim/broker/read_committed.test.ts",
    "is not listed",
  ),
  alsoScripted(
    "reassignment-without-chunks",
    "test/sim/broker/compaction_faults.system.test.ts",
    "a drain waits",
  ),
  alsoScripted("commit-with-all", transcriptTests, "1_write"),
  alsoScripted("keep-orphans", transcriptTests, "2_seal"),
  alsoScripted("truncate-at-high-watermark", transcriptTests, "3_recovery"),
  alsoScripted("repair-skips-first-batch", transcriptTests, "4_repair"),
  alsoScripted("trust-a-lossy-restart", transcriptTests, "5_lost_disk"),
  alsoScripted("barrier-without-quorum", "test/sim/controller.test.ts", "a barrier"),
  {
    name: "snapshot-of-uncommitted-metadata",
    description: "a metadata snapshot includes uncommitted entries",
    edits: [
      ["src/core/controller/snapshots.ts", "raft, index), header", "raft, raft.last), header"],
    ],
    test: ["src/core/controller/controller.test.ts", "a snapshot of the committed state"],
    violation: /toBeUndefined/,
  },
  {
    name: "removed-replica-reports-absent",
    description: "a replica that is removed during a read reports the batch as absent",
    edits: [
      [
        "src/core/replication/member_reads.ts",
        'if (epochs === undefined) return { kind: "unknown" };',
        'if (epochs === undefined) return { kind: outcome.kind === "ok" ? "unknown" : "absent" };',
      ],
    ],
    test: ["src/core/replication/member.test.ts", "unknown if the replica was removed"],
    violation: /\+ +"kind": "absent"/,
  },
  {
    name: "chunk-read-outlives-a-move",
    description: "a chunk counts as lost although it moved to a replica that had already responded",
    edits: [
      [
        "src/core/partition/compaction/chunk_replicas.ts",
        "if (hasMoved(",
        "if (false && hasMoved(",
      ],
    ],
    test: ["test/sim/broker/compaction_faults.system.test.ts", "moves while a read asks"],
    violation: /\+ +"absent"/,
  },
  {
    name: "snapshot-search-outlives-a-move",
    description: "a new replica's response from before its pull counts after the move",
    edits: [
      [
        "src/core/partition/producers/snapshot_search.ts",
        "if (hasMoved(before, all))",
        "if (false)",
      ],
    ],
    test: ["test/sim/broker/producer_trims.test.ts", "moved while it searched"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "snapshot-search-keeps-its-request-id",
    description: "a response that is in flight during a move counts after the move",
    edits: [
      [
        "src/core/partition/producers/snapshot_search.ts",
        "request.end();\n    responses.clear();\n    sentAt.clear();\n    request = peers.requests.open(plan);",
        "responses.clear();\n    sentAt.clear();",
      ],
    ],
    test: ["test/sim/broker/producer_trims.test.ts", "from before a move that arrives after it"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "snapshot-search-skips-impaired-replica",
    description: "a load continues without the snapshot that only an impaired replica has",
    edits: [["src/core/partition/producers/snapshot_search.ts", " && !isImpairedAwaited", ""]],
    test: ["test/sim/broker/producer_trims.test.ts", "may have the only snapshot"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "request-ids-repeat-after-restart",
    description: "a response to the previous process is taken for one to a new request",
    edits: [
      ["src/core/partition/peers/peer_requests.ts", "settings.bootId + this.#count", "this.#count"],
    ],
    test: ["test/sim/broker/replication.test.ts", "a lookup of the previous process"],
    violation: /\+ +"offset": -1/,
  },
  {
    name: "acks-outlive-registration",
    description: "earlier acknowledgments still count after their sender lost data",
    edits: [
      [
        "src/core/replication/leader.ts",
        "if (position >= 0) entry.acks &= ~(1 << position);",
        "void position;",
      ],
    ],
    test: ["src/core/replication/leader.test.ts", "from before a member's restart"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "interrupted-reset-not-written",
    description: "startup discards the log that a snapshot replaced, but leaves it in the journal",
    edits: [
      ["src/core/raft/machine.ts", "if (log === null) this.journal", "if (false) this.journal"],
    ],
    test: ["src/core/controller/journal.test.ts", "an interrupted snapshot installation"],
    violation: /"accepted": false/,
  },
  {
    name: "failed-monitor-hides-failure",
    description: "voters keep trusting the nodes whose monitors have failed",
    edits: [
      ["src/core/controller/cluster_membership.ts", "isOverdue && !this.#wasOverdue", "false"],
    ],
    test: [ringTests, "cut off together with their monitors"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "late-report-fences",
    description: "the report of a monitor fences a node that the controller can reach",
    edits: [
      [
        "src/core/controller/controller.ts",
        "this.#membership.onLateReport(message.node)",
        "this.#membership.onPeerDown(message.node, undefined, true)",
      ],
    ],
    test: [ringTests, "unreachable monitors do not fence"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "reader-misses-high-watermark",
    description: "a follower with consumers gets only the high watermarks of its own batches",
    edits: [["src/core/replication/leader.ts", "recipients.add(reader);", ""]],
    test: ["test/sim/broker/follower_fetch.test.ts", "a commit to any copyset"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "idle-partition-misses-metadata",
    description: "a fetch session does not report the new log start offset of an idle partition",
    edits: [["src/core/broker/fetch/fetches.ts", "this.sessions.activate(change.slot)", "void 0"]],
    test: ["test/sim/broker/fetch_sessions.system.test.ts", "full evaluation .1 node"],
    violation: /differs from a full evaluation/,
  },
  {
    name: "idle-partition-misses-acl",
    description: "a fetch session does not report that an idle partition is now denied",
    edits: [["src/core/broker/fetch/fetches.ts", "this.#broker.image.authorizer.version,", ""]],
    test: ["test/sim/broker/fetch_sessions.system.test.ts", "full evaluation .1 node"],
    violation: /differs from a full evaluation/,
  },
  {
    name: "log-start-from-disk",
    description: "the log start offset comes from the local disk instead of the metadata",
    edits: [
      [
        "src/core/partition/stream_states.ts",
        "trim(slot: Slot, logStart: Offset): void {",
        "stored(slot) { return this.#logStart[slot]; } trim(slot, logStart) {",
      ],
      [
        "src/core/partition/partition.ts",
        "return this.#env.image.logStartOf(slot);",
        "return this.streams.stored(slot);",
      ],
      ["src/core/replication/member.ts", "before?.logStart ?? 0", "before?.logStart ?? Infinity"],
    ],
    test: ["test/sim/broker/epochs.test.ts", "the log start survives"],
    violation: /Expected: 3\nReceived: 0/,
  },
  {
    name: "failed-digest-is-empty",
    description: "repair believes that a replica that cannot read its disk has no batches",
    edits: [["src/core/replication/repair.ts", " || unreadable.has(node)", ""]],
    test: ["test/sim/broker/replication.test.ts", "its source cannot read its disk"],
    violation: /error: the only replica/,
  },
  {
    name: "removed-node-counts-as-digest",
    description: "repair counts a removed node toward the digests that it needs",
    edits: [
      [
        "src/core/replication/repair.ts",
        'window.digests.get(node)?.evidence ?? "none"',
        'window.digests.get(node)?.evidence ?? (this.peers.has(node) ? "none" : "proven")',
      ],
    ],
    test: ["src/core/replication/repair_peers.test.ts", "the third is removed"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "markers-before-prepare-commits",
    description: "the coordinator sends markers while its decision can still be lost",
    edits: [
      [
        "src/core/coordinator/transaction/shard.ts",
        "operation.afterCommit.push(() => this.#host.writeMarkers(id, transaction, owner));",
        "this.#host.writeMarkers(id, transaction, owner);",
      ],
    ],
    test: [coordinatorTests, "no marker is sent before the decision is committed"],
    violation: /Expected: 1\nReceived: 2/,
  },
  {
    name: "delayed-marker-accepted",
    description: "a resent marker ends the producer's next transaction",
    edits: [[order, "? seen.verification", "? 0"]],
    test: [coordinatorTests, "a delayed marker does not end the next transaction"],
    violation: /Received: "data abort data abort/,
  },
  {
    name: "delayed-verification-accepted",
    description: "a late verification reopens a transaction after its marker",
    edits: [[order, ": seen.marker", ": 0"]],
    test: [coordinatorTests, "a delayed verification does not reopen an ended transaction"],
    violation: /Expected: 120\nReceived: 0/,
  },
  {
    name: "trimmed-marker-leaves-transaction-open",
    description: "a snapshot below the log start offset contributes its open transactions",
    edits: [
      ["src/core/partition/producers/header_replay.ts", "this.table.forgetOpenTransactions();", ""],
    ],
    test: ["test/sim/broker/read_committed.test.ts", "a snapshot does not reopen a transaction"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "reused-slot-keeps-fence",
    description: "a new partition inherits the fence and high watermark of a deleted one",
    edits: [["src/core/replication/replicator.ts", "this.member.reset(slot);", ""]],
    test: ["test/sim/broker/slot_reuse.system.test.ts", "a reused slot starts without"],
    violation: /\(fail\) slots/,
  },
  {
    name: "producer-replay-skips-gap",
    description: "headers count as contiguous although a batch is missing",
    edits: [
      [
        "src/core/partition/producers/header_replay.ts",
        "page.seek(this.at, epochs) === this.at",
        "page.seek(this.at, epochs) < page.end",
      ],
    ],
    test: ["test/sim/broker/second_failure.test.ts", "a batch that only offline nodes have"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "memory-load-keeps-orphans",
    description: "a new leader replays the recent header of a batch that a seal has discarded",
    edits: [
      [
        "src/core/partition/producers/header_replay.ts",
        "&& !isOrphan(epochs, view, this.#position)",
        "",
      ],
    ],
    test: ["test/sim/broker/producer_failover.test.ts", "skips the orphans"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "overwritten-headers-prove-absence",
    description: "a replica serves recent headers although the ring has lost some",
    edits: [
      [
        "src/core/partition/producers/recent_headers.ts",
        "this.#count - this.limits.ring > f64At(this.#staleTo, slot)",
        "false",
      ],
    ],
    test: ["test/sim/broker/producer_failover.test.ts", "a ring of 4 headers"],
    violation: /Received: 30/,
  },
  {
    name: "probe-carries-high-watermark",
    description: "a recovering leader adopts a follower's high watermark for its new epoch",
    edits: [
      [
        "src/core/partition/reads/follower_fetch.ts",
        "const highWatermark = offset(0)",
        "const highWatermark = followed.highWatermark",
      ],
    ],
    test: ["test/sim/broker/unclean_election.test.ts", "probe does not carry"],
    violation: /Received: 5/,
  },
  {
    name: "announcing-node-stays-active",
    description: "a node that sends heartbeats stays active although it receives nothing",
    edits: [
      [
        "src/core/controller/cluster_membership.ts",
        "this.#detector.onAnnouncement(node, this.#now);",
        "",
      ],
    ],
    test: ["test/sim/scaling/failure_detection.test.ts", "can send but not receive .3 nodes"],
    violation: /nodes \d to be fenced/,
  },
  {
    name: "joining-node-stops-greeting",
    description: "a node stops greeting its peers before it knows the controller's address",
    edits: [
      [
        "src/core/controller/discovery.ts",
        "this.#hasControllerAddress(raft)",
        "raft.leader !== null",
      ],
    ],
    test: ["test/sim/joining.test.ts", "loses power before it has metadata"],
    violation: /timed out waiting for the node to register/,
  },
  {
    name: "target-not-recorded",
    description: "a restored follower forgets in a second restart how far the log was committed",
    edits: [["src/core/replication/catch_up.ts", "target > replica.storedHighWatermark", "false"]],
    violation: /error: expect\(received\)/,
    test: ["test/sim/broker/restored_disks.test.ts", "do not end the epoch"],
  },
  {
    name: "unproven-absence-believed",
    description: "a seek by time takes a restored replica's word that it has no match",
    edits: [["src/core/replication/absence.ts", "&& !isAnyAwaited()", ""]],
    violation: /error: expect\(received\)/,
    test: ["test/sim/broker/restored_disks.test.ts", "a seek by time"],
  },
  {
    name: "verified-by-last-process",
    description: "a restored disk relies on what the previous process acknowledged",
    edits: [
      ["src/core/replication/catch_up.ts", "message.incarnation !== this.incarnation", "false"],
    ],
    test: ["src/core/replication/verified_offsets.test.ts", "its last process"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "verified-outlives-placement",
    description: "a restored disk relies on an offset from before a reassignment",
    edits: [
      [
        "src/core/replication/verified_offsets.ts",
        "stored.hash === placementsHash(epochs, stored.offset)",
        "true",
      ],
    ],
    test: ["src/core/replication/verified_offsets.test.ts", "after a reassignment"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "unconfirmed-hole-verified",
    description: "a hole is never compared with a replica that was unreachable",
    edits: [
      [
        "src/core/replication/repair.ts",
        'evidenceFrom(node) !== "proven"',
        'evidenceFrom(node) === "none"',
      ],
    ],
    test: ["src/core/replication/repair_peers.test.ts", "stays pending"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "old-level-raised-without-consent",
    description:
      "a node ends the rollback of an older cluster although the operator has not agreed",
    edits: [
      [
        "src/core/metadata/plan/plan_features.ts",
        "mayRaiseOldLevel({ upgradeToLevel }: Settings)",
        "mayRaiseOldLevel({ featureLevelMin: upgradeToLevel }: Settings)",
      ],
    ],
    test: ["test/sim/controller.test.ts", "keeps its level"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "digest-outlives-a-move",
    description: "repair counts a digest that it requested under an earlier placement",
    edits: [
      ["src/core/replication/repair.ts", "message.placementHash !== window.placementHash", "false"],
    ],
    test: ["test/sim/broker/late_digest.test.ts", "does not count after a move"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "slow-digest-restarted",
    description: "repair starts a digest again when the disk is slower than the retry interval",
    edits: [
      [
        "src/core/replication/repair.ts",
        "{ slot, window }); this.unread.delete(task);",
        "{ slot, window });",
      ],
    ],
    test: ["src/core/replication/repair_peers.test.ts", "is not read again"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "repair-retries-reach-disk",
    description: "every repeated repair request starts another disk read",
    edits: [["src/core/replication/repair_source.ts", "if (id !== null)", "if (false)"]],
    test: ["src/core/replication/repair_source.test.ts", "four small reads"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "reassigned-from-too-few",
    description: "a new replica takes one replica's digest as complete",
    edits: [
      [
        "src/core/replication/repair.ts",
        "uncertain.length < window.range.placement.writeQuorum",
        "uncertain.length < copyset.length",
      ],
    ],
    test: ["src/core/replication/repair_peers.test.ts", "the third is offline"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "repair-skips-gap",
    description: "digests count as complete although an offset is not listed",
    edits: [
      [
        "src/core/replication/repair_window.ts",
        "({ isStored, sources }) => isStored ||",
        "({ isStored, sources, base }) => base > this.from || isStored ||",
      ],
    ],
    test: ["test/sim/broker/second_failure.test.ts", "a batch that only offline nodes have"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "unfence-precedes-gaps",
    description: "a node is unfenced before the gaps of its former partitions are recorded",
    edits: [["src/core/metadata/image/image.ts", "this.unreportedGaps.onSeal(slot, target);", ""]],
    test: ["src/core/metadata/plan/plan_unfence.test.ts", "has yet to report its gap"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "removal-records-no-election",
    description: "consumers stop at the records that a forced removal has given up",
    edits: [["src/core/metadata/plan/plan_nodes.ts", "...giveUpRecords(image, node),", ""]],
    test: ["test/sim/broker/offline_records.test.ts", "a forced removal gives them up .3"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "removal-abandons-other-nodes",
    description: "a forced removal gives up the records of every offline node",
    edits: [["src/core/metadata/plan/plan_unclean.ts", "|| !abandoned.every(isRemoved)", ""]],
    test: ["test/sim/broker/offline_records.test.ts", "removal of another replica"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "lost-records-wait-for-follower",
    description: "consumers stop at records that were given up while a follower is offline",
    edits: [
      ["src/core/partition/reads/reads.ts", "!isGivenUp || isOnline(this.#env, node)", "true"],
    ],
    test: ["test/sim/broker/offline_records.test.ts", "while a follower is offline"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "any-restart-delays-recovery",
    description:
      "a node in a crash loop keeps the recoveries of other nodes waiting for a dead replica",
    edits: [
      [
        "src/core/replication/restarts.ts",
        "restartedAt + restartSkewMs",
        "Math.max(...this.restartedAt.values()) + restartSkewMs",
      ],
    ],
    test: ["test/sim/broker/restored_disks.test.ts", "the restarts of an unrelated node"],
    violation: /error: expect\(received\)/,
  },
];
