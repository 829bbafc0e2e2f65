import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { type Command, noRebalance, type Outcome } from "../../contracts/host/commands.ts";
import { leaderEpoch, memberId, nodeId, offset, partitionIndex, topicId } from "../../base/ids.ts";
import { decodeCommand, decodeOutcome, encodeCommand, encodeOutcome } from "./command_codec.ts";

type ByKind<T extends { readonly kind: string }> = {
  [K in T["kind"]]: Omit<Extract<T, { kind: K }>, "kind">;
};

const acl = {
  resourceType: "Topic",
  resourceName: "t",
  patternType: "Prefixed",
  principal: "User:a",
  host: "*",
  operation: "Read",
  permission: "Deny",
} as const;
const node = nodeId(3);
const epoch = leaderEpoch(7);
const topic = topicId("AAAAAAAAAAAAAAAAAAAAAQ");
const partition = { topic, partition: partitionIndex(5) };
const incarnation = { node, incarnation: 2 ** 40 };
const result = { code: -1, message: "no" };
const done = { code: 0, message: null };

const commands: ByKind<Command> = {
  "alter-users": {
    requester: { principal: "User:job", clientAddress: "::1", credentialsId: "1,2" },
    users: [
      {
        name: "alice",
        deletions: [2],
        credentials: [
          {
            mechanism: 1,
            iterations: 4096,
            salt: Uint8Array.of(1),
            storedKey: Uint8Array.of(2),
            serverKey: Uint8Array.of(3),
          },
        ],
      },
    ],
  },
  register: {
    node,
    host: "h",
    port: 9092,
    listeners: [],
    bootstrapUsers: [],
    peerHost: "p",
    peerPort: 7070,
    dataPort: 7071,
    machine: -1,
    isCoordinatorOnly: false,
    rack: null,
    version: "test",
    featureLevelMax: 1,
    fileDefaults: null,
    failedBoot: 0,
    lostCache: false,
    isReplacement: false,
    diskId: "d",
    bootId: 2 ** 51,
    bootCount: 3,
    logPosition: 2 ** 45,
    clusterId: "c",
  },
  "create-topics": {
    topics: [
      {
        name: "t",
        partitions: -1,
        replicationFactor: 3,
        internal: false,
        assignments: [{ partition: 0, nodes: [1, 2] }],
        configs: [{ name: "retention.ms", value: null }],
      },
    ],
    validateOnly: true,
  },
  "create-acls": { acls: [acl], requester: null },
  "delete-acls": { filters: [{ ...acl, host: null, patternType: "Match" }], requester: null },
  "alter-quotas": {
    changes: [
      {
        entity: [{ entityType: "user", entityName: null }],
        ops: [{ key: "k", value: 0.5, remove: false }],
      },
    ],
    validateOnly: true,
  },
  "delete-topics": { topics: [topic] },
  "create-partitions": {
    wall: 5,
    topics: [
      { name: "t", count: 4, assignments: [[1], [2, 3]] },
      { name: "u", count: 4, assignments: null },
    ],
    validateOnly: false,
  },
  "alter-configs": {
    changes: [
      {
        resource: "broker",
        name: "1",
        replace: false,
        operations: [{ name: "log.retention.ms", operation: "append", value: "1" }],
      },
    ],
    validateOnly: false,
  },
  "allocate-producer-ids": { count: 1000 },
  "commit-seals": {
    seals: [
      {
        ...partition,
        target: epoch,
        epoch,
        end: offset(2 ** 50),
        lossPossible: true,
        spares: [node],
        sparesFrom: 7,
        writeQuorum: 2,
      },
    ],
  },
  "soft-bumps": {
    bumps: [{ ...partition, epoch, incarnation: 9, end: offset(0), isTransactional: true }],
  },
  resigns: { resigns: [{ ...partition, epoch }] },
  trim: {
    trims: [
      {
        ...partition,
        offset: offset(17),
        holds: 3,
        intoBatch: 2,
        target: 0,
        retentionMs: 5,
        retentionBytes: -1,
      },
    ],
  },
  fence: incarnation,
  unfence: incarnation,
  "declare-lost": incarnation,
  repaired: incarnation,
  "update-features": { level: 2, validateOnly: true },
  "end-session": { user: "alice", expiresAt: 1_800_000_000_000 },
  "set-link-key": { secret: "c2VjcmV0", replaces: true },
  "caught-up": { ...incarnation, partitions: [{ ...partition, since: 2 ** 40 }] },
  "choose-bucket": { marker: "markers/a" },
  "claim-bucket": {
    claim: {
      generation: 7,
      node: 2,
      bootId: 9,
      wall: 5,
      snapshotRetentionMs: 3,
      retiredClusters: ["a"],
      starts: [4],
    },
  },
  "commit-upload": {
    ...partition,
    parent: { epoch: 1, sequence: 2 },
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
  restore: { records: Uint8Array.of(1, 2) },
  "commit-key-index": {
    ...partition,
    parent: { epoch: 1, sequence: 2 },
    index: {
      version: { epoch: 1, sequence: 4 },
      runs: [
        {
          epoch: 1,
          sequence: 2 ** 40 + 3,
          start: 5,
          end: 9,
          count: 3,
          bytes: 4096,
          cleanedTo: 2,
          expiredTo: 1,
        },
      ],
    },
  },
  "commit-prefix": {
    ...partition,
    parent: { epoch: 1, sequence: 2 },
    prefix: {
      version: { epoch: 4, sequence: 2 ** 40 },
      end: 9,
      chunks: [
        { epoch: 3, sequence: 7, end: 9, bytes: 2 ** 33, overheadBytes: 0, maxTimestamp: -1 },
      ],
      tombstones: [{ start: 1, end: 5, ageMs: 2 ** 35 }],
      isRemote: true,
      dirtyStart: 3,
      cleanedTo: 2,
      unreadableAt: 1,
      expiredTo: 7,
      erasure: {
        startedAt: 1,
        markedTo: 9,
        erasedTo: 3,
        steps: [{ end: 9, dueAt: 2, metadataIndex: 4 }],
      },
      cleanedAt: 2 ** 41,
    },
    acks: [{ ...incarnation, sequences: [7] }],
    deleteRetentionMs: 5,
    minCompactionLagMs: 0,
  },
  drain: { node, isMachine: true },
  undrain: { node, isMachine: false },
  rebalance: {
    status: { ...noRebalance, moving: [{ ...partition, bytes: 2 ** 40 }] },
    moves: [{ ...partition, from: [nodeId(1)], to: [node], leader: node, copiesData: true }],
  },
  "cancel-rebalance": { at: 2 ** 41 },
  "set-replication-factor": { topic, replicationFactor: 3 },
  "alter-isr": {
    ...incarnation,
    gaps: [
      {
        ...partition,
        node,
        from: Number.MAX_SAFE_INTEGER,
        epoch,
        conflictEpoch: 1,
        committedTo: 0,
        committedEpoch: 0,
        limboEpoch: 2,
        divergedTo: 5,
      },
    ],
    closed: [{ ...partition, version: 2 ** 40 }],
  },
  unregister: { node, force: true },
  reassign: {
    partitions: [
      { ...partition, nodes: [1, 2, 3] },
      { ...partition, nodes: null },
    ],
  },
  "elect-unclean": { partitions: [partition] },
  reset: {},
  transfer: {
    partitions: [
      { ...partition, leader: node },
      { ...partition, leader: null },
    ],
  },
  "mark-node": { node, incarnation: 7, isDiskImpaired: true, isIsolated: true },
  "mark-fullness": { node, incarnation: 7, fullness: 2 },
  "resume-drains": {},
  "mark-stopping": { node, incarnation: 7, hasFinishedWrites: true },
  "resize-blocks": { partitions: [{ ...partition, shift: 9 }] },
  "describe-quorum": {},
};

const created = { name: "t", id: topic, partitions: 3, replicationFactor: 2 };
const outcomes: ByKind<Outcome> = {
  "alter-users": { changes: [{ code: 91, message: "no" }] },
  register: { result },
  "alter-isr": {},
  "mark-node": {},
  "mark-fullness": {},
  "resume-drains": {},
  "mark-stopping": {},
  "resize-blocks": {},
  rebalance: { result },
  "cancel-rebalance": { result },
  "set-replication-factor": { result },
  "create-topics": {
    topics: [
      { ...done, ...created },
      { ...result, ...created, id: null },
    ],
  },
  "create-acls": { changes: [{ code: 42, message: "invalid" }] },
  "delete-acls": { matches: [[], [acl]] },
  "alter-quotas": { changes: [{ code: 0, message: null }] },
  "delete-topics": { topics: [done, result] },
  "create-partitions": { topics: [done] },
  "alter-configs": { changes: [result] },
  "allocate-producer-ids": { result: done, first: 2 ** 51, count: 1000 },
  "commit-seals": {},
  "soft-bumps": {},
  resigns: {},
  trim: {},
  fence: {},
  unfence: {},
  "declare-lost": {},
  repaired: {},
  "update-features": { result },
  "set-link-key": { result },
  "end-session": { result },
  "caught-up": {},
  "commit-key-index": {},
  "commit-prefix": {},
  "choose-bucket": {},
  "claim-bucket": {},
  "commit-upload": {},
  restore: {},
  drain: { result },
  undrain: { result },
  unregister: { result: done },
  "describe-quorum": {
    leader: node,
    term: 4,
    committed: 99,
    learners: [],
    voters: [{ member: memberId("m"), node: -1, end: 98 }],
  },
  reassign: { partitions: [done] },
  transfer: { partitions: [result] },
  "elect-unclean": { partitions: [result] },
  reset: {},
  rejected: { result },
};

function listOf<T extends { readonly kind: string }>(byKind: ByKind<T>): readonly T[] {
  return Object.entries(byKind).map(([kind, fields]) => ({ ...(fields as object), kind }) as T); // proof: the fields of its kind
}

for (const command of listOf<Command>(commands))
  test(`controller: a command survives encoding and decoding (${command.kind})`, () => {
    expect(decodeCommand(encodeCommand(command))).toEqual(command);
  });

for (const outcome of listOf<Outcome>(outcomes))
  test(`controller: an outcome survives encoding and decoding (${outcome.kind})`, () => {
    expect(decodeOutcome(encodeOutcome(outcome))).toEqual(outcome);
  });

test("controller: decoding a corrupt command or outcome never throws", async () => {
  const all = [
    ...listOf<Command>(commands).map(encodeCommand),
    ...listOf<Outcome>(outcomes).map(encodeOutcome),
  ].map((each) => new Uint8Array(each));
  expect(decodeCommand(new Uint8Array(0))).toMatchObject({ kind: "rejected" });
  expect(all.length).toBe(Object.keys(commands).length + Object.keys(outcomes).length);
  await fc.assert(
    fc.property(
      fc.constantFrom(...all),
      fc.nat(),
      fc.nat(255),
      fc.nat(),
      (original, at, byte, length) => {
        const mutated = new Uint8Array(original);
        mutated[at % mutated.byteLength] = byte;
        const part = mutated.subarray(0, 1 + (length % mutated.byteLength));
        for (const read of [decodeCommand(part), decodeOutcome(part)])
          expect(typeof read.kind).toBe("string");
      },
    ),
    { numRuns: 5000 },
  );
});
