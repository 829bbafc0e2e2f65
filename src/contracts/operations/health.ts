// The vocabulary of health reports, which nodes, the HTTP API and the CLI share.

export interface PartitionCounts {
  readonly total: number;
  /** The leader is offline. */
  readonly leaderless: number;
  /** Leaderless, or too few replicas are online to write or to read some of the records. */
  readonly unavailable: number;
  /** A replica is outside the ISR. Those that a reassignment is adding do not count. */
  readonly underReplicated: number;
  readonly underMinIsr: number;
  readonly reassigning: number;
}

/** In order of severity. "unavailable" means that some requests fail. */
export const healthStatuses = ["healthy", "degraded", "unavailable"] as const;
export type HealthStatus = (typeof healthStatuses)[number];

/** One thing that is wrong. docs/reference/health_codes.md lists the codes. */
export interface HealthReason {
  readonly code: string;
  readonly severity: Exclude<HealthStatus, "healthy">;
  /** -1 if it concerns the whole cluster. */
  readonly node: number;
  readonly message: string;
  readonly remedy: string;
}

/** The longest round trip between two nodes that is tested with the default timeouts. */
export const roundTripMsMax = 150;
/** A link that is slow for less than this only carries a burst. */
export const slowLinkMsMin = 3000;

/** What TCP has measured on a node's replication connection to a peer, in that direction. */
export interface PeerLink {
  readonly peer: number;
  /** Smoothed. It includes the time in the network's queues. */
  readonly roundTripMs: number;
  /** Acknowledged over the last five seconds. */
  readonly bytesPerSecond: number;
  /** The part of the segments of the last five seconds that were retransmissions. */
  readonly retransmittedRatio: number;
  /** How long the link has been full, or its round trip above `roundTripMsMax`. Otherwise 0. */
  readonly slowMs: number;
  /** These three count from the start of the node. */
  readonly sentBytes: number;
  readonly sentSegments: number;
  readonly retransmittedSegments: number;
}

/** The warning about `security.trusted_network`. The operator has chosen that, so it is not a reason. */
export const openToNetwork = {
  code: "open-to-network",
  remedy:
    'unless you trust everyone who can reach these ports, follow "Secure a running cluster" in the documentation',
};

export function statusOf(reasons: readonly HealthReason[]): HealthStatus {
  if (reasons.some(({ severity }) => severity === "unavailable")) return "unavailable";
  return reasons.length > 0 ? "degraded" : "healthy";
}
