// Planted bugs for the replication component simulation. Many occurred in other systems.
// I1 to I20 are the invariants of src/core/replication/README.md.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

/** Lets the simulator's checker find a bug that the member's own assertions would catch first. */
const skipMemberAssertions = [
  "src/core/replication/member.ts",
  "assertInvariants(slot: Slot): void {",
  "assertInvariants(slot: Slot): void { if (slot >= 0) return;",
] as const;

const skipFenceAssertion = [
  "src/core/replication/member.ts",
  "assert(isDurable,",
  "assert(true,",
] as const;

export const replicationBugs: readonly PlantedBug[] = [
  {
    name: "empty-tail-after-store",
    description: "a replica reports an empty tail although it has stored a leader's batch there",
    edits: [["src/core/replication/member.ts", "replica.raiseStoredEnd(base + count);", ""]],
    violation: /I2|I3|I6/,
  },
  {
    name: "empty-tail-after-restart",
    description: "a replica reports an empty tail although its previous process has stored one",
    edits: [["src/core/replication/member.ts", "replica.raiseStoredEnd(end);", ""]],
    violation: /I2|I3|I6/,
    overrides: { crash: 40, powerCut: 40 },
  },
  {
    name: "empty-tail-before-fence",
    description: "a replica reports an empty tail before its fence is durable",
    edits: [
      [
        "src/core/replication/member.ts",
        "if (logPosition <= this.durablePosition) return this.readTailDigest",
        "if (logPosition <= this.durablePosition || this.replicaOf(slot).storedEnd <= this.highWatermarkOf(slot)) return this.readTailDigest",
      ],
    ],
    violation: /behind a durable fence/,
  },
  {
    name: "truncate-at-high-watermark",
    description: "recovery truncates at the replicas' high watermark (KIP-101)",
    edits: [
      ["src/core/replication/epoch_recovery.ts", "this.end = decision.end;", "this.end = from;"],
      [
        "src/core/replication/epoch_recovery.ts",
        "this.tailFrom(from, decision.end)",
        "this.tailFrom(from, from)",
      ],
    ],
    violation: /I2|I6/,
  },
  {
    name: "end-at-last-stored",
    description: "recovery ends the epoch at the highest offset that any replica stores",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "const from = this.committedEnd();",
        `let from = this.committedEnd();
    for (const { digest } of this.responses.values())
      for (let i = 0; i < digest.length; i += 3)
        from = Math.max(from, (digest[i] ?? 0) + (digest[i + 1] ?? 0));`,
      ],
    ],
    violation: /I2|I6|I13/,
  },
  {
    name: "resume-epoch",
    description: "a restarted leader resumes its previous epoch",
    edits: [["src/core/metadata/image/image.ts", "this.partitionTable.slotsLedBy(node)", "[]"]],
    violation: /I1|I2|I7|never falls|leave no hole/,
  },
  {
    name: "acknowledge-out-of-order",
    description: "a batch is acknowledged before earlier batches",
    edits: [
      [
        "src/core/replication/leader.ts",
        "entry.acks |= 1 << position;",
        "entry.acks |= 1 << position; if (!this.isFrozen && bitCount(entry.acks) >= entry.placement.writeQuorum) { entry.waiter?.committed(this.slot, entry.base, entry.end); entry.waiter = null; }",
      ],
    ],
    violation: /I2|I3/,
  },
  {
    name: "seal-without-fence",
    description: "a replica responds to a seal but keeps accepting batches of the old epoch",
    edits: [
      skipMemberAssertions,
      ["src/core/replication/member.ts", "replica.raiseFence(by);", ""],
    ],
    violation: /I8|I3|I2/,
  },
  {
    name: "fence-on-half",
    description: "half of the replicas respond to a seal without fencing",
    edits: [
      skipMemberAssertions,
      [
        "src/core/replication/member.ts",
        "replica.raiseFence(by);",
        "if (this.node % 2 === 0) replica.raiseFence(by);",
      ],
    ],
    violation: /I8|I3|I2/,
  },
  {
    name: "fence-at-receipt",
    description: "the fence is checked at receipt but not at acknowledgment (BookKeeper #4701)",
    edits: [
      ["src/core/replication/member.ts", "if (epoch < fence)", "if (epoch < 0)"],
      [
        "src/core/replication/member.ts",
        "if (logPosition <= this.durablePosition) return this.readTailDigest",
        "if (logPosition >= 0) return this.readTailDigest",
      ],
      skipFenceAssertion,
    ],
    violation: /I8|I3|I2/,
  },
  {
    name: "recovery-ack-below-fence",
    description: "a replica acknowledges a write from a preempted recovery",
    edits: [
      [
        "src/core/replication/member.ts",
        `case "recovery-stored":
        if (this.rejectIfFenced(to, slot, by, effects)) return;`,
        'case "recovery-stored":',
      ],
    ],
    violation: /I8/,
  },
  {
    name: "fence-forgotten",
    description: "a node that lost its disk also loses its fence",
    edits: [
      skipMemberAssertions,
      [
        "src/core/replication/member.ts",
        "replica.limboEpoch = Math.max(replica.limboEpoch, current); replica.raiseFence(current + 1);",
        "replica.limboEpoch = Math.max(replica.limboEpoch, current);",
      ],
      ["src/core/replication/member.ts", "replica.raiseFence(epochs.current);", ""],
      ["src/core/replication/member.ts", "if (replica.limboEpoch >= epoch) {", "if (epoch < 0) {"],
    ],
    violation: /I8|I7|I3|I2/,
  },
  {
    name: "commit-before-repair",
    description: "recovery seals the epoch before its tail has W replicas",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "if (batch.storedOn.size >= this.target.placement.writeQuorum) continue;",
        "if (batch.storedOn.size >= 1) continue;",
      ],
    ],
    violation: /I13|I2/,
  },
  {
    name: "one-absent-response",
    description: "recovery takes a single absent response as proof of a hole",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "absent >= negativeQuorum(placement)",
        "absent >= 1",
      ],
      [
        "src/core/replication/epoch_recovery.ts",
        "needed = negativeQuorum(placement)",
        "needed = 1",
      ],
    ],
    violation: /I2|I6/,
  },
  {
    name: "round-ends-epoch",
    description: "a recovery that is short of memory ends the epoch after its first round",
    edits: [["src/core/replication/epoch_recovery.ts", "if (this.isPartial) {", "if (false) {"]],
    violation: /I2|I6/,
  },
  {
    name: "run-spans-hole",
    description: "a summary of a digest merges batches although one between them is missing",
    edits: [
      [
        "src/core/replication/member_tail.ts",
        "if (base === run.end && copyset === run.copyset) { run.end += count;",
        "if (copyset === run.copyset) { run.end = base + count;",
      ],
    ],
    violation: /I6|I13/,
    overrides: { drop: 200, produceMs: 5, assign: 160 },
  },
  {
    name: "offsets-never-released",
    description: "recoveries keep whole digests beyond the node's limit",
    edits: [["src/core/replication/epoch_recovery.ts", "holder.releaseOffsets();", ""]],
    violation: /recoveries keep bounded offsets/,
  },
  {
    name: "commit-while-frozen",
    description: "a leader keeps committing during an epoch bump (BookKeeper #1591)",
    edits: [["src/core/replication/leader.ts", "while (!this.isFrozen &&", "while ("]],
    violation: /I2|I3/,
  },
  {
    name: "bump-at-next",
    description:
      "an epoch bump seals at the log end offset, not the high watermark (BookKeeper #4651)",
    edits: [["src/core/replication/leader.ts", "end: this.highWatermark", "end: this.end"]],
    violation: /I13|I6/,
  },
  {
    name: "trust-a-lossy-restart",
    description: "a node that may have lost batches reports them as absent (BP-46)",
    edits: [
      ["src/core/replication/replicator.ts", "this.member.enterLimbo(slot, epochs.current);", ""],
    ],
    violation: /I2|I6|I10|I14/,
  },
  {
    name: "corruption-is-absence",
    description: "a seal response reports corrupt batches as absent (BookKeeper #2908)",
    edits: [
      [
        "src/core/replication/member.ts",
        "limbo: !isConclusive || this.limboEpochOf(slot) >= target,",
        "limbo: this.limboEpochOf(slot) >= target,",
      ],
    ],
    violation: /I2|I6|I13|I20/,
    overrides: { corruption: 80, crash: 40, drop: 200, delay: 1 },
  },
  {
    name: "unreadable-is-absent",
    description: "a read reports a corrupt batch as absent",
    edits: [
      [
        "src/core/replication/member_reads.ts",
        'outcome.kind === "absent" && !mayBeLost',
        "!mayBeLost",
      ],
    ],
    violation: /I10/,
  },
  {
    name: "limbo-read-is-absent",
    description: "a read reports a batch lost with a disk as absent",
    edits: [
      [
        "src/core/replication/member_reads.ts",
        'outcome.kind === "absent" && !mayBeLost',
        'outcome.kind === "absent"',
      ],
    ],
    violation: /I10/,
  },
  {
    name: "trimmed-is-absent",
    description: "a read below the log start offset reports the batch as absent",
    edits: [
      [
        "src/core/replication/member_reads.ts",
        'if (at < epochs.logStart) return { kind: "trimmed", logStart: epochs.logStart }; if (at >= committed)',
        "if (at >= committed)",
      ],
      [
        "src/core/replication/member_reads.ts",
        'if (at < epochs.logStart) return { kind: "trimmed", logStart: epochs.logStart }; if (outcome.kind === "ok")',
        'if (outcome.kind === "ok")',
      ],
    ],
    violation: /I10|has an epoch/,
  },
  {
    name: "retry-elsewhere",
    description: "a retry sends the batch to a different copyset",
    edits: [
      [
        "src/core/replication/leader.ts",
        "this.transmitTo(memberAt(table, copyset, position), position, entry, now, effects)",
        "this.transmitTo(memberAt(table, now === entry.firstSentAt ? copyset : (copyset + 1) % copysetCount(table), position), position, entry, now, effects)",
      ],
    ],
    violation: /I11/,
  },
  {
    name: "range-spans-hole",
    description: "a range acknowledges a batch that the member never received",
    edits: [
      [
        "src/core/replication/member.ts",
        "range?.end === ack.base",
        "range !== undefined && range.end <= ack.base",
      ],
    ],
    violation: /I4/,
    overrides: { drop: 200, slowSync: 100, produceMs: 5 },
  },
  {
    name: "resend-to-slow-member",
    description: "a leader resends a batch that may still be in flight to the member's disk",
    edits: [
      [
        "src/core/replication/leader.ts",
        "if (this.windows.isPending(to, previous)) return false;",
        "",
      ],
    ],
    violation: /I21/,
  },
  {
    name: "copyset-of-newest-table",
    description: "recovery looks for replicas in the newest copyset table",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "this.target = target;",
        "this.target = { ...target, placement: epochs.placement };",
      ],
    ],
    violation: /I2|I6|I11|I13|I20/,
  },
  {
    name: "place-before-commit",
    description:
      "a leader uses a new copyset table before its epoch bump commits (BookKeeper #1591)",
    edits: [
      [
        "src/core/replication/leader.ts",
        "if (samePlacement(epochs.placement, this.placement)) return true;",
        "this.placement = epochs.placement; return true;",
      ],
    ],
    violation: /I11|I20/,
  },
  {
    name: "commit-unguarded",
    description: "the controller accepts the end offset from a stale recovery",
    edits: [
      [
        "src/core/metadata/image/partition_table.ts",
        "if (current !== this.#epoch[at] || target !== this.#target[at] || this.isOpen(at)) return false;",
        "if (target < 0 || current < 0) return false;",
      ],
      [
        "src/core/metadata/image/image.ts",
        "target !== this.targetOf(slot) || epoch !== this.epochOf(slot)",
        "false",
      ],
    ],
    violation: /set once|I2|I3|I5|never decreases|I6|I7/,
  },
  {
    name: "high-watermark-without-epochs",
    description: "a replica adopts a high watermark before it knows the epochs below it",
    edits: [
      [
        "src/core/replication/member.ts",
        "replica.knownEpoch = epochs === undefined ? -1 : knownEpochOf(epochs);",
        "replica.knownEpoch = Infinity;",
      ],
      ["src/core/replication/replica.ts", "knownEpoch = -1;", "knownEpoch = Infinity;"],
    ],
    violation: /I12|I7|has an epoch/,
  },
  {
    name: "recovering-is-learned",
    description: "a replica treats a recovering epoch as open",
    edits: [["src/core/replication/member.ts", "? current : current - 1", "? current : current"]],
    violation: /I12|I7|I6|has an epoch/,
    overrides: { assign: 80, metadataDelay: 60, metadataStall: 5 },
  },
  {
    name: "high-watermark-of-a-client",
    description: "a replica trusts the high watermark in a client's request",
    edits: [
      ["src/core/replication/member_reads.ts", "isTrusted ? highWatermark : 0", "highWatermark"],
    ],
    violation: /I12|I2|I6|I7|has an epoch|I13|I20|stays|hole/,
  },
  {
    name: "resend-is-stored",
    description: "a retry is acknowledged while the original is only staged",
    edits: [
      [
        "test/sim/component/replication/store.ts",
        "return existing.logPosition as LogPosition;",
        "return this.durable as LogPosition;",
      ],
    ],
    violation: /I4|I13|I2/,
  },
  {
    name: "no-sync-at-start",
    description: "batches found in the page cache after a crash count as durable",
    edits: [
      [
        "test/sim/component/replication/store.ts",
        "this.durable = this.last;",
        "this.recovered = this.last;",
      ],
      [
        "test/sim/component/replication/store.ts",
        'level === "os" ? this.written : this.durable;',
        'level === "os" ? this.written : Math.max(this.durable, this.recovered ?? 0);',
      ],
      [
        "test/sim/component/replication/node.ts",
        "replicator.onDiskProgress(written as LogPosition, durable as LogPosition, this);",
        "replicator.onDiskProgress(written, Math.max(durable, this.store.recovered ?? 0), this);",
      ],
      // Later reports must repeat the false position, or the member notices that it decreases.
      [
        "test/sim/component/replication/node.ts",
        "this.replicator?.onDiskProgress(written as LogPosition, durable as LogPosition, this);",
        "this.replicator?.onDiskProgress(written, Math.max(durable, this.store.recovered ?? 0), this);",
      ],
    ],
    violation: /\b(I4|I13|I14|I2|I6):/,
    overrides: { crash: 40, powerCut: 40, survive: 0, slowSync: 300, os: 0 },
  },
  {
    name: "seal-lists-what-is-staged",
    description: "a seal response is sent before its fence and listed batches are durable",
    edits: [
      [
        "src/core/replication/member.ts",
        "if (logPosition <= this.durablePosition) return this.readTailDigest",
        "if (logPosition >= 0) return this.readTailDigest",
      ],
      skipFenceAssertion,
      [
        "test/sim/component/replication/store.ts",
        'level === "os" ? this.written : this.durable;',
        'level === "os" ? this.last : this.last;',
      ],
    ],
    violation: /I13|I2|I6/,
  },
  {
    name: "acknowledge-what-is-written",
    description: "a replica acknowledges a batch before syncing it",
    edits: [
      [
        "src/core/replication/member.ts",
        'epochs?.durability === "os" && !epochs.isTransactional;',
        "true;",
      ],
    ],
    violation: /I4/,
  },
  {
    name: "loss-unflagged",
    description: "recovery discards lost batches without flagging the loss",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "lossPossible: this.lossPossible,",
        "lossPossible: false,",
      ],
    ],
    violation: /I2|I6/,
    overrides: { os: 1, powerCutAll: 30, survive: 0 },
  },
  {
    name: "wait-for-the-lost",
    description: "recovery waits forever for batches that a cluster-wide power failure destroyed",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "isWaiting || !this.canAcceptLoss",
        "isWaiting || abandoned === undefined",
      ],
    ],
    violation: /I20/,
    overrides: { os: 1, powerCutAll: 30, survive: 0 },
  },
  {
    name: "stall-when-preempted",
    description: "a recovery that is fenced by a lossy restart stops without resigning",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        `this.isResigning = true;
        effects.propose({ kind: "resign", slot: this.slot, epoch: leaderEpoch(this.by) });`,
        "return;",
      ],
    ],
    violation: /I20/,
    overrides: { os: 1, powerCutAll: 30, assign: 80 },
  },
  {
    name: "wait-for-all",
    description: "recovery waits for every replica (BookKeeper #1067)",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "const decision = this.findEnd(from);",
        `if (this.responses.size < nodesetOf(this.target.placement.table).length) return;
    const decision = this.findEnd(from);`,
      ],
    ],
    violation: /I20/,
  },
  {
    name: "commit-with-all",
    description: "a batch commits only when its whole copyset has acknowledged it",
    edits: [
      [
        "src/core/replication/leader.ts",
        "< entry.placement.writeQuorum) break;",
        "< entry.placement.table.width) break;",
      ],
    ],
    violation: /I20/,
  },
  {
    name: "count-duplicate-acks",
    description: "two acknowledgments from one replica count as two replicas",
    edits: [
      [
        "src/core/replication/leader.ts",
        "entry.acks |= 1 << position;",
        "entry.acks = (entry.acks << 1) | 1;",
      ],
    ],
    violation: /I4|I20/,
  },
  {
    name: "trim-splits-batch",
    description: "replication uses a log start offset that is inside a batch",
    edits: [
      [
        "src/core/metadata/image/partition_epochs.ts",
        "partition.logStart - partition.intoBatch",
        "partition.logStart",
      ],
    ],
    violation: /I2|I6|I13|I17|I20|never decreases|hole/,
    overrides: { trim: 150, assign: 80, crash: 40 },
  },
  {
    name: "buffer-forever",
    description: "a leader buffers every batch until the slowest replica has it",
    edits: [["src/core/replication/leader.ts", "if (overdue === null &&", "if ("]],
    violation: /I18/,
  },
  {
    name: "no-window",
    description: "a leader does not limit its in-flight batches",
    edits: [
      [
        "src/core/replication/leader.ts",
        "this.bytesInFlight + bytes <= bytesInFlightMax",
        "bytes <= bytesInFlightMax",
      ],
      [
        "src/core/replication/leader.ts",
        "this.window.length - this.committedCount < batchesInFlightMax &&",
        "batchesInFlightMax > 0 &&",
      ],
      [
        "src/core/replication/leader.ts",
        "blocks <= blocksInFlightMax &&",
        "blocks <= blocksInFlightMax * 1000 &&",
      ],
    ],
    violation: /I18/,
  },
  {
    name: "forget-the-parked",
    description: "batches waiting for an epoch to open are dropped without an error",
    edits: [
      [
        "src/core/replication/replicator.ts",
        "for (const { waiter } of queue) waiter?.failed(slot, null);",
        "",
      ],
    ],
    violation: /I20/,
  },
  {
    name: "leave-limbo-early",
    description: "a node that lost its disk leaves limbo before its repair finishes",
    edits: [
      [
        "src/core/replication/replicator.ts",
        "if (this.isLimbo && !this.recordLimbo(effects)) return;",
        "",
      ],
      [
        "src/core/replication/replicator.ts",
        "this.isUnproven && !this.recordUnproven(effects)",
        "false",
      ],
    ],
    violation: /I10|I2|I6|I20/,
  },
  {
    name: "keep-orphans",
    description: "a replica keeps batches that a recovery truncated (LogDevice's purge)",
    edits: [
      [
        "src/core/replication/member.ts",
        "effects.truncate(slot, leaderEpoch(next.epoch - 1), offset(next.start));",
        "void next;",
      ],
    ],
    violation: /I12|I7|I6/,
  },
  {
    name: "backfill-counts-as-ack",
    description: "a backfill below the fence counts toward the write quorum",
    edits: [
      [
        "src/core/replication/member.ts",
        "const isCommitted = base + count <= highWatermark;",
        "const isCommitted = base + count > highWatermark - 1;",
      ],
      [
        "src/core/replication/leader.ts",
        'if (message.kind === "backfilled" && entry.end > this.highWatermark) return;',
        "",
      ],
    ],
    violation: /I2|I3|I7|I13/,
  },
  {
    name: "stall-when-fenced",
    description: "a leader that is fenced by a lossy restart stops without bumping its epoch",
    edits: [
      [
        "src/core/replication/leader.ts",
        "if (message.epoch === this.epoch) this.freeze(now, effects);",
        'if (message.epoch === this.epoch) this.state = "frozen";',
      ],
      ["src/core/replication/leader.ts", "if (this.isFrozen && now -", "if (false && now -"],
    ],
    violation: /I20/,
  },
  {
    name: "repair-skips-first-batch",
    description: "repair skips the first missing batch",
    edits: [
      [
        "src/core/replication/repair_window.ts",
        "if (sources.length === 0 ||",
        "if (base <= this.from || sources.length === 0 ||",
      ],
    ],
    violation: /I14|I20/,
  },
  {
    name: "no-repair",
    description: "a replica never fetches the batches that it missed",
    edits: [["src/core/replication/repair.ts", "window.findMissing();", ""]],
    violation: /I14|I20/,
  },
  {
    name: "limbo-waits-for-a-write",
    description: "a replaced disk gets the open epoch's batches only after the next write",
    edits: [
      ["src/core/replication/catch_up.ts", "task.unsealed.epoch === task.epochs.current", "false"],
    ],
    violation: /I20/,
  },
  {
    name: "reassigned-before-durable",
    description: "a new replica reports a reassignment complete before syncing",
    edits: [["src/core/replication/repair.ts", "each.unsyncedTo <= this.durable", "true"]],
    violation: /I14|I2|I20/,
  },
  {
    name: "reassignment-keeps-progress",
    description: "a reassignment keeps its progress when its target changes",
    edits: [
      [
        "src/core/metadata/image/reassignments.ts",
        "if (wasInProgress && isSame) return false;",
        "if (wasInProgress) return false;",
      ],
    ],
    violation: /I14|I2|I20/,
  },
  {
    name: "seal-raises-no-high-watermark",
    description: "a member waits for the first release of a new leader, which sends none",
    edits: [
      [
        "src/core/replication/member.ts",
        "if (epochs.sealed.count > 0) replica.raiseHighWatermark(unsealed.start);",
        "",
      ],
    ],
    violation: /the metadata commits the sealed epochs/,
  },
];

