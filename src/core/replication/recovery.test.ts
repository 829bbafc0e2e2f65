// Recovery of a batch whose transfer takes many retry intervals.

import { expect, test } from "bun:test";
import type { EpochRecord, PartitionEpochs } from "../../base/epochs.ts";
import { leaderEpoch, nodeId, offset, slot as slotOf } from "../../base/ids.ts";
import { transferBytesPerMs } from "../../base/limits.ts";
import type { ReplicationEffects } from "./effects.ts";
import { Member } from "./member.ts";
import { noDigest } from "./messages.ts";
import { Recovery } from "./recovery.ts";
import { replicationLimits } from "./settings.ts";

const [slot, base, epoch, by] = [slotOf(0), offset(0), leaderEpoch(1), leaderEpoch(2)];
const [oldLeader, follower, newLeader] = [nodeId(0), nodeId(1), nodeId(2)];
const members = Int32Array.of(oldLeader, follower, newLeader);
const table = { id: 1, strategy: "per_partition", width: 3, members } as const;
const placement = { table, salt: 0, shift: 0, writeQuorum: 2 };
const target: EpochRecord = {
  epoch,
  leader: oldLeader,
  leaderIncarnation: 1,
  state: "open",
  start: base,
  end: -1,
  placement,
  lossPossible: false,
};
const epochs: PartitionEpochs = {
  current: by,
  logStart: base,
  durability: "fsync",
  placement,
  reassignment: null,
  epochs: [target],
};
const { retryIntervalMs } = replicationLimits;
const transferMs = 8 * retryIntervalMs;
const replica = {
  base,
  count: 1,
  checksum: 7,
  batch: new Uint8Array(transferMs * transferBytesPerMs),
};

function effectsWith(overrides: Partial<ReplicationEffects>): ReplicationEffects {
  const noop = (): void => {};
  return {
    send: noop,
    readDigest: noop,
    readBatch: noop,
    readBatches: noop,
    truncate: noop,
    trim: noop,
    propose: noop,
    reportGap: () => {},
    splitBatches: (run) => [run],
    pullMetadata: noop,
    append: () => null,
    fence: () => null,
    ...overrides,
  };
}

test("recovery: a batch that arrives late is kept and replicated once", () => {
  const received: string[] = [];
  const effects = effectsWith({
    send: (to, { kind }) => {
      if (to === newLeader) received.push(kind);
    },
  });
  const recovery = new Recovery(slot, by, target, epochs, replicationLimits);
  let now = 0;
  const advance = (ms: number): void => {
    for (const end = now + ms; now < end; now += retryIntervalMs) recovery.tick(now, effects);
  };
  const sealed = {
    kind: "sealed",
    slot,
    by,
    target: epoch,
    highWatermark: base,
    limbo: false,
    incarnation: 1,
    digest: Float64Array.of(base, replica.count, replica.checksum),
  } as const;
  recovery.receive(newLeader, { ...sealed, digest: noDigest }, effects);
  recovery.receive(follower, sealed, effects);

  // Recovery seals the follower again. That response is queued after the batch.
  advance(transferMs);
  recovery.receive(follower, { kind: "batch-response", slot, epoch, base, by, replica }, effects);
  recovery.receive(follower, sealed, effects);
  advance(transferMs);
  expect(received).toEqual(["recovery-store"]);
  advance(retryIntervalMs);
  expect(received).toEqual(["recovery-store", "recovery-store"]);
});

test("recovery: a member ignores retries while it reads and sends the batch", () => {
  const reads: number[] = [];
  const effects = effectsWith({ readBatch: (id) => void reads.push(id) });
  const member = new Member(follower, 1, replicationLimits);
  const requestAfter = (ms: number): void => {
    member.tick(ms);
    member.receive(
      newLeader,
      { kind: "batch-request", slot, epoch, base, end: offset(base + 1), by },
      effects,
    );
  };
  requestAfter(0);
  requestAfter(transferMs);
  for (const id of reads) member.onBatchRead(id, { kind: "ok", replica }, effects);
  requestAfter(transferMs - 1);
  expect(reads).toHaveLength(1);
  requestAfter(1);
  expect(reads).toHaveLength(2);
});
