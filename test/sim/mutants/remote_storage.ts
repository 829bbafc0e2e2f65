// Planted bugs in tiered storage and restore, for the cluster simulator.

import type { PlantedBug, ScriptedBug } from "./plant.ts";

const upload = "src/core/partition/tiered_storage/upload.ts";
const cleanup = "src/server/background/tiered_storage/cleanup.ts";

const oneNode = {
  nodes: 1,
  bucket: 1,
  tieredPerMille: 1000,
  durability: "fsync",
  faults: "",
  workloads: "",
  thinkMs: 30,
  partitions: 1,
  durationMs: 2000,
  diskMsMax: 1,
  networkMsMax: 3,
};
const faulty = { ...oneNode, faults: "bucketFaults", faultIntervalMs: 250 };

const manifests = "src/server/background/tiered_storage/manifests.ts";
const claims = "src/core/partition/tiered_storage/claims.ts";
const remoteIo = "src/core/partition/tiered_storage/remote_io.ts";
const claimTests = "test/sim/broker/bucket_claims.system.test.ts";
const manifestTests = "test/sim/broker/remote_manifests.system.test.ts";
const ancestorTests = "test/sim/broker/ancestors.system.test.ts";
const retirement = "src/server/background/tiered_storage/retirement.ts";
const newMetadata = "src/core/disaster_recovery/new_metadata.ts";
const restoreTests = "test/sim/broker/remote_storage.test.ts";

export const scriptedRemoteBugs: readonly ScriptedBug[] = [
  {
    name: "retirement-after-recovery-deletes-backup",
    description: "a recovery drops the uploaded chunks, and the cleanup deletes their objects",
    edits: [
      [newMetadata, "end <= unchangedTo", "end < 0"],
      [cleanup, "if (uncovered === null)", "if (true)"],
    ],
    test: [ancestorTests, "paused uploads, a slow bucket and a second recovery"],
    violation: /S7/,
  },
  {
    name: "retirement-trusts-offsets",
    description: "new records at the same offsets count as a copy of a retired cluster's records",
    edits: [[retirement, "return isListed;", "return true;"]],
    test: [ancestorTests, "from an older backup of t$"],
    violation: /S7/,
  },
  {
    name: "retirement-trusts-changed-log",
    description: "a recovery that dropped chunks claims to have inherited the whole snapshot",
    edits: [[newMetadata, "keepsAll ? old.index : 0", "old.index"]],
    test: [ancestorTests, "a survivor that has gaps"],
    violation: /S7/,
  },
  {
    name: "copy-claims-at-once",
    description: "a copy of a cluster claims the bucket before the running original can",
    edits: [[claims, "starting: 3", "starting: 0"]],
    test: [claimTests, "yields to an idle original"],
    violation: /expect\(received\)/,
  },
  {
    name: "copy-ignores-start-markers",
    description: "a copy deletes what the original uploaded while both waited to claim the bucket",
    edits: [[remoteIo, "this.isConfirmed && key.endsWith", "key.endsWith"]],
    test: [claimTests, "yields to an original that starts later"],
    violation: /expect\(received\)/,
  },
  {
    name: "cleanup-by-one-node",
    description: "one node's clock expires the snapshots",
    edits: [[cleanup, "needsSecondNode(image) ?", "false ?"]],
    test: [claimTests, "by the clock of node 1"],
    violation: /Expected length: 2/,
  },
  {
    name: "truncation-drops-whole-manifest",
    description: "uploading a lost chunk again also forgets the offloaded chunks of its manifest",
    edits: [["src/contracts/log/remote_log.ts", "return isCut ?", "return isCut && start > 0 ?"]],
    test: [manifestTests, "a seal inside a manifest"],
    violation: /expect\(received\)|not offloaded/,
  },
  {
    name: "manifest-forgets-origin",
    description: "a restored cluster looks for its ancestor's chunks under its own ID",
    edits: [[manifests, "each.origin === 0 ?", "false ?"]],
    test: [manifestTests, "its ancestors' manifests"],
    violation: /objects are missing|Received: 56/,
  },
  {
    name: "restore-accepts-writes",
    description: "a leader acknowledges a record of a topic that a restore has found empty",
    edits: [["src/core/broker/api/00_produce.ts", "broker.image.isReplacingTopics", "false"]],
    test: [restoreTests, "between the check and the deletion"],
    violation: /Expected: 19/,
  },
  {
    name: "restore-trusts-lagging-leader",
    description: "a leader confirms that a partition is empty while it still accepts records",
    edits: [["src/core/partition/replica_sizes.ts", "!image.isReplacingTopics ||", ""]],
    test: [restoreTests, "a leader that has not learned of it"],
    violation: /Received: "completed"/,
  },
  {
    name: "restore-reuses-epochs",
    description:
      "a restored partition has a leader epoch that a consumer knows from the lost cluster",
    edits: [["src/core/metadata/plan/plan_restore.ts", "+ epochGap", "+ 1"]],
    test: [restoreTests, "where the epochs of the lost cluster end"],
    violation: /expect\(received\)/,
  },
  {
    name: "missing-object-is-a-gap",
    description: "a fetch skips an object that the bucket does not return",
    edits: [
      [
        "src/core/partition/compaction/prefix_reads.ts",
        'options.isBrief === true || read.status !== "ok" || read.bytes.byteLength > 0',
        'read.status === "failed" || read.bytes.byteLength > 0',
      ],
    ],
    test: [restoreTests, "a missing or corrupt object is an error"],
    violation: /expect\(received\)/,
  },
  {
    name: "download-counts-as-complete",
    description: "the first pass over a remote prefix is the last, although it covers only a part",
    edits: [
      [
        "src/contracts/log/prefix.ts",
        "isRemote: true, dirtyStart }",
        "isRemote: false, dirtyStart }",
      ],
    ],
    test: ["test/sim/broker/remote_compaction.system.test.ts", "is written once"],
    violation: /expect\(received\)/,
  },
];

