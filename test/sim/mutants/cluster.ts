// Planted bugs for the cluster simulator. The overrides keep each search short.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

export const clusterBugs: readonly PlantedBug[] = [
  {
    name: "acknowledge-before-sync",
    description: "written data is reported to replication as durable",
    edits: [
      [
        "src/core/partition/partition.ts",
        "input.written, input.durable",
        "input.written, input.written",
      ],
    ],
    violation: /changed from|were lost|high watermark fell|offset fell/,
    overrides: {
      nodes: 1,
      diskMsMax: 20,
      faultIntervalMs: 100,
      durability: "fsync",
      faults: "powerCut",
      workloads: "",
    },
  },
  {
    name: "producers-forgotten-at-restart",
    description: "loading producer state ignores the batch headers",
    edits: [
      [
        "src/core/partition/producers/header_replay.ts",
        "batchProducerId(header, 0) >= 0 ?",
        "false ?",
      ],
    ],
    violation: /producer state from|duplicate or reordered|as out of order/,
    overrides: { nodes: 1, faults: "crash", workloads: "" },
  },
  {
    name: "producer-snapshot-without-replay",
    description: "batches after the producer snapshot are not replayed",
    edits: [
      [
        "src/core/partition/producers/producer_loader.ts",
        "new HeaderReplay(table, at)",
        "new HeaderReplay(table, load.limit)",
      ],
    ],
    violation: /producer state from|duplicate or reordered|as out of order/,
    overrides: { nodes: 1, faults: "crash", workloads: "" },
  },
  {
    name: "one-batch-per-producer",
    description: "the leader remembers one batch per producer although five can be in flight",
    edits: [["src/limits/limits.ts", "batchesPerProducerMax = 5", "batchesPerProducerMax = 1"]],
    violation: /duplicate or reordered|as out of order/,
    overrides: { nodes: 1, faults: "crash,slowDisk", workloads: "" },
  },
  {
    name: "fetch-above-high-watermark",
    description: "a fetch reads up to the log end offset",
    edits: [
      ["src/core/broker/fetch/fetches.ts", "limit: offset(limit)", "limit: offset(limit + 100)"],
    ],
    violation: /above the high watermark/,
    overrides: { nodes: 1, faults: "", workloads: "consumers" },
  },
  {
    name: "read-buffer-outlives-step",
    description: "a parked fetch keeps a read buffer that is then reused",
    edits: [
      [
        "src/core/broker/fetch/fetches.ts",
        "for (const part of job.parts) part.records = null;",
        "",
      ],
      [
        "src/core/broker/fetch/fetches.ts",
        "if (part.fetchOffset >= limit) continue;",
        "if (part.fetchOffset >= limit || part.records !== null) continue;",
      ],
    ],
    violation: /malformed batch|never sent/,
    overrides: { nodes: 1, faults: "", workloads: "consumers" },
  },
  {
    name: "rejected-first-batch-forgotten",
    description: "a new producer's second batch overtakes its rejected first batch",
    edits: [
      [
        "src/core/partition/producers/rejected_batches.ts",
        "return isSequenceAfter(rejected.sequence, sequence);",
        "return false;",
      ],
    ],
    violation: /duplicate or reordered|as out of order/,
    overrides: {
      nodes: 1,
      networkMsMax: 15,
      thinkMs: 10,
      faultIntervalMs: 100,
      faults: "diskFull,crash",
      workloads: "",
    },
  },
  {
    name: "fetch-session-omits-records",
    description: "a fetch session returns records only when the high watermark moves",
    edits: [
      [
        "src/core/broker/fetch/fetch_partition.ts",
        "(part.records !== null && part.records.byteLength > 0) ||",
        "",
      ],
    ],
    violation: /stuck: fetch session/,
    overrides: { nodes: 1, faults: "", workloads: "fetchSessions" },
  },
  {
    name: "follower-forgets-rejected-batch",
    description: "a batch overtakes one that the node rejected before it became leader",
    edits: [
      [
        "src/core/broker/produce/pending_produce.ts",
        "ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_ENOUGH_REPLICAS,",
        "ErrorCode.NOT_ENOUGH_REPLICAS,",
      ],
    ],
    violation: /duplicate or reordered|as out of order/,
    overrides: {
      nodes: 3,
      partitions: 1,
      thinkMs: 10,
      networkMsMax: 15,
      faults: "",
      workloads: "admin",
    },
  },
  {
    name: "producer-state-from-one-replica",
    description: "a new leader loads producer state from the first replica that responds",
    edits: [
      [
        "src/core/partition/producers/producer_loader.ts",
        "if (awaited.length === 0) return this.#passHole(load, range, nodes, isLost);",
        "if (awaited.length < nodes.length) return this.#passHole(load, range, nodes, true);",
      ],
    ],
    violation: /producer state from|duplicate or reordered|as out of order/,
    overrides: {
      nodes: 5,
      strategy: "per_record_hybrid",
      blockShift: 1,
      faults: "crash",
      workloads: "",
    },
  },
  {
    name: "remote-read-of-deleted-topic",
    description: "a read falls back to other replicas after its topic was deleted",
    edits: [
      [
        "src/core/partition/reads/reads.ts",
        'if (image.slotTopic(part.slot) === undefined) return done(empty("failed", part));',
        "",
      ],
    ],
    violation: /AssertionError/,
    overrides: { nodes: 1, diskMsMax: 20, thinkMs: 10, faults: "", workloads: "topicChurn" },
  },
  {
    name: "peer-checksum-ignored",
    description: "a corrupt replication message is accepted",
    edits: [
      [
        "src/core/partition/peers/peer_channel.ts",
        "checksum !== view.getInt32(envelope.checksum, true)",
        "false",
      ],
    ],
    violation: /malformed|never sent|changed from/,
    overrides: { nodes: 3, faults: "bitFlips", workloads: "" },
  },
  {
    name: "row-checksum-ignored",
    description: "a corrupt row or batch of a replication frame is accepted",
    edits: [
      ["src/core/partition/peers/row_frames.ts", "!== view.getUint32(rowsEnd, true)", "=== -1"],
      ["src/core/partition/peers/row_frames.ts", "!== message.checksum", "=== -1"],
    ],
    violation: /malformed|never sent|changed from/,
    overrides: { nodes: 3, faults: "bitFlips", workloads: "" },
  },
  {
    name: "batch-released-at-commit",
    description: "the leader reuses a batch's buffer while a slow follower still needs it",
    edits: [
      [
        "src/core/partition/pending_append.ts",
        "waiter.committed();",
        "waiter.committed(); this.replicated(); this.copy = null;",
      ],
    ],
    violation: /peer-checksum-mismatch|malformed/,
    overrides: { nodes: 3, workloads: "" },
  },
  {
    name: "sole-replica-leaves-hole",
    description: "a sole replica stores a batch after failing to store its predecessor",
    edits: [["src/core/replication/member.ts", "isSole && base > soleEnd", "false"]],
    violation: /stuck|as out of order|instead of|logged error/,
    overrides: { nodes: 1, faultIntervalMs: 100, faults: "failedAppends,crash", workloads: "" },
  },
  {
    name: "bump-without-draining",
    description: "a sole replica bumps its epoch with batches that it cannot resend",
    edits: [["src/core/replication/leader.ts", '? "draining" : "frozen"', '? "frozen" : "frozen"']],
    violation: /AssertionError|stuck/,
    overrides: {
      nodes: 3,
      replicationFactor: 1,
      thinkMs: 10,
      durability: "fsync",
      faults: "slowDisk",
      workloads: "admin",
    },
  },
  {
    name: "zombie-commit",
    description: "the coordinator accepts a commit from a removed member",
    edits: [
      [
        "src/core/coordinator/group/offsets.ts",
        "if (code !== ErrorCode.NONE) return code; if (generation !== group.generation) return ErrorCode.ILLEGAL_GENERATION;",
        "return ErrorCode.NONE;",
      ],
    ],
    violation: /zombie/,
    overrides: { nodes: 1, faults: "", workloads: "groups" },
  },
  {
    name: "controller-ignores-log-tail",
    description: "a new controller plans without the uncommitted entries that it inherited",
    edits: [["src/core/controller/metadata_replica.ts", "index <= raft.last;", "index < 0;"]],
    violation: /gap|metadata diverged|twice/,
    overrides: { nodes: 3, faults: "crash", workloads: "admin" },
  },
  {
    name: "outcome-before-apply",
    description: "a forwarded proposal completes before its node has applied it",
    edits: [["src/core/controller/proposals.ts", "outcome !== null && index > applied", "false"]],
    violation: /before applying it/,
    overrides: { nodes: 3, faults: "", workloads: "topicChurn" },
  },
  {
    name: "journal-trimmed-too-far",
    description: "the journal is trimmed past the snapshot",
    edits: [
      [
        "src/core/controller/journal.ts",
        "elementAt(this.#chunks, 0).maxIndex <= index",
        "index > 0",
      ],
    ],
    violation: /./,
    overrides: {
      nodes: 1,
      snapshotAfterBytes: 1500,
      diskMsMax: 20,
      thinkMs: 10,
      faultIntervalMs: 100,
      durability: "fsync",
      faults: "clusterPowerCut",
      workloads: "admin,topicChurn",
    },
  },
  {
    name: "lost-disk-keeps-its-vote",
    description: "a replaced disk stays in the Raft configuration",
    edits: [
      ["src/core/controller/command_intake.ts", "this.#removeOldMember(raft, proposal)", "false"],
    ],
    violation: /lost disk is still a voter/,
    overrides: { nodes: 3, faults: "diskLoss", workloads: "" },
  },
  {
    name: "fenced-node-stays-fenced",
    description: "the controller never unfences a node",
    edits: [
      [
        "src/core/controller/failure_detector.ts",
        "isAlive && this.#stableMs(node, now) >= rejoinHoldMs",
        "false",
      ],
    ],
    violation: /is still fenced/,
    overrides: { nodes: 3, faults: "pause", workloads: "" },
  },
  {
    name: "flapping-node-stays-fenced",
    description: "the leadership backoff for a flapping node also delays unfencing",
    edits: [
      [
        "src/core/controller/failure_detector.ts",
        "isAlive && this.#stableMs(node, now) >= rejoinHoldMs",
        "this.isStable(node, now)",
      ],
    ],
    violation: /is still fenced/,
    overrides: {
      nodes: 3,
      durationMs: 30000,
      faultIntervalMs: 1000,
      thinkMs: 500,
      faults: "crash,suspend",
      workloads: "",
    },
  },
  {
    name: "barrier-without-quorum",
    description: "a deposed controller confirms that stale metadata is current",
    edits: [
      [
        "src/core/controller/command_intake.ts",
        'this.#host.stepRaft({ kind: "read", request: this.#lastRead });',
        "this.proposals.addPlanned(proposal, this.#describe(raft), raft.last, raft.term, raft.applied);",
      ],
    ],
    violation: /barrier with stale metadata/,
    overrides: {
      faults: "suspend",
      workloads: "admin",
      nodes: 3,
      faultIntervalMs: 1000,
      durationMs: 4000,
    },
  },
  {
    name: "power-cut-forgotten",
    description: "a power failure is forgotten if the next boot dies before it registers",
    edits: [
      [
        "src/core/metadata/plan/plan_nodes.ts",
        "command.bootCount > existing.bootCount + 1",
        "false",
      ],
    ],
    violation: /skipped limbo/,
    overrides: { faults: "powerCut", workloads: "", nodes: 3, durability: "os" },
  },
  {
    name: "shared-epochs-outlive-their-change",
    description: "the epochs that were built for one change are used after the next",
    edits: [
      [
        "src/core/metadata/image/metadata_view.ts",
        "this.#reportedSlot = null; this.#reportedEpochs = null;",
        "this.#reportedSlot = null;",
      ],
    ],
    violation: /liveness|epoch/,
    overrides: { faults: "crash", workloads: "", nodes: 3 },
  },
  {
    name: "initial-membership-stored-once",
    description: "a corrupt first journal record loses the initial voters",
    edits: [
      [
        "src/core/controller/journal.ts",
        "origin: this.origin",
        "origin: this.isEmpty ? this.origin : null",
      ],
    ],
    violation: /fenced|0 voters/,
    overrides: { faults: "journalCorruption", workloads: "", nodes: 3, thinkMs: 500 },
  },
  {
    name: "hidden-leader-keeps-epoch",
    description: "Metadata reports an open epoch without its leader, and later with it",
    edits: [
      [
        "src/core/broker/api/admin.ts",
        "withoutLeader(partition, ErrorCode.LEADER_NOT_AVAILABLE)",
        '{ ...partition, leaderId: none, leaderEpoch: partition.leaderEpoch - Number(image.epochStateOf(slot) !== "open") }',
      ],
    ],
    violation: /E1/,
    overrides: { nodes: 3, workloads: "", outage: "nodes", outageFaults: "oneWay" },
  },
  {
    name: "old-epoch-fetch-served",
    description: "a leader serves a fetch that names one of its own older epochs",
    edits: [
      [
        "src/core/broker/fetch/fetch_validation.ts",
        "image.epochOf(part.slot as Slot)",
        "image.leaderSinceOf(part.slot as Slot)",
      ],
    ],
    violation: /got a batch of epoch/,
    overrides: { nodes: 3, faults: "crash", workloads: "fetchSessions" },
  },
];

