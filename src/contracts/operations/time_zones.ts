// The time zone rules with which schedules are computed (ADR 349).

/** The IANA release in moment-timezone. It is repeated here, so that `pyralog version` need not load the rules. */
export const timeZoneRulesVersion = "2026f";
