// How a member handles messages that arrive before their epoch is known or after their partition is
// removed.

import { expect, test } from "bun:test";
import type { Placement } from "../../base/copyset.ts";
import type { PartitionEpochs } from "../../base/epochs.ts";
import {
  leaderEpoch,
  nodeId,
  offset,
  type Slot,
  slot as slotOf,
  type LogPosition,
} from "../../base/ids.ts";
import type { ReplicationEffects } from "./effects.ts";
import { Member } from "./member.ts";
import { replicationLimits } from "./settings.ts";

const [self, leader] = [nodeId(0), nodeId(1)];
const members = Int32Array.from([self, leader]);
const table = { id: 1, strategy: "per_partition", width: 2, members } as const;
const placement: Placement = { table, salt: 0, shift: 0, writeQuorum: 1 };
const position = 5 as LogPosition; // proof: an arbitrary position

function open(epoch: number): PartitionEpochs {
  const current = leaderEpoch(epoch);
  const shared = { leader, leaderIncarnation: 1, placement, lossPossible: false };
  const record = { ...shared, epoch: current, state: "open", start: offset(0), end: -1 } as const;
  const rest = { logStart: offset(0), durability: "fsync", placement, reassignment: null } as const;
  return { ...rest, current, epochs: [record] };
}

/** Creates a member with custom limits, and records its appends and digest reads. */
function memberWith(limits: Partial<typeof replicationLimits>) {
  const member = new Member(self, 1, { ...replicationLimits, ...limits });
  const stored: string[] = [];
  let digestReads = 0;
  const noop = (): void => {};
  const effects: ReplicationEffects = {
    ...{ readBatch: noop, readBatches: noop, truncate: noop, trim: noop, send: noop },
    ...{
      propose: noop,
      reportGap: () => {},
      splitBatches: (run) => [run],
      pullMetadata: noop,
      fence: () => position,
    },
    readDigest: () => {
      digestReads += 1;
    },
    append: (slot, _epoch, _highWatermark, { base }) => {
      stored.push(`${slot}@${base}`);
      return position;
    },
  };
  const store = (slot: Slot, base: number, bytes: number): void => {
    const replica = { base: offset(base), count: 1, checksum: 1, batch: new Uint8Array(bytes) };
    const [epoch, highWatermark] = [leaderEpoch(1), offset(0)];
    member.receive(leader, { kind: "store", slot, epoch, highWatermark, ...replica }, effects);
  };
  return { member, effects, stored, store, digestReads: () => digestReads };
}

test("replication: early messages are buffered per partition, up to a count and byte limit", () => {
  const { member, effects, stored, store } = memberWith({
    earlyMessagesMax: 3,
    earlyBytesMax: 100,
  });
  const [one, two] = [slotOf(1), slotOf(2)];
  store(one, 0, 60);
  store(two, 0, 60); // exceeds the byte limit
  store(two, 1, 40);
  member.applyEpochs(two, open(1), effects);
  expect(stored).toEqual(["2@1"]);
  store(one, 1, 10);
  store(one, 2, 10);
  store(one, 3, 10); // exceeds the count limit
  member.applyEpochs(one, open(1), effects);
  expect(stored).toEqual(["2@1", "1@0", "1@1", "1@2"]);
  const three = slotOf(3);
  store(three, 0, 100);
  member.remove(three);
  member.applyEpochs(three, open(1), effects);
  expect(stored).toHaveLength(4);
});

test("replication: removing a partition cancels its pending seal", () => {
  const { member, effects, digestReads } = memberWith({});
  const seal = (slot: Slot): void => {
    member.applyEpochs(slot, open(1), effects);
    const [by, target] = [leaderEpoch(2), leaderEpoch(1)];
    member.receive(leader, { kind: "seal", slot, by, target }, effects);
  };
  seal(slotOf(0));
  seal(slotOf(1));
  member.remove(slotOf(0));
  member.onDiskProgress(position, position, effects);
  expect(digestReads()).toBe(1);
});

test("replication: a read stops at the requester's high watermark", () => {
  const { member, effects } = memberWith({});
  const slot = slotOf(0);
  member.applyEpochs(slot, open(1), effects);
  const epoch = leaderEpoch(1);
  member.receive(leader, { kind: "release", slot, epoch, highWatermark: offset(9) }, effects);
  const limits: number[] = [];
  effects.readBatches = (_request, _slot, _at, limit) => void limits.push(limit);
  const sent = { slot, request: 1, offset: offset(2), bytesMax: 1, highWatermarkEpoch: epoch };
  member.receive(leader, { kind: "read", ...sent, highWatermark: offset(5) }, effects);
  expect(limits).toEqual([5]);
});
