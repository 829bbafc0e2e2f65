import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import {
  leaderEpoch,
  memberId,
  nodeId,
  offset,
  partitionIndex,
  toLogPosition,
  topicId,
} from "../base/ids.ts";
import {
  type MetadataKind,
  type MetadataRecord,
  metadataTables,
} from "../../proto/records/metadata.ts";
import { stampCrc } from "./batch.ts";
import { encodeMetadata, readMetadata } from "./metadata_records.ts";
import { buildBatch } from "./records.ts";
import { noRebalance } from "../contracts/host/commands.ts";

const id = topicId("AAAAAAAAAAAAAAAAAAAABA");
const registration = {
  node: nodeId(3),
  host: "h",
  port: 9092,
  listeners: [],
  peerHost: "p",
  peerPort: 9192,
  dataPort: 9193,
  machine: -1 as const,
  isCoordinatorOnly: false,
  rack: null,
  memberId: memberId("d"),
  bootId: 5,
  bootCount: 7,
  logPosition: toLogPosition(2 ** 40),
  isLimbo: true,
  isUnproven: false,
  version: "",
  featureLevelMax: 1,
  fileDefaults: null,
  isSyncedDataIntact: false,
};
const placementList = {
  tables: [{ strategy: 1, width: 2, members: [1, 2, 1, 3].map(nodeId), pinned: [nodeId(1)] }],
  placements: [{ table: 0, salt: 1, shift: 12, writeQuorum: 2, spares: [], sparesFrom: 0 }],
};
const assignment = { leader: nodeId(3), placement: 0 };
const named = { partition: partitionIndex(1), epoch: leaderEpoch(5) };

/** One record of each kind, with optional parts both present and absent. */
const prefix = {
  version: { epoch: 4, sequence: 2 ** 40 },
  end: 9,
  chunks: [{ epoch: 3, sequence: 7, end: 9, bytes: 2 ** 33, overheadBytes: 0, maxTimestamp: -1 }],
  tombstones: [{ start: 1, end: 5, ageMs: 2 ** 35 }],
  isRemote: true,
  dirtyStart: 3,
  cleanedTo: 2,
  unreadableAt: 1,
  expiredTo: 0,
  erasure: null,
  cleanedAt: 2 ** 41,
};

