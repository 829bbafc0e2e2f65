// The requests that repair sends for a sealed epoch.

import { expect, test } from "bun:test";
import type { Placement } from "../../base/copyset.ts";
import type { EpochRecord, PartitionEpochs } from "../../base/epochs.ts";
import { leaderEpoch, nodeId, offset, slot as slotOf } from "../../base/ids.ts";
import type { ReplicationEffects } from "./effects.ts";
import { Member } from "./member.ts";
import type { PeerMessage } from "./messages.ts";
import { Repair } from "./repair.ts";
import { replicationLimits } from "./settings.ts";

const slot = slotOf(0);
const [self, one, two] = [nodeId(0), nodeId(1), nodeId(2)];
const members = Int32Array.from([self, one, two]);
const table = { id: 1, strategy: "per_partition", width: 3, members } as const;
const placement: Placement = { table, salt: 0, shift: 0, writeQuorum: 2 };

/** Epoch 1 has the offsets 0 to 2, epoch 2 is open. */
function epochsFrom(logStart: number): PartitionEpochs {
  const shared = { leader: one, leaderIncarnation: 1, placement, lossPossible: false };
  const epochs: readonly EpochRecord[] = [
    { ...shared, epoch: leaderEpoch(1), state: "sealed", start: offset(0), end: offset(3) },
    { ...shared, epoch: leaderEpoch(2), state: "open", start: offset(3), end: -1 },
  ];
  const [current, durability] = [leaderEpoch(2), "fsync"] as const;
  const next = { placement, reassignment: null };
  return { current, logStart: offset(logStart), durability, ...next, epochs };
}

test("replication: repair stops requesting batches once they are trimmed", () => {
  const member = new Member(self, 1, replicationLimits);
  const repair = new Repair(self, replicationLimits, member);
  let sent: PeerMessage[] = [];
  const noop = (): void => {};
  const effects: ReplicationEffects = {
    ...{ readDigest: noop, readBatch: noop, readBatches: noop, truncate: noop, trim: noop },
    ...{
      propose: noop,
      reportGap: () => {},
      splitBatches: (run) => [run],
      pullMetadata: noop,
      append: () => null,
      fence: () => null,
    },
    send: (_, message) => void sent.push(message),
  };
  const requestedBatches = (): number[] =>
    sent.flatMap((message) =>
      message.kind === "batch-request" ? [message.base, message.end] : [],
    );
  const apply = (logStart: number): void => {
    member.applyEpochs(slot, epochsFrom(logStart), effects);
    repair.applyEpochs(slot, epochsFrom(logStart));
  };
  let now = 0;
  const tick = (): void => {
    now += replicationLimits.retryIntervalMs;
    sent = [];
    repair.tick(now, new Set(), effects);
  };

  apply(0);
  tick();
  repair.setRegistered(one, true);
  repair.setRegistered(two, true);
  repair.onDigest(-1, new Float64Array(0), true, effects);
  const digest = Float64Array.from([0, 1, 7, 1, 1, 7, 2, 1, 7]);
  const window = { from: offset(0), to: offset(3) };
  for (const from of [one, two])
    repair.onDigestResponse(
      from,
      { kind: "digest-response", slot, epoch: leaderEpoch(1), ...window, limbo: false, digest },
      effects,
    );
  expect(requestedBatches()).toEqual([0, 3]);
  apply(2);
  tick();
  expect(requestedBatches()).toEqual([2, 3]);
  apply(3);
  tick();
  expect(requestedBatches()).toEqual([]);
  expect(repair.pendingCount).toBe(0);
});
