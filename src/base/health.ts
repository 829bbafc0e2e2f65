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
