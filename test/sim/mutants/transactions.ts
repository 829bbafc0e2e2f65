// Planted bugs in transactions. checkers/transactions.ts defines T1 to T5.

import type { PlantedBug } from "./plant.ts";

const index = "src/core/partition/transactions/transaction_index.ts";
const partition = "src/core/partition/transactions/transactions.ts";
const loader = "src/core/partition/producers/producer_loader.ts";
const cleaner = "src/core/partition/compaction/cleaner.ts";
const shard = "src/core/coordinator/transaction/shard.ts";

const calm = {
  workloads: "transactions",
  nodes: 1,
  faults: "",
  thinkMs: 30,
  networkMsMax: 3,
  durationMs: 1500,
};
const restarts = {
  ...calm,
  faults: "powerCut",
  durability: "fsync",
  faultIntervalMs: 100,
  durationMs: 3000,
};
const replicated = {
  ...calm,
  nodes: 3,
  replicationFactor: 3,
  writeQuorum: 2,
  faultIntervalMs: 150,
};

export const transactionBugs: readonly PlantedBug[] = [
  {
    name: "prepared-transaction-forgotten",
    description: "a new coordinator does not resend markers",
    edits: [
      [shard, "if (isPrepared(transaction)) this.#writeMarkers(operation, id, transaction);", ""],
    ],
    violation: /T5|stuck.*transactional producer/,
    overrides: restarts,
  },
  {
    name: "unverified-transactional-batch",
    description: "a batch that arrives after its abort marker opens a transaction",
    edits: [
      [
        "src/core/broker/produce/transactional_batches.ts",
        "if (code !== ErrorCode.NONE ||",
        'if (code !== ErrorCode.NONE || mode === "verify" ||',
      ],
    ],
    violation: /T5/,
    overrides: calm,
  },
  {
    name: "stable-offset-advances-on-append",
    description: "the last stable offset passes a transaction whose marker is not committed",
    edits: [[index, "this.#ending.push({ firstOffset, markerOffset });", ";"]],
    violation: /T[34]/,
    overrides: { ...calm, diskMsMax: 20 },
  },
  {
    name: "open-transaction-expires",
    description: "an open transaction is dropped when a new leader expires producers",
    edits: [
      [
        "src/core/partition/producers/producers.ts",
        "expire(wall: number): void {",
        "expire(wall: number): void { this.#transactions?.open.clear();",
      ],
    ],
    violation: /T[24]/,
    overrides: restarts,
  },
  {
    name: "abort-beyond-fetch-omitted",
    description: "a response lists only the aborted transactions whose marker it contains",
    edits: [
      [
        "src/core/broker/fetch/stable_ranges.ts",
        "({ firstOffset }) => firstOffset < to",
        "({ lastOffset }) => lastOffset < to",
      ],
    ],
    violation: /T2/,
    overrides: calm,
  },
  {
    name: "evicted-aborts-ignored",
    description: "the index is trusted for offsets that it no longer covers",
    edits: [[partition, "if (from >= abortedFrom)", "if (true)"]],
    violation: /T2/,
    overrides: calm,
  },
  {
    name: "full-abort-scan-trusted",
    description: "a full scan is trusted for the transactions that it ignored",
    edits: [["src/core/partition/transactions/abort_scans.ts", "Math.min(next, fullAt)", "next"]],
    violation: /T2/,
    overrides: calm,
  },
  {
    name: "transactions-loaded-without-a-copyset",
    description: "a load ends when the first replica has responded",
    edits: [
      [
        loader,
        "if (awaited.length === 0)",
        "if (image.isTransactional(load.slot) && awaited.length < nodes.length) return this.#passHole(load, range, nodes, true); if (awaited.length === 0)",
      ],
    ],
    violation: /T[1-4]|producer state from/,
    overrides: {
      ...replicated,
      nodes: 5,
      strategy: "per_record_coordinator",
      blockShift: 1,
      faults: "crash",
      faultIntervalMs: 400,
    },
  },
  {
    name: "unsynced-transactions",
    description: 'a transactional partition keeps durability "os"',
    edits: [
      ["src/core/replication/member.ts", "&& !epochs.isTransactional", ""],
      ["src/core/partition/replication_host.ts", "|| this.#env.image.isTransactional(slot)", ""],
    ],
    violation: /T[1-5]/,
    overrides: { ...restarts, durability: "os", allowDataLoss: 1 },
  },
  {
    name: "follower-ignores-aborts",
    description: "a follower reports no aborted transactions",
    edits: [["src/core/partition/transactions/follower_ranges.ts", "range?.aborted ?? []", "[]"]],
    violation: /T2/,
    overrides: replicated,
  },
  {
    name: "compaction-passes-stable-offset",
    description: "the cleaner compacts the records of open transactions",
    edits: [
      [cleaner, "Math.min(limit, transactions.lastStableOf(slot))", "limit"],
      [
        cleaner,
        "limit = Math.min(limit, stable.to);",
        "if (stable.to < stable.lastStable) limit = Math.min(limit, stable.to);",
      ],
    ],
    violation: /T[124]/,
    overrides: calm,
  },
  {
    name: "aborted-record-replaces-key",
    description: "the cleaner maps aborted records, and so drops the committed value",
    edits: [
      [
        "src/server/background/chunks/record_filter.ts",
        "isControl(header) || this.#isAborted(header)",
        "isControl(header)",
      ],
    ],
    violation: /T1.*missing/,
    overrides: calm,
  },
  {
    name: "abort-outlives-its-marker",
    description: "a response lists an aborted transaction whose marker was compacted away",
    edits: [
      [partition, "overlapping(aborted, from, lastStable)", "overlapping(aborted, at, lastStable)"],
      [
        "src/core/broker/fetch/stable_ranges.ts",
        "range.aborted[0].lastOffset < broker.image.prefixOf(slot).end",
        "false",
      ],
      [partition, "index.prune(image.tailStartOf(slot), ", "index.prune(0, "],
    ],
    violation: /T1/,
    overrides: calm,
  },
];
