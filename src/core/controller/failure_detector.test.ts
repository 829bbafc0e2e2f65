import { expect, test } from "bun:test";
import { nodeId } from "../../base/ids.ts";
import {
  dataThreadHangMs,
  leadershipBackoffMsMin,
  pausedTimeoutMsMax,
  pauseMemoryMs,
  rejoinHoldMs,
} from "../../limits/limits.ts";
import { FailureDetector, loadingDataAgeMs } from "./failure_detector.ts";

const node = nodeId(1);
const timeoutMs = 250;
const lostAfterMs = 60_000;

/** Delivers a heartbeat every 50 ms in [from, to]. */
function sendHeartbeats(detector: FailureDetector, from: number, to: number, dataAgeMs = 0): void {
  for (let now = from; now <= to; now += 50) detector.onHeartbeat(node, dataAgeMs, now);
}

test("failure detector: fences a node exactly at the heartbeat timeout", () => {
  const detector = new FailureDetector(timeoutMs, lostAfterMs);
  sendHeartbeats(detector, 0, 1000);
  expect(detector.nextCommand(node, "active", 1000 + timeoutMs - 1)).toBeNull();
  expect(detector.nextCommand(node, "active", 1000 + timeoutMs)).toBe("fence");
  expect(detector.nextCommand(node, "draining", 1000 + timeoutMs)).toBe("fence");
});

test("failure detector: a refused connection fences a node unless a heartbeat follows", () => {
  const detector = new FailureDetector(timeoutMs, lostAfterMs);
  sendHeartbeats(detector, 0, 1000);
  detector.onConnectionRefused(node, 1001);
  expect(detector.nextCommand(node, "active", 1001)).toBe("fence");
  detector.onHeartbeat(node, 0, 1010);
  expect(detector.nextCommand(node, "active", 1010)).toBeNull();
});

test("failure detector: a node that loads a snapshot is neither fenced nor unfenced", () => {
  const detector = new FailureDetector(timeoutMs, lostAfterMs);
  sendHeartbeats(detector, 0, 5000, loadingDataAgeMs);
  expect(detector.nextCommand(node, "active", 5000)).toBeNull();
  expect(detector.nextCommand(node, "fenced", 5000)).toBeNull();
  expect(detector.isStable(node, 5000)).toBe(false);
  sendHeartbeats(detector, 5050, 6050);
  expect(detector.nextCommand(node, "fenced", 6050)).toBe("unfence");
});

test("failure detector: a delayed heartbeat does not unfence a dead node", () => {
  const detector = new FailureDetector(timeoutMs, lostAfterMs);
  sendHeartbeats(detector, 0, 1000);
  detector.onStateChange(node, "fenced", 1000 + timeoutMs);
  // It looks like the end of a pause, which extends the timeout beyond the hold.
  detector.onHeartbeat(node, 0, 1900);
  for (let now = 1900; now < 10_000; now += 50) {
    expect(detector.nextCommand(node, "fenced", now)).toBeNull();
    expect(detector.isStable(node, now)).toBe(false);
  }
});

test("failure detector: fences a node whose data thread is stalled", () => {
  const detector = new FailureDetector(timeoutMs, lostAfterMs);
  sendHeartbeats(detector, 0, 1000, dataThreadHangMs);
  expect(detector.nextCommand(node, "active", 1000)).toBeNull();
  sendHeartbeats(detector, 1050, 3000, dataThreadHangMs + 1);
  expect(detector.nextCommand(node, "active", 3000)).toBe("fence");
  expect(detector.nextCommand(node, "fenced", 3000)).toBeNull();
});

test("failure detector: a local pause does not count against other nodes", () => {
  const detector = new FailureDetector(timeoutMs, lostAfterMs);
  sendHeartbeats(detector, 0, 1000);
  detector.onLocalPause(5000);
  expect(detector.nextCommand(node, "active", 6100)).toBeNull();
});

