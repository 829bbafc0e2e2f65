// What TCP has measured on the replication connection to each peer. Only Linux reports it.

import type { PeerLink } from "../../contracts/operations/health.ts";
import { counter, gauge, type Metric, type MetricSources, type Sample } from "./metric_sources.ts";

export function linkMetrics({ broker }: MetricSources): Metric[] {
  const perPeer = (valueOf: (link: PeerLink) => number) => (): Sample[] =>
    broker.health.links.map((link) => [String(link.peer), valueOf(link)]);
  return [
    gauge(
      "peer_round_trip_seconds",
      "Smoothed round trip of the replication connection to a peer. Linux only.",
      perPeer(({ roundTripMs }) => roundTripMs / 1000),
      "peer",
    ),
    gauge(
      "peer_slow_seconds",
      "How long that connection has been full, or its round trip above 150 ms. Otherwise 0.",
      perPeer(({ slowMs }) => slowMs / 1000),
      "peer",
    ),
    counter(
      "peer_sent_bytes_total",
      "Bytes that the peer has acknowledged on that connection.",
      perPeer(({ sentBytes }) => sentBytes),
      "peer",
    ),
    counter(
      "peer_sent_segments_total",
      "TCP segments with data sent on that connection, including retransmissions.",
      perPeer(({ sentSegments }) => sentSegments),
      "peer",
    ),
    counter(
      "peer_retransmitted_segments_total",
      "TCP segments retransmitted on that connection.",
      perPeer(({ retransmittedSegments }) => retransmittedSegments),
      "peer",
    ),
  ];
}
