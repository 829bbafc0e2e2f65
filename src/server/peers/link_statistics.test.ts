import { expect, test } from "bun:test";
import { elementAt } from "../../base/arrays.ts";
import { nodeId } from "../../base/ids.ts";
import type { SocketStatistics } from "../../storage/storage.ts";
import { LinkStatistics } from "./link_statistics.ts";

/** Each step is one second, in which the counters grow by the given amounts. */
class Connection {
  readonly #links: LinkStatistics;
  #now = 0;
  #ackedBytes = 0;
  #sentSegments = 0;
  #retransmittedSegments = 0;
  #busyMs = 0;

  constructor(links = new LinkStatistics()) {
    this.#links = links;
  }

  run(seconds: number, step: Partial<SocketStatistics>) {
    const links = Array.from({ length: seconds }, () => {
      const statistics = {
        roundTripMs: step.roundTripMs ?? 2,
        unsentBytes: step.unsentBytes ?? 0,
        unackedBytes: step.unsentBytes ?? 0,
        ackedBytes: (this.#ackedBytes += step.ackedBytes ?? 0),
        sentSegments: (this.#sentSegments += step.sentSegments ?? 0) % 2 ** 32,
        retransmittedSegments: (this.#retransmittedSegments += step.retransmittedSegments ?? 0),
        busyMs: (this.#busyMs += step.busyMs ?? 0),
        roundTripDeviationMs: 0,
        roundTripMsMin: 2,
        overtakingSegments: 0,
      };
      const sample = { peer: nodeId(2), connection: this, statistics };
      return elementAt(this.#links.add([sample], (this.#now += 1000)), 0);
    });
    return elementAt(links, seconds - 1);
  }
}

test("link statistics: the rate and the retransmissions cover the last five seconds", () => {
  const connection = new Connection();
  const lossy = { ackedBytes: 1e6, sentSegments: 700, retransmittedSegments: 7 };
  expect(connection.run(1, lossy)).toMatchObject({ bytesPerSecond: 0, retransmittedRatio: 0 });
  expect(connection.run(9, lossy)).toMatchObject({ bytesPerSecond: 1e6, retransmittedRatio: 0.01 });
  expect(connection.run(4, {}).bytesPerSecond).toBe(2e5);
  expect(connection.run(1, {})).toMatchObject({
    bytesPerSecond: 0,
    retransmittedRatio: 0,
    sentBytes: 1e7,
  });
});

test("link statistics: a peer whose connection has closed keeps its last round trip", () => {
  const links = new LinkStatistics();
  new Connection(links).run(3, { ackedBytes: 10, roundTripMs: 65 });
  expect(links.add([], 4000)).toMatchObject([
    { peer: 2, roundTripMs: 65, bytesPerSecond: 0, sentBytes: 30 },
  ]);
});

test("link statistics: totals continue across a new connection and the kernel's wraparound", () => {
  const links = new LinkStatistics();
  new Connection(links).run(3, { ackedBytes: 10, sentSegments: 2 ** 31 });
  expect(new Connection(links).run(1, { ackedBytes: 5, sentSegments: 1 })).toMatchObject({
    sentBytes: 35,
    sentSegments: 3 * 2 ** 31 + 1,
  });
});

test.each<[string, Partial<SocketStatistics>, number]>([
  ["a full link", { ackedBytes: 1e6, unsentBytes: 1, busyMs: 1000 }, 9000],
  ["a long round trip", { ackedBytes: 100, roundTripMs: 200 }, 9000],
  ["a busy link that keeps up", { ackedBytes: 1e6, busyMs: 1000, roundTripMs: 65 }, 0],
  ["a peer that reads slowly", { ackedBytes: 1e6, unsentBytes: 1e6, busyMs: 100 }, 0],
  ["a missing link", { unsentBytes: 1e6, busyMs: 1000 }, 0],
])("link statistics: for how long a link is slow (%s)", (_, step, slowMs) => {
  const connection = new Connection();
  expect(connection.run(10, step).slowMs).toBe(slowMs);
  expect(connection.run(1, { ackedBytes: 100 }).slowMs).toBe(0);
});
