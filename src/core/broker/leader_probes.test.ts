import { expect, test } from "bun:test";
import { type NodeId, nodeId, type Slot } from "../../base/ids.ts";
import { leaderPingMsMax } from "../../base/limits.ts";
import { LeaderProbes } from "./leader_probes.ts";

const [one, two] = [nodeId(1), nodeId(2)];
const slot = 0 as Slot;

class Fixture {
  readonly pings: [NodeId, number][] = [];
  readonly leaders = new LeaderProbes((leader, _, request) => this.pings.push([leader, request]));
  currentLeaders: readonly NodeId[] = [one];
  responses = 0;

  requestMetadata(now: number): void {
    const leaders = () => new Map(this.currentLeaders.map((node) => [node, slot]));
    this.leaders.confirm(leaders, now, () => (this.responses += 1));
  }
}

test("broker: a Metadata response waits for a pong from the leader", () => {
  const fixture = new Fixture();
  fixture.requestMetadata(0);
  fixture.requestMetadata(0);
  expect(fixture.pings).toEqual([
    [one, 1],
    [one, 2],
  ]);
  fixture.leaders.onPong(one, 1);
  expect(fixture.responses).toBe(1);
  fixture.leaders.onPong(one, 2);
  expect(fixture.responses).toBe(2);
});

test("broker: after a leader change, the response waits for the new leader", () => {
  const fixture = new Fixture();
  fixture.requestMetadata(0);
  fixture.currentLeaders = [two];
  fixture.leaders.onMetadataChange();
  expect(fixture.responses).toBe(0);
  fixture.leaders.onPong(two, 1);
  expect(fixture.responses).toBe(1);
});

test("broker: an unreachable leader delays only one response until it responds again", () => {
  const fixture = new Fixture();
  fixture.requestMetadata(0);
  fixture.leaders.tick(leaderPingMsMax - 1);
  expect(fixture.responses).toBe(0);
  fixture.leaders.tick(leaderPingMsMax);
  expect(fixture.responses).toBe(1);
  fixture.requestMetadata(leaderPingMsMax);
  expect(fixture.responses).toBe(2);
  fixture.leaders.onPong(one, 2);
  fixture.requestMetadata(leaderPingMsMax);
  expect(fixture.responses).toBe(2);
});
