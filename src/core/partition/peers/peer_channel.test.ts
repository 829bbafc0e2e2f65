import { expect, test } from "bun:test";
import { nodeId } from "../../../base/ids.ts";
import { noLinks, type PeerWait } from "../../../base/link_progress.ts";
import type { Environment } from "../environment.ts";
import { PeerChannel } from "./peer_channel.ts";
import { PeerRequests } from "./peer_requests.ts";

const peer = nodeId(2);

function createEnv() {
  return { now: 0, settings: { nodeId: 1, bootId: 0 }, effects: { linkMeter: noLinks } };
}

test.each([
  ["a busy thread counts in full", 100, 1000],
  ["a pause counts little", 1000, 210],
])("peer channel: in a second of silence, %s", (_, stepMs, idleMs) => {
  const env = createEnv();
  const channel = new PeerChannel(env as unknown as Environment, () => 0);
  const wait = channel.watch(peer);
  while (env.now < 1000) {
    env.now += stepMs;
    channel.tick(10);
  }
  expect(wait?.idleMs()).toBe(idleMs);
});

test("peer requests: responses that do not end a request postpone its deadline only once", () => {
  const env = createEnv();
  const roundTrip: PeerWait = { idleMs: () => 0, delayMs: () => 150 };
  const channel = { send() {}, watch: () => roundTrip };
  const requests = new PeerRequests(env as unknown as Environment, channel);
  const request = requests.open({
    responses: ["pong"],
    resendMs: 100,
    timeoutMs: 5000,
    send: (): void => request.watch(peer),
    onResponse() {},
  });
  for (let i = 0; i < 3; i += 1) {
    request.send();
    requests.receive(peer, { kind: "pong", request: request.id });
  }
  expect(request.deadline).toBe(5150);
});
