import { expect, test } from "bun:test";
import { type NodeId, nodeId, type Slot } from "../../base/ids.ts";
import { fencedNodeAdvertiseMs, leaderPingMsMax } from "../../base/limits.ts";
import { LostLeaders } from "./leader_probes.ts";

const [one, two] = [nodeId(1), nodeId(2)];
const slot = 0 as Slot;

class Trial {
  readonly asked: [NodeId, number][] = [];
  readonly leaders = new LostLeaders((leader, _, request) => this.asked.push([leader, request]));
  named: readonly NodeId[] = [one];
  answers = 0;

  ask(now: number): void {
    const leaders = () => new Map(this.named.map((node) => [node, slot]));
    this.leaders.confirm(leaders, now, () => (this.answers += 1));
  }
}

test("broker: a Metadata response waits for a pong from the leader", () => {
  const trial = new Trial();
  trial.ask(0);
  trial.ask(0);
  expect(trial.asked).toEqual([
    [one, 1],
    [one, 2],
  ]);
  trial.leaders.heard(one, 1);
  expect(trial.answers).toBe(1);
  trial.leaders.heard(one, 2);
  expect(trial.answers).toBe(2);
});

test("broker: after a leader change, the response waits for the new leader", () => {
  const trial = new Trial();
  trial.ask(0);
  trial.named = [two];
  trial.leaders.changed();
  expect(trial.answers).toBe(0);
  trial.leaders.heard(two, 1);
  expect(trial.answers).toBe(1);
});

test("broker: an unreachable leader delays only one response until it responds again", () => {
  const trial = new Trial();
  trial.ask(0);
  trial.leaders.tick(leaderPingMsMax - 1);
  expect(trial.answers).toBe(0);
  trial.leaders.tick(leaderPingMsMax);
  expect(trial.answers).toBe(1);
  trial.ask(leaderPingMsMax);
  expect(trial.answers).toBe(2);
  trial.leaders.heard(one, 2);
  trial.ask(leaderPingMsMax);
  expect(trial.answers).toBe(2);
});

test("broker: a fenced node stays in the broker list for a limited time", () => {
  const { leaders } = new Trial();
  leaders.nodeChanged(one, true, 0);
  const before = fencedNodeAdvertiseMs - 1;
  expect([leaders.isNamed(one, before), leaders.isNamed(two, before)]).toEqual([true, false]);
  leaders.nodeChanged(one, true, before);
  expect(leaders.isNamed(one, fencedNodeAdvertiseMs)).toBe(false);
  leaders.nodeChanged(one, false, fencedNodeAdvertiseMs);
  leaders.nodeChanged(one, true, fencedNodeAdvertiseMs);
  expect(leaders.isNamed(one, fencedNodeAdvertiseMs)).toBe(true);
});
