import { expect, test } from "bun:test";
import { nodeId } from "./ids.ts";
import { type LinkMeter, LinkProgress, type PeerWait } from "./link_progress.ts";

const peer = nodeId(2);
const tickMs = 10;

/** One link, whose bytes the test moves. */
class Fixture implements LinkMeter {
  sent = 0;
  delivered = 0;
  received = 0;
  roundTripMs = 0;
  overtakeCount = 0;
  isFull = false;
  isConnected = true;
  systemCalls = 0;
  readonly probes: number[] = [];
  readonly links = new LinkProgress(
    () => this,
    (_, id) => {
      this.probes.push(id);
      this.sent += 64;
    },
  );

  sentBytes = () => this.sent;
  receivedBytes = () => this.received;
  deliveryTo() {
    this.systemCalls += 1;
    const { delivered: deliveredBytes, roundTripMs, overtakeCount, isFull } = this;
    return this.isConnected ? { deliveredBytes, roundTripMs, overtakeCount, isFull } : null;
  }

  send(bytes: number, previous?: PeerWait): PeerWait {
    this.sent += bytes;
    return this.links.start(peer, previous);
  }

  readonly deliverAll = (): void => void (this.delivered = this.sent);

  readonly receive = (): void => {
    this.deliverAll();
    this.received += 1000;
  };

  /** Returns the time until the wait has been idle for `timeoutMs`, or Infinity after a minute. */
  timeOut(wait: PeerWait, timeoutMs: number, onTick: (elapsedMs: number) => void): number {
    for (let elapsedMs = tickMs; elapsedMs <= 60_000; elapsedMs += tickMs) {
      this.links.advance(tickMs);
      onTick(elapsedMs);
      if (wait.idleMs() >= timeoutMs) return elapsedMs;
    }
    return Infinity;
  }
}

test("link progress: a quick exchange causes no system call and no probe", () => {
  const link = new Fixture();
  expect(link.timeOut(link.send(100), 40, link.receive)).toBe(40);
  expect(link).toMatchObject({ systemCalls: 0, probes: [] });
});

test.each([100, 1000])("link progress: a silent peer times out on time (%d ms)", (timeoutMs) => {
  const blocked = new Fixture();
  expect(blocked.timeOut(blocked.send(100), timeoutMs, () => {})).toBe(timeoutMs);

  const gone = Object.assign(new Fixture(), { isConnected: false });
  expect(gone.timeOut(gone.send(0), timeoutMs, () => (gone.received += 1))).toBe(timeoutMs);

  // The kernel of a frozen process keeps acknowledging what follows the message.
  const frozen = new Fixture();
  const acknowledge = (): void => {
    frozen.sent += 1000;
    frozen.deliverAll();
  };
  expect(frozen.timeOut(frozen.send(100), timeoutMs, acknowledge)).toBe(timeoutMs);
});

test.each([2, 65, 150])(
  "link progress: a distant peer that is silent costs one more round trip (%d ms)",
  (roundTripMs) => {
    const expectedMs = Math.ceil((100 + roundTripMs) / tickMs) * tickMs;
    const blocked = Object.assign(new Fixture(), { roundTripMs });
    expect(blocked.timeOut(blocked.send(100), 100, () => {})).toBe(expectedMs);
    expect(blocked.probes).toEqual([50]);

    const frozen = Object.assign(new Fixture(), { roundTripMs });
    const acknowledge = (ms: number): void => (ms >= roundTripMs ? frozen.deliverAll() : undefined);
    expect(frozen.timeOut(frozen.send(100), 100, acknowledge)).toBe(expectedMs);
  },
);

test("link progress: a probe that overtakes a lost segment earns it a retransmission", () => {
  const link = Object.assign(new Fixture(), { roundTripMs: 65 });
  const overtake = (ms: number): void => void (link.overtakeCount = Number(ms >= 115));
  expect(link.timeOut(link.send(100), 100, overtake)).toBe(380);
});

test("link progress: a full link postpones timeouts for as long as TCP keeps trying", () => {
  const link = Object.assign(new Fixture(), { roundTripMs: 90, isFull: true });
  const wait = link.send(1e6);
  const delays: number[] = [];
  expect(link.timeOut(wait, 500, () => delays.push(wait.delayMs()))).toBe(5000);
  expect(Math.max(...delays)).toBe(4990);
});

test("link progress: a dropped request times out on a full link", () => {
  const link = Object.assign(new Fixture(), { roundTripMs: 90, isFull: true });
  const respond = (): void => {
    link.deliverAll();
    for (const id of link.probes)
      if (id + 90 <= link.links.now) link.links.onProbeReturned(peer, id);
  };
  expect(link.timeOut(link.send(100), 500, respond)).toBe(540);
});

test("link progress: a timeout counts from the last acknowledged byte of the message", () => {
  const link = new Fixture();
  const wait = link.send(1e6);
  const deliver = (ms: number): void => void (link.delivered = Math.min(ms, 5000) * 100);
  expect(link.timeOut(wait, 1000, deliver)).toBe(6000);
  expect(wait.delayMs()).toBe(5000);
});

test("link progress: a response may take any time while it arrives, also across a retransmission", () => {
  const link = Object.assign(new Fixture(), { roundTripMs: 65 });
  const receive = (ms: number): void => {
    link.deliverAll();
    if (ms >= 120 && ms % 1000 < 700) link.receive();
  };
  expect(link.timeOut(link.send(100), 100, receive)).toBe(Infinity);
});

test.each([0, 2000])(
  "link progress: a dropped request times out on a busy link (queue of %d ms)",
  (queueMs) => {
    const link = new Fixture();
    const receive = (): void => {
      link.receive();
      for (const id of link.probes)
        if (id + queueMs < link.links.now) link.links.onProbeReturned(peer, id);
    };
    expect(link.timeOut(link.send(100), 500, receive)).toBe(Math.max(500, 460 + queueMs));
  },
);

test("link progress: the peer's bytes are no progress while the connection to it is stuck", () => {
  const link = new Fixture();
  expect(link.timeOut(link.send(100), 1000, () => (link.received += 1000))).toBe(1000);

  // The connection breaks after the request, so that no probe gets through.
  const later = new Fixture();
  const wait = later.send(100);
  later.deliverAll();
  expect(later.timeOut(wait, 1000, () => (later.received += 1000))).toBe(1300);
});

test("link progress: a response to another request is no probe", () => {
  const link = new Fixture();
  const receive = (): void => {
    link.receive();
    link.links.onProbeReturned(peer, 2 ** 40);
  };
  expect(link.timeOut(link.send(100), 100, receive)).toBe(Infinity);
});

test("link progress: a wait that is first read late takes a second look at a busy link", () => {
  const link = new Fixture();
  const wait = link.send(1e6);
  link.links.advance(1000);
  expect(wait.idleMs()).toBe(0);
  expect(link.timeOut(wait, 1000, () => {})).toBe(50);
});

test("link progress: a repeated request keeps the delay of its first copy", () => {
  const link = new Fixture();
  const first = link.send(1e6);
  link.timeOut(first, 300, (ms) => (link.delivered = Math.min(ms * 1000, link.sent)));
  const third = link.send(100, link.send(100, first));
  expect(link.timeOut(third, 100, link.deliverAll)).toBe(100);
  expect(third.delayMs()).toBe(1000);
});