export const remoteStorageBugs: readonly PlantedBug[] = [
  {
    name: "claim-checked-by-stale-metadata",
    description: "a node that is behind in the metadata takes its cluster for a copy",
    edits: [[remoteIo, "this.#findUnexplained(markers) !== undefined &&", "false &&"]],
    violation: /bucket-conflict/,
    overrides: {
      ...oneNode,
      nodes: 3,
      faults: "partition",
      faultIntervalMs: 250,
      durationMs: 3000,
    },
  },
  {
    name: "cleanup-ignores-manifests",
    description: "a chunk counts as garbage once only a manifest lists it",
    edits: [[manifests, "yield* visitObjects(load, { ...range, from, chunks }, visit);", ""]],
    violation: /S2: .* is missing/,
    overrides: oneNode,
  },
  {
    name: "prefix-upload-lists-every-chunk",
    description: "the commit of a compacted prefix grows with its size",
    edits: [[upload, "error ??= yield* this.#fold(fanout);", ""]],
    violation: /S5:/,
    overrides: { ...oneNode, workloads: "compaction", chunkBytes: 300 },
  },
  {
    name: "objects-named-by-offset",
    description: "a repeated upload reuses the key of an attempt that may still complete",
    edits: [
      [
        upload,
        "origin: 0, metadataIndex: env.image.index",
        "origin: 0, metadataIndex: 0, epoch: 1e6, sequence: env.image.remoteEndOf(this.#slot)",
      ],
    ],
    violation: /S1: .* was overwritten/,
    overrides: faulty,
  },
  {
    name: "commit-before-put",
    description: "a chunk is committed before its PUT has succeeded",
    edits: [
      [
        "src/server/background/tiered_storage/remote_tasks.ts",
        "const isReusable = yield* this.#bucket.put(",
        "const isReusable = ((...args) => run(attempt(this.#bucket.put(...args)), () => {}))(",
      ],
    ],
    violation: /S2: .* is missing/,
    overrides: faulty,
  },
  {
    name: "cleanup-by-current-metadata",
    description: "objects are deleted while the newest snapshot still lists them",
    edits: [[cleanup, "unlistedBy(bucket, oldest,", "unlistedBy(bucket, image,"]],
    violation: /S2: .* is missing/,
    overrides: { ...oneNode, workloads: "deleteRecords,topicChurn" },
  },
  {
    name: "cleanup-sweeps-new-topic",
    description: "a topic that is newer than the snapshot counts as deleted",
    edits: [
      [cleanup, "return isNewerThanSnapshot;", "return false;"],
      [cleanup, "yield* unused(expired.filter((key) => !canBeCommitted(image, key)))", "expired"],
    ],
    violation: /S2: .* is missing|remote-read-failed/,
    overrides: { ...oneNode, workloads: "topicChurn" },
  },
  {
    name: "orphans-kept",
    description: "the objects of a failed upload are deleted only when the leader changes",
    edits: [[cleanup, "compareIds(id, snapshot.remoteLogOf(slot).version) > 0", "true"]],
    violation: /S3: .* is garbage/,
    overrides: faulty,
  },
  {
    name: "restore-reuses-producer-ids",
    description: "a restored cluster assigns the producer IDs that followed the snapshot",
    edits: [
      ["src/core/metadata/plan/plan_restore.ts", "record.first + producerIdGap", "record.first"],
    ],
    violation: /S2: producer IDs/,
    overrides: { ...oneNode, faults: "crash", faultIntervalMs: 250 },
  },
  {
    name: "object-without-aborts",
    description: "an object does not record which batches are aborted",
    edits: [[upload, "aborted: this.#aborted", "aborted: []"]],
    violation: /T[12]:/,
    overrides: { ...oneNode, workloads: "transactions" },
  },
  {
    name: "object-without-producer-state",
    description: "offloading forgets the producers of the remote batches",
    edits: [[upload, "replayRuns(producers,", "replayRuns(new ProducerTable(),"]],
    violation: /duplicate|as out of order|changed from/,
    overrides: { ...oneNode, faults: "crash", faultIntervalMs: 250 },
  },
];
