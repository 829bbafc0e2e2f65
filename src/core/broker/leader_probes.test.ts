import { expect, test } from "bun:test";
import { type NodeId, nodeId, type Slot } from "../../base/ids.ts";
import { leaderPingMsMax } from "../../limits/limits.ts";
import { type Environment, type PeerChannel, PeerRequests } from "../partition/partition.ts";
import { LeaderProbes } from "./leader_probes.ts";

const one = nodeId(1);
const two = nodeId(2);
const slot = 0 as Slot;
const report = { deletedStreamCount: 0, unreachable: new Float64Array(0) };

class Fixture {
  readonly pings: [NodeId, number][] = [];
  readonly env = { now: 0, ownWall: 0, settings: { bootId: 0 } };
  readonly send: PeerChannel["send"] = (to, message) =>
    void this.pings.push([to, "request" in message ? message.request : 0]);
  readonly requests = new PeerRequests(this.env as Environment, {
    send: this.send,
    watch: () => ({ idleMs: () => Infinity, delayMs: () => this.delayMs }),
  });
  readonly leaders = new LeaderProbes(this.env, this, () => report);
  currentLeaders: readonly NodeId[] = [one];
  responses = 0;
  delayMs = 0;

  requestMetadata(): void {
    const leaders = () => new Map(this.currentLeaders.map((node) => [node, slot]));
    this.leaders.confirm(1, leaders, () => (this.responses += 1));
  }

  pong(from: NodeId, request: number): void {
    const message = { kind: "pong", slot, request, ...report, wall: 0 } as const;
    this.leaders.messages.pong?.(from, message);
    this.requests.receive(from, message);
  }

  tick(now: number): void {
    this.env.now = now;
    this.requests.tick();
  }
}

test("broker: a Metadata response waits for a pong from the leader", () => {
  const fixture = new Fixture();
  fixture.requestMetadata();
  fixture.requestMetadata();
  expect(fixture.pings).toEqual([
    [one, 1],
    [one, 2],
  ]);
  fixture.pong(one, 1);
  expect(fixture.responses).toBe(1);
  fixture.pong(one, 2);
  expect(fixture.responses).toBe(2);
});

test("broker: after a leader change, the response waits for the new leader", () => {
  const fixture = new Fixture();
  fixture.requestMetadata();
  fixture.currentLeaders = [two];
  fixture.leaders.onMetadataChange();
  expect(fixture.responses).toBe(0);
  fixture.pong(two, 1);
  expect(fixture.responses).toBe(1);
});

test("broker: an unreachable leader delays only one response until it responds again", () => {
  const fixture = new Fixture();
  fixture.requestMetadata();
  fixture.tick(leaderPingMsMax - 1);
  expect(fixture.responses).toBe(0);
  fixture.tick(leaderPingMsMax);
  expect(fixture.responses).toBe(1);
  fixture.requestMetadata();
  expect(fixture.responses).toBe(2);
  fixture.pong(one, 2);
  fixture.requestMetadata();
  expect(fixture.responses).toBe(2);
});

test("broker: a leader whose pong waits behind a transfer is confirmed, and is not unreachable", () => {
  const fixture = new Fixture();
  fixture.requestMetadata();
  fixture.delayMs = 500;
  fixture.tick(500);
  expect(fixture.responses).toBe(1);
  fixture.delayMs = 0;
  fixture.tick(2 * leaderPingMsMax);
  fixture.requestMetadata();
  expect(fixture.responses).toBe(1);
});
