import { expect, test } from "bun:test";
import { viewOf } from "../../base/arrays.ts";
import { Attribute } from "../../contracts/log/batch_summary.ts";
import { type PartitionEpochs, packEpochs, type EpochRecord } from "../../contracts/log/epochs.ts";
import {
  batchBaseOffset,
  batchEndOffset,
  batchLeaderEpoch,
  batchRecordsCount,
  stampBatch,
} from "../../wire/batch.ts";
import { buildMarker, readMarker } from "../../wire/markers.ts";
import { buildBatch } from "../../wire/records.ts";
import { encodeTransactionRecord, type Transaction } from "../coordinator/transactions.ts";
import { CommittedTransactions, LogRebuilder } from "./disaster_recovery.ts";

const epochs = packEpochs([
  { epoch: 1, leader: 1, start: 0, end: 10, lossPossible: false },
  { epoch: 3, start: 10, end: -1 },
] as EpochRecord[]) as PartitionEpochs;
const records = [{ key: null, value: null, timestamp: 1 }];
const plain = (baseOffset: number, leaderEpoch: number) =>
  buildBatch(records, { baseOffset, leaderEpoch });
const transactional = (baseOffset: number, producerId: number) =>
  buildBatch(records, {
    baseOffset,
    leaderEpoch: 1,
    producerId,
    producerEpoch: 4,
    attributes: Attribute.transactional,
  });

function commit(at: number, producerId: number): Uint8Array {
  const batch = buildMarker(
    { producerId, producerEpoch: 4, coordinatorEpoch: 0, isCommit: true },
    1,
  );
  stampBatch(viewOf(batch), 0, at, 1);
  return batch;
}

function rebuild(
  batches: readonly Uint8Array[],
  committed = new CommittedTransactions(),
  add: "add" | "addCompacted" = "add",
): string {
  const log = new LogRebuilder(epochs, 0, committed, 1);
  for (const batch of batches) log[add](batch);
  log.endTransactions();
  const describe = (batch: Uint8Array): string => {
    const view = viewOf(batch);
    const marker = readMarker(batch, 0);
    if (marker !== null) return `${marker.isCommit ? "commit" : "abort"}(${marker.producerId})`;
    if (batchRecordsCount(view, 0) > 0) return `${batchBaseOffset(view, 0)}`;
    return `gap(to ${batchEndOffset(view, 0)}, epoch ${batchLeaderEpoch(view, 0)})`;
  };
  return log.take().map(describe).join(" ");
}

test("recovery: duplicates and orphans are dropped, and a gap is split between its epochs", () => {
  expect(rebuild([plain(0, 1), plain(0, 1), plain(10, 1), plain(12, 3)])).toBe(
    "0 gap(to 10, epoch 1) gap(to 12, epoch 3) 12",
  );
});

test("recovery: an epoch that the metadata lacks supersedes the open one", () => {
  expect(rebuild([plain(10, 4), plain(10, 3), plain(11, 3)])).toBe("gap(to 10, epoch 1) 10");
});

test("recovery: a commit after a gap does not commit the records before it", () => {
  const batches = [
    transactional(0, 7),
    transactional(1, 8),
    transactional(3, 7),
    commit(4, 7),
    commit(5, 8),
  ];
  expect(rebuild(batches)).toBe("0 1 abort(7) 3 commit(7) abort(8)");
});

test("recovery: a compacted batch needs no marker", () => {
  expect(rebuild([transactional(0, 7)], undefined, "addCompacted")).toBe("0");
});

test.each([
  ["PrepareCommit", 2, 5, "commit"],
  ["CompleteCommit", 2, 5, "commit"],
  ["CompleteCommit", 2, 4, "abort"],
  ["CompleteCommit", 0, 5, "abort"],
  ["PrepareAbort", 2, 5, "abort"],
])(
  "recovery: an open transaction follows its coordinator (%s, version %d, epoch %d: %s)",
  (state, version, producerEpoch, outcome) => {
    const unused = {
      previousProducerId: -1,
      lastProducerEpoch: -1,
      timeoutMs: 1,
      partitions: new Map(),
      startedAt: 1,
      updatedAt: 1,
    };
    const value = {
      ...unused,
      state,
      version,
      producerId: 7,
      producerEpoch,
    } as unknown as Transaction;
    const committed = new CommittedTransactions();
    committed.add(buildBatch([encodeTransactionRecord({ id: "app", value }, 1)]));
    expect(rebuild([transactional(0, 7)], committed)).toBe(`0 ${outcome}(7)`);
  },
);
