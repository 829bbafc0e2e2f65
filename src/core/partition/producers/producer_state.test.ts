import { expect, test } from "bun:test";
import { keyedProducerIdMin, slot as slotOf } from "../../../base/ids.ts";
import { Budget } from "../../../limits/budget.ts";
import { idempotencyKeyMsMin } from "../../../limits/limits.ts";
import { ProducerStates } from "./producer_state.ts";
import { ProducerTable } from "./producers.ts";

const slot = slotOf(0);
const key = keyedProducerIdMin;
const otherKey = keyedProducerIdMin + 1;

/** The leader of one empty partition. */
function lead() {
  const image = {
    slotTopic: (): object | undefined => ({ id: "t", internal: false }),
    isTransactional: () => false,
    configs: { brokerNumber: () => 86_400_000 },
  };
  const env = { wall: 1.8e12, settings: {}, image, budgets: { state: new Budget(2 ** 24) } };
  const clock = { timeBefore: (periodMs: number) => env.wall - periodMs };
  const logs = { hasActiveProducers: () => false, endOf: () => 0, clock };
  const states = new ProducerStates(env as never, logs as never, {} as never);
  states.onSlotsAdded(1);
  states.onLeadershipGained(slot);
  return { env, states };
}

test("producer state: in a full partition, only a new idempotency key replaces an old one", () => {
  const { env, states } = lead();
  states.limits.partition = 1;
  states.tableOf(slot).recordBatch(key, 0, 0, 1, 0, 0, env.wall);
  expect(states.admit(slot, otherKey, "alice")).toContain("its limit is 1");
  env.wall += idempotencyKeyMsMin;
  expect(states.admit(slot, 7, "alice")).toContain("its limit is 1");
  expect(states.admit(slot, otherKey, "alice")).toBeNull();
  expect(states.tableOf(slot).has(key)).toBe(false);
});

test("producer state: an idempotency key does not wait for the retry of a rejected batch", () => {
  const { states } = lead();
  for (const id of [7, key]) states.onRejected(slot, id, 0, 0);
  expect([7, key].map((id) => states.defer(slot, id, 0, 1, true))).toEqual([true, false]);
});

test("producer state: a replayed table is pruned only once it is far larger than the leader's", () => {
  const { env, states } = lead();
  states.tableOf(slot).recordBatch(0, 0, 0, 1, 0, 0, env.wall);
  const counts = [1002, 1003].map((count) => {
    const replayed = new ProducerTable();
    for (let id = 0; id < count; id += 1) replayed.recordBatch(id, 0, 0, 1, id, 0, env.wall);
    states.pruneReplayed(slot, replayed);
    return replayed.count;
  });
  expect(counts).toEqual([1002, 1]);
});

test("producer state: a partition of a deleted topic keeps no table until it is closed", () => {
  const { env, states } = lead();
  env.image.slotTopic = () => undefined;
  states.tableOf(slot).recordBatch(7, 0, 0, 1, 0, 0, env.wall);
  expect([[...states.slots()], env.budgets.state.used]).toEqual([[], 0]);
});