/** Too few seeds reach these. */
export const scriptedClusterBugs: readonly ScriptedBug[] = [
  {
    name: "truncated-limit-adopted",
    description: "a read that spans an unclean election gives its old limit to a peer",
    edits: [
      [
        "src/core/partition/reads/reads.ts",
        "part.limit > this.#highWatermarkOf(part.slot)",
        "false",
      ],
    ],
    test: ["test/sim/broker/unclean_election.test.ts", "old limit to a peer .replica kept"],
    violation: /"kind": "read"/,
  },
  {
    name: "removed-replica-limit-adopted",
    description: "a removed replica checks a read's limit against its truncated high watermark",
    edits: [
      [
        "src/core/partition/partition.ts",
        "this.highWatermarkOf(slot) : offset(0);",
        "this.highWatermarkOf(slot) : this.highWatermarkOf(slot);",
      ],
    ],
    test: ["test/sim/broker/unclean_election.test.ts", "old limit to a peer .replica removed"],
    violation: /"kind": "read"/,
  },
  {
    name: "new-batches-evict-loaded-ones",
    description: "a new leader forgets the batches that were in flight at the old one",
    edits: [
      [
        "src/core/partition/producers/producer_state.ts",
        "loadedBatchesKeptMs = 600_000",
        "loadedBatchesKeptMs = 0",
      ],
    ],
    test: ["test/sim/broker/producer_failover.test.ts", "in flight at the old leader"],
    violation: /"errorCode": 45/,
  },
  {
    name: "lost-outcome-awaited",
    description: "a proposal waits out its timeout after its response was lost in a reset",
    edits: [
      [
        "src/core/controller/controller.ts",
        "this.#proposals.onInboundClosed(input.node)",
        "undefined",
      ],
    ],
    test: ["test/sim/controller.test.ts", "its response is lost"],
    violation: /-\s+"rejected"/,
  },
  {
    name: "deposed-leader-rejects-sequence",
    description: "a deposed leader returns a fatal sequence error from stale state",
    edits: [
      [
        "src/core/broker/api/00_produce.ts",
        "broker.metadataBarrier.wait(",
        "((then) => then(true))(",
      ],
    ],
    test: ["test/sim/broker/stale_metadata.test.ts", "does not reject the sequence"],
    violation: /Expected: 6\nReceived: 45/,
  },
  {
    name: "unfenced-before-snapshot-applied",
    description: "a node gets clients while its data thread is still applying a snapshot",
    edits: [["src/core/controller/controller.ts", "return !isApplied || ", "return "]],
    test: ["test/sim/snapshot_catch_up.test.ts", "stays fenced"],
    violation: /Expected: "fenced"/,
  },
  {
    name: "uncommitted-metadata-kept",
    description: "a deposed controller keeps metadata that its successor overwrote",
    edits: [
      [
        "src/core/controller/metadata_replica.ts",
        "if (hasDiverged) this.#rebuild(raft, index - 1);",
        "",
      ],
    ],
    test: ["test/sim/snapshot_catch_up.test.ts", "successor overwrote"],
    violation: /metadata-gap|"lost"/,
  },
  {
    name: "joining-node-not-redirected",
    description: "a joining node is not redirected to the controller",
    edits: [
      ["src/core/controller/discovery.ts", "return this.#redirectToController(from);", "return;"],
    ],
    test: ["test/sim/joining.test.ts", "loses power before it has metadata"],
    violation: /timed out waiting for the node to join/,
  },
];
