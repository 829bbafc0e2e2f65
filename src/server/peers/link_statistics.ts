// Turns what TCP has measured on the connection to each peer into the figures that an operator sees.
// It costs one system call per peer and second, and sends nothing, so the peer's version does not matter.
//
// A link is slow while it delivers bytes, but more keep waiting for it, or while its round trip is
// above the tested one. A full receive window does not count, because that is a slow process. A link
// that delivers nothing is not slow but missing, which `PeerProbes` reports.

import type { NodeId } from "../../base/ids.ts";
import { type PeerLink, roundTripMsMax } from "../../contracts/operations/health.ts";
import type { SocketStatistics } from "../../storage/storage.ts";

export const linkSampleMs = 1000;
/** The rate and the share of retransmissions cover this many intervals. */
const windowSamples = 5;
/** A link is full if it was busy for this part of an interval. */
const fullRatio = 0.9;

export interface ConnectionSample {
  readonly peer: NodeId;
  /** Any object that stays the same for as long as the connection is open. */
  readonly connection: object;
  readonly statistics: SocketStatistics;
}

type Totals = Pick<PeerLink, "sentBytes" | "sentSegments" | "retransmittedSegments">;

class Link {
  #last: (ConnectionSample & { readonly at: number }) | null = null;
  #totals: Totals = { sentBytes: 0, sentSegments: 0, retransmittedSegments: 0 };
  readonly #window: (Totals & { readonly at: number })[] = [];
  #slowMs = 0;

  /** The figures without a connection. The round trip is the last one that TCP has measured. */
  disconnected(peer: NodeId): PeerLink {
    this.#slowMs = 0;
    const roundTripMs = this.#last?.statistics.roundTripMs ?? 0;
    const idle = { bytesPerSecond: 0, retransmittedRatio: 0, slowMs: 0 };
    return { peer, roundTripMs, ...idle, ...this.#totals };
  }

  add(sample: ConnectionSample, now: number): PeerLink {
    const { statistics } = sample;
    const last = this.#last?.connection === sample.connection ? this.#last : null;
    const growthOf = (name: keyof SocketStatistics): number =>
      statistics[name] - (last?.statistics[name] ?? 0);
    const totals = {
      sentBytes: this.#totals.sentBytes + growthOf("ackedBytes"),
      // The kernel counts segments in 32 bits.
      sentSegments: this.#totals.sentSegments + (growthOf("sentSegments") >>> 0),
      retransmittedSegments:
        this.#totals.retransmittedSegments + (growthOf("retransmittedSegments") >>> 0),
    };
    if (last === null) this.#window.length = 0;
    this.#window.push({ ...totals, at: now });
    if (this.#window.length > windowSamples + 1) this.#window.shift();
    const [first = { ...totals, at: now }] = this.#window;

    const elapsedMs = now - (last?.at ?? now);
    const isFull = statistics.unsentBytes > 0 && growthOf("busyMs") >= fullRatio * elapsedMs;
    const isDelivering = totals.sentBytes > first.sentBytes;
    const isSlow = isDelivering && (isFull || statistics.roundTripMs > roundTripMsMax);
    this.#slowMs = isSlow ? this.#slowMs + elapsedMs : 0;
    this.#last = { ...sample, at: now };
    this.#totals = totals;

    const segments = totals.sentSegments - first.sentSegments;
    const retransmitted = totals.retransmittedSegments - first.retransmittedSegments;
    return {
      peer: sample.peer,
      roundTripMs: statistics.roundTripMs,
      bytesPerSecond: isDelivering
        ? Math.round((1000 * (totals.sentBytes - first.sentBytes)) / (now - first.at))
        : 0,
      retransmittedRatio: segments === 0 ? 0 : retransmitted / segments,
      slowMs: Math.round(this.#slowMs),
      ...totals,
    };
  }
}

export class LinkStatistics {
  /** A disconnected peer stays, so that an operator sees it, and its totals continue when it returns. */
  readonly #links = new Map<NodeId, Link>();

  /** Returns the link to every peer that has ever been sampled, by peer. `now` is monotonic, in ms. */
  add(samples: readonly ConnectionSample[], now: number): readonly PeerLink[] {
    const byPeer = new Map(samples.map((sample) => [sample.peer, sample]));
    for (const peer of byPeer.keys()) this.#links.getOrInsertComputed(peer, () => new Link());
    return [...this.#links]
      .map(([peer, link]) => {
        const sample = byPeer.get(peer);
        return sample === undefined ? link.disconnected(peer) : link.add(sample, now);
      })
      .sort((a, b) => a.peer - b.peer);
  }
}