const samples: readonly MetadataRecord[] = [
  { kind: "cluster", clusterId: "AAAAAAAAAAAAAAAAAAAAAQ" },
  { kind: "feature-level", level: 1 },
  { kind: "register", ...registration },
  { kind: "register", ...registration, fileDefaults: [] },
  {
    kind: "node-defaults",
    node: nodeId(1),
    fileDefaults: [{ name: "log.retention.ms", value: "1" }],
  },
  { kind: "register", ...registration, machine: nodeId(0), isCoordinatorOnly: true },
  { kind: "user", name: "alice", credentials: [], endedSessions: [1_800_000_000_000] },
  {
    kind: "topic",
    pendingReplicationFactor: 0,
    isRecovered: false,
    recovery: { mark: "b", previousMark: "a", ends: [0, 2 ** 40] },
    truncations: [{ mark: "c", previousMark: "b", partition: 1, epoch: 4, end: 2 ** 39 }],
    singleReplica: 0,
    growths: [{ fromCount: 2, wall: 5 }],
    wasKeyedLater: true,
    topicId: id,
    name: "t",
    partitions: 3,
    replicationFactor: 1,
    ...placementList,
    assignments: [assignment],
    configs: [{ name: "a", value: "1" }],
  },
  {
    kind: "partitions",
    topicId: id,
    count: 9,
    wall: 7,
    ...placementList,
    assignments: [assignment, assignment],
  },
  { kind: "delete-topic", topicId: id },
  {
    kind: "configs",
    resource: 2,
    name: "t",
    changes: [
      { name: "a", value: null },
      { name: "b", value: "" },
    ],
  },
  { kind: "producer-ids", first: 2 ** 50, count: 1000 },
  {
    kind: "seals",
    topics: [
      {
        topicId: id,
        partitions: [
          {
            ...named,
            target: leaderEpoch(3),
            end: offset(2 ** 45),
            lossPossible: true,
            spares: [],
            sparesFrom: 0,
            writeQuorum: 0,
          },
        ],
      },
    ],
  },
  {
    kind: "trims",
    topics: [
      {
        topicId: id,
        partitions: [{ partition: partitionIndex(1), offset: offset(4), intoBatch: 0 }],
      },
    ],
  },
  {
    kind: "node-state",
    node: nodeId(3),
    incarnation: 2 ** 40,
    state: 1,
    isLimbo: false,
    isUnproven: false,
    isDiskImpaired: true,
    fullness: 2,
    isIsolated: false,
    isStopping: false,
    hasFinishedWrites: false,
  },
  {
    kind: "unclean-elections",
    topics: [
      {
        topicId: id,
        partitions: [
          { partition: partitionIndex(1), epoch: 2, abandoned: [nodeId(3)], divergedTo: 7 },
        ],
      },
    ],
  },
  {
    kind: "out-of-sync",
    topics: [
      {
        topicId: id,
        partitions: [
          {
            partition: partitionIndex(1),
            node: nodeId(3),
            from: 2 ** 40,
            epoch: 2,
            conflictEpoch: 1,
            committedTo: 0,
            committedEpoch: 0,
            limboEpoch: 0,
            divergedTo: 0,
            version: 9,
          },
        ],
      },
    ],
  },
  {
    kind: "in-sync",
    node: nodeId(3),
    topics: [{ topicId: id, partitions: [{ partition: partitionIndex(1) }] }],
  },
  { kind: "rebalance", status: { ...noRebalance, state: "running", waitingFor: "node 3" } },
  { kind: "unregister", node: nodeId(3) },
  {
    kind: "moves",
    ...placementList,
    moves: [{ leader: nodeId(1), from: 0, to: [assignment, assignment] }],
  },
  {
    kind: "bumps",
    topics: [
      {
        topicId: id,
        partitions: [{ ...named, isTransactional: true, incarnation: 7, end: offset(2 ** 45) }],
      },
    ],
  },
  {
    kind: "assigns",
    ...placementList,
    topics: [{ topicId: id, partitions: [{ ...named, ...assignment }] }],
  },
  {
    kind: "placements",
    ...placementList,
    topics: [{ topicId: id, partitions: [{ partition: partitionIndex(1), placement: 0 }] }],
  },
  {
    kind: "start-reassignment",
    nodes: [nodeId(3)],
    topics: [{ topicId: id, partitions: [{ partition: partitionIndex(1) }] }],
  },
  {
    kind: "remote-log",
    topicId: id,
    partition: partitionIndex(3),
    change: {
      version: { epoch: 3, sequence: 9 },
      from: 5,
      to: 2 ** 40,
      chunks: [
        {
          epoch: 3,
          sequence: 8,
          end: 2 ** 40,
          bytes: 100,
          maxTimestamp: -1,
          origin: 1,
          metadataIndex: 70,
          uploadedAt: 1e12,
          overheadBytes: 0,
          level: 0,
          count: 1,
          manifestBytes: 0,
        },
      ],
      compactedTo: 4,
      restoredEnds: [2],
    },
  },
  {
    kind: "key-index",
    topicId: id,
    partition: partitionIndex(3),
    index: {
      version: { epoch: 3, sequence: 9 },
      runs: [
        {
          epoch: 3,
          sequence: 2 ** 40 + 8,
          start: 5,
          end: 9,
          count: 3,
          bytes: 4096,
          cleanedTo: 2,
          expiredTo: -1,
        },
      ],
    },
  },
  { kind: "link-key", generation: 2, secret: "c2VjcmV0" },
  { kind: "bucket", marker: "markers/a" },
  {
    kind: "bucket-claim",
    claim: {
      generation: 7,
      node: 2,
      bootId: 9,
      starts: [4],
      wall: 5,
      snapshotRetentionMs: 3,
      retiredClusters: ["a"],
    },
  },
  { kind: "restore", state: { ancestors: ["a"], snapshot: 7, step: 1, stepCount: 2 } },
  { kind: "prefix", topicId: id, partition: partitionIndex(1), prefix },
  {
    kind: "caught-up",
    node: nodeId(3),
    incarnation: 2 ** 40,
    topics: [{ topicId: id, partitions: [{ partition: partitionIndex(1), since: 2 ** 41 }] }],
  },
  {
    kind: "acls",
    added: [
      {
        resourceType: "Group",
        resourceName: "g",
        patternType: "Literal",
        principal: "User:a",
        host: "*",
        operation: "All",
        permission: "Allow",
      },
    ],
    removed: [],
  },
  {
    kind: "quotas",
    changes: [
      {
        entity: [{ entityType: "ip", entityName: null }],
        ops: [{ key: "k", value: 1.5, remove: false }],
      },
    ],
  },
  { kind: "snapshot", index: 99 },
  {
    kind: "node",
    isDiskImpaired: true,
    fullness: 1,
    isIsolated: true,
    isStopping: false,
    hasFinishedWrites: false,
    ...registration,
    rack: "r",
    incarnation: 12,
    state: 2,
  },
  {
    kind: "partition-states",
    topicId: id,
    first: partitionIndex(0),
    ...placementList,
    partitions: [
      {
        leader: nodeId(3),
        epoch: leaderEpoch(4),
        since: leaderEpoch(4),
        logStart: offset(1),
        intoBatch: 1,
        prefix,
        isTransactional: true,
        placement: 0,
        desired: 0,
        target: leaderEpoch(2),
        targetStart: offset(8),
        targetLeader: nodeId(2),
        targetPlacement: 0,
        sealed: [{ epoch: leaderEpoch(1), start: offset(0), ...assignment, lossPossible: true }],
      },
    ],
  },
  {
    kind: "reassignments",
    topicId: id,
    partitions: [
      {
        partition: partitionIndex(1),
        since: 2 ** 41,
        caughtUp: [nodeId(3)],
        moves: [{ from: 0, to: 0 }],
      },
    ],
    ...placementList,
  },
  {
    kind: "sizes",
    topicId: id,
    partition: partitionIndex(1),
    ranges: [{ start: 1, end: 5, bytes: 2 ** 40 }],
  },
  { kind: "snapshot-end", records: 5 },
];