test("failure detector: a flapping node is unfenced but regains leadership with backoff", () => {
  const detector = new FailureDetector(timeoutMs, lostAfterMs);
  let now = 0;
  for (const times of [1, 2, 4, 8]) {
    sendHeartbeats(detector, now, now + 500);
    now += 500 + pausedTimeoutMsMax;
    expect(detector.nextCommand(node, "active", now)).toBe("fence");
    detector.onStateChange(node, "fenced", now);
    sendHeartbeats(detector, now, now + rejoinHoldMs - 50);
    expect(detector.nextCommand(node, "fenced", now + rejoinHoldMs - 1)).toBeNull();
    detector.onHeartbeat(node, 0, now + rejoinHoldMs);
    expect(detector.nextCommand(node, "fenced", now + rejoinHoldMs)).toBe("unfence");
    detector.onStateChange(node, "active", now + rejoinHoldMs);
    const leadsAt = now + times * leadershipBackoffMsMin;
    sendHeartbeats(detector, now + rejoinHoldMs, leadsAt);
    expect(detector.isStable(node, leadsAt - 1)).toBe(false);
    expect(detector.isStable(node, leadsAt)).toBe(true);
    now = leadsAt;
  }
});

test("failure detector: declares an unreachable node lost, but not a drained or stalled one", () => {
  const detector = new FailureDetector(timeoutMs, lostAfterMs);
  sendHeartbeats(detector, 0, 1000);
  expect(detector.nextCommand(node, "fenced", 1000 + lostAfterMs - 1)).toBeNull();
  expect(detector.nextCommand(node, "fenced", 1000 + lostAfterMs)).toBe("declare-lost");
  for (const state of ["retired", "lost"] as const)
    expect(detector.nextCommand(node, state, 1000 + lostAfterMs)).toBeNull();
  sendHeartbeats(detector, 1050, 1000 + lostAfterMs, dataThreadHangMs + 1);
  expect(detector.nextCommand(node, "fenced", 1000 + lostAfterMs)).toBeNull();
});

/** The silence after `from` at which an active node is fenced. */
function timeoutAfter(detector: FailureDetector, from: number): number {
  let ms = 0;
  while (detector.nextCommand(node, "active", from + ms) === null) ms += 50;
  return ms;
}

test.each([
  [500, 1000],
  [2000, pausedTimeoutMsMax],
  [pausedTimeoutMsMax, timeoutMs],
])(
  "failure detector: a fence for a pause of %d ms sets the timeout to %d ms for a while",
  (pauseMs, expected) => {
    const detector = new FailureDetector(timeoutMs, lostAfterMs);
    sendHeartbeats(detector, 0, 1000);
    const resumedAt = 1000 + pauseMs;
    detector.onHeartbeat(node, 0, resumedAt);
    detector.onStateChange(node, "fenced", resumedAt + 10);
    sendHeartbeats(detector, resumedAt + 50, resumedAt + 1000);
    detector.onStateChange(node, "active", resumedAt + 1000);
    expect(timeoutAfter(detector, resumedAt + 1000)).toBe(expected);
    sendHeartbeats(detector, resumedAt + 1000, resumedAt + pauseMemoryMs);
    expect(timeoutAfter(detector, resumedAt + pauseMemoryMs)).toBe(timeoutMs);
  },
);

test.each([
  [50, timeoutMs],
  [2000, pausedTimeoutMsMax],
])(
  "failure detector: a node that runs %d ms between pauses of 2 s gets %d ms",
  (runMs, expected) => {
    const detector = new FailureDetector(timeoutMs, lostAfterMs);
    detector.onHeartbeat(node, 0, 0);
    detector.onStateChange(node, "fenced", timeoutMs);
    let now = 0;
    for (let pauses = 0; pauses < 4; pauses += 1, now += 2000 + runMs)
      sendHeartbeats(detector, now + 2000, now + 2000 + runMs);
    expect(timeoutAfter(detector, now)).toBe(expected);
  },
);

test("failure detector: a restart, or a silence without a fence, is not a pause", () => {
  const detector = new FailureDetector(timeoutMs, lostAfterMs);
  sendHeartbeats(detector, 0, 1000);
  sendHeartbeats(detector, 1500, 3000);
  expect(timeoutAfter(detector, 3000)).toBe(timeoutMs);
  detector.onStateChange(node, "fenced", 3250);
  detector.onProcessStart(node, 3500);
  sendHeartbeats(detector, 3550, 4000);
  expect(timeoutAfter(detector, 4000)).toBe(timeoutMs);
});