/** Too few seeds reach these. */
export const scriptedReplicationBugs: readonly ScriptedBug[] = [
  {
    name: "high-watermark-of-the-next-epoch",
    description: "a late batch of a sealed epoch carries the next epoch's high watermark",
    edits: [
      [
        "src/core/replication/leader.ts",
        "epoch === this.epoch ? this.highWatermark : end",
        "this.highWatermark",
      ],
    ],
    test: ["src/core/replication/leader.test.ts", "no high watermark of the next epoch"],
    violation: /\+ +"highWatermark": 2/,
  },
  {
    name: "ack-from-old-incarnation",
    description: "a late acknowledgment counts after its sender restarted and lost data",
    edits: [
      [
        "src/core/replication/replicator.ts",
        `case "backfilled":
        if (this.incarnations.get(from) !== message.incarnation) return;`,
        'case "backfilled":',
      ],
    ],
    test: ["src/core/replication/leader.test.ts", "from before a member's restart"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "planned-bump-at-once",
    description: "a leader changes its placement without waiting for its uncommitted batches",
    edits: [["src/core/replication/leader.ts", "canWait || batch === null", "batch === null"]],
    test: ["src/core/replication/leader.test.ts", "a table that keeps its nodes"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "wait-for-an-unreachable-replica",
    description: "recovery waits for the only replica of an uncommitted batch",
    edits: [
      [
        "src/core/replication/epoch_recovery.ts",
        "replica === null && attempts >= attemptsMax",
        "replica === null && attempts < 0",
      ],
    ],
    test: ["src/core/replication/epoch_recovery.test.ts", "its only replica becomes unreachable"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "omitted-is-absent",
    description: "recovery takes a batch that a summary omits for absent",
    edits: [
      ["src/core/replication/epoch_recovery.ts", "if (at >= response.omittedFrom)", "if (false)"],
      ["src/core/replication/epoch_recovery.ts", "|| at >= response.omittedFrom", ""],
    ],
    test: ["src/core/replication/epoch_recovery.test.ts", "finds the same end"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "round-outlives-restart",
    description: "recovery relies on an earlier round although one of its replicas has restarted",
    edits: [["src/core/replication/epoch_recovery.ts", "this.prefix.nodes.has(node)", "false"]],
    test: ["src/core/replication/epoch_recovery.test.ts", "earlier rounds are repeated"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "recover-below-log-start",
    description: "recovery starts below the log start offset",
    edits: [
      skipMemberAssertions,
      [
        "src/core/replication/epoch_recovery.ts",
        "let from = Math.max(this.target.start, this.epochs.logStart);",
        "let from: number = this.target.start;",
      ],
      ["src/core/replication/member.ts", "replica.raiseHighWatermark(epochs.logStart);", ""],
    ],
    test: [
      "src/core/replication/epoch_recovery.test.ts",
      "the tail begins at the log start offset",
    ],
    violation: /\+ +"end": 0/,
  },
  {
    name: "recover-below-start",
    description: "a recovery without a high watermark starts in an older epoch (BookKeeper #2615)",
    edits: [
      ["src/core/replication/replicator.ts", "recovery?.assertInvariants();", ""],
      [
        "src/core/replication/epoch_recovery.ts",
        "let from = Math.max(this.target.start, this.epochs.logStart);",
        "let from = this.epochs.logStart;",
      ],
    ],
    test: [
      "src/core/replication/epoch_recovery.test.ts",
      "the tail begins at the start of the epoch",
    ],
    violation: /\+ +"end": 0/,
  },
  {
    name: "limbo-by-offset",
    description: "a node that lost part of an epoch reports that part as absent",
    edits: [
      [
        "src/core/replication/member.ts",
        "limbo: !isConclusive || this.limboEpochOf(slot) >= target,",
        "limbo: !isConclusive || (this.limboEpochOf(slot) >= target && digest.length === 0),",
      ],
    ],
    test: ["src/core/replication/member.test.ts", "an epoch in limbo is uncertain"],
    violation: /\+ +"limbo": false/,
  },
  {
    name: "corruption-is-no-loss",
    description: "repair treats a corrupt batch as one that the node never stored",
    edits: [["src/core/replication/repair.ts", "isConclusive && this.member", "this.member"]],
    test: ["src/core/replication/repair.test.ts", "waits for its whole copyset"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "corruption-not-repaired",
    description: "a corrupt batch is not repaired until the next restart",
    edits: [
      [
        "src/core/replication/replicator.ts",
        "this.catchUp.markSuspect(slot, epochs.current); this.repair.applyEpochs(slot, epochs);",
        "",
      ],
    ],
    test: ["src/core/replication/repair.test.ts", "a verified epoch that turns out corrupt"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "reassigned-before-compared",
    description: "a node that is reassigned twice treats unchecked epochs as complete",
    edits: [["src/core/replication/repair_task.ts", "|| this.moving.isPending(from, to)", ""]],
    test: ["src/core/replication/repair.test.ts", "reassigned before it was compared"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "empty-tail-of-corrupt-stream",
    description: "a replica that may have lost frames trusts the end that its store has found",
    edits: [
      ["src/core/partition/roles.ts", "stored.isIntact ? stored.end : Infinity", "stored.end"],
    ],
    test: ["test/sim/broker/row_frames.test.ts", "unless its stream is corrupt"],
    violation: /error: expect\(received\)/,
  },
  {
    name: "gaps-wait-for-the-unfence",
    description: "a long failover holds back the gaps of the failed node until it may return",
    edits: [["src/core/replication/failover_pace.ts", "now >= this.gapsAt ||", ""]],
    test: ["src/core/replication/failover_pace.test.ts", "before it can be unfenced"],
    violation: /error: expect\(received\)/,
  },
];