function read(batches: Uint8Array): {
  records: [number, MetadataRecord][];
  reason: string | null;
} {
  const records: [number, MetadataRecord][] = [];
  const rejection = readMetadata(batches, (record, index) => records.push([index, record]));
  return { records, reason: rejection?.reason ?? null };
}

function concat(...batches: Uint8Array[]): Uint8Array {
  return new Uint8Array(Buffer.concat(batches));
}

describe("wire: metadata records", () => {
  test("there is a sample of every kind", () => {
    const kinds = new Set<MetadataKind>(samples.map((record) => record.kind));
    expect([...kinds].sort()).toEqual((Object.keys(metadataTables) as MetadataKind[]).sort()); // proof: keys of the table
  });

  test("every kind round-trips with its log index", () => {
    const first = encodeMetadata(samples.slice(0, 5), 1, 1000);
    const second = encodeMetadata(samples.slice(5), 6, 2000);
    const { records, reason } = read(concat(first, second));
    expect(reason).toBeNull();
    expect(records).toEqual(samples.map((record, i) => [i + 1, record]));
  });

  test("empty input has no records", () => {
    expect(read(new Uint8Array(0))).toEqual({ records: [], reason: null });
  });

  test("reading stops at the first corrupt batch", () => {
    const good = encodeMetadata(samples.slice(0, 2), 1, 0);
    const bad = encodeMetadata(samples.slice(2, 3), 3, 0);
    bad[bad.length - 1] = (bad.at(-1) ?? 0) ^ 1;
    expect(read(concat(good, bad, good))).toMatchObject({
      records: [
        [1, {}],
        [2, {}],
      ],
      reason: "truncated",
    });
  });

  test("a batch truncated at any point is rejected", () => {
    const batch = encodeMetadata(samples, 1, 0);
    for (let length = 1; length < batch.length; length += 1) {
      expect(read(batch.slice(0, length))).toEqual({ records: [], reason: "truncated" });
    }
  });

  const unsupported: readonly (readonly [string, number[], string])[] = [
    ["another frame version", [2, 1, 0, 1, 0], "version"],
    ["an unknown type", [1, 99, 0], "version"],
    ["a newer version of a known type", [1, 2, 1, 0, 0, 0], "version"],
    ["no body", [1, 2], "truncated"],
    ["an empty value", [], "version"],
    ["a long varint", [1, 0x80, 0x80, 0x80, 0x80, 0x80, 1], "varint"],
  ];
  for (const [what, value, reason] of unsupported) {
    test(`an unsupported value is rejected (${what})`, () => {
      const batch = buildBatch([{ key: null, value: new Uint8Array(value), timestamp: 0 }]);
      expect(read(batch)).toEqual({ records: [], reason });
    });
  }

  test("a record without a value is rejected", () => {
    expect(read(buildBatch([{ key: null, value: null, timestamp: 0 }])).reason).toBe("null");
  });

  test("corrupt bytes with a valid CRC never throw", async () => {
    const original = encodeMetadata(samples, 1, 0);
    await fc.assert(
      fc.property(
        fc.array(fc.tuple(fc.nat(original.length - 1), fc.nat(255)), {
          minLength: 1,
          maxLength: 4,
        }),
        (flips) => {
          const batch = new Uint8Array(original);
          for (const [at, value] of flips) if (at >= 21) batch[at] = value;
          stampCrc(batch, new DataView(batch.buffer), 0);
          const { records, reason } = read(batch);
          expect(reason === null ? records.length : -1).toBeLessThanOrEqual(samples.length);
        },
      ),
      { numRuns: 2000 },
    );
  });
});
