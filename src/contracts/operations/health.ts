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
