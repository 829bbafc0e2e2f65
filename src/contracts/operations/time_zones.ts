// The time zone rules with which schedules are computed (ADR 349).

/** The IANA release in Bun's ICU, which has no call that returns it. On macOS, Bun uses the system's ICU. */
export const timeZoneRulesVersion = "2026e";
