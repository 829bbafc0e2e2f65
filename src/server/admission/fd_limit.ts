// Derives a connection limit from the open file limit, so that clients cannot use up the
// descriptors that the log needs.

import { readFileSync } from "node:fs";

/** Reserved for segments, indexes, peer handshakes, and HTTP connections that no scan has found yet. */
const reservedDescriptors = 256;
/** The control, data and request channels each have a connection in both directions. */
const descriptorsPerPeer = 6;

/** Lowers a single node's connection limit by what its peers need, but never below 1. */
export function reserveForPeers(limit: number, nodeCount: number): number {
  return Math.max(1, limit - descriptorsPerPeer * Math.max(0, nodeCount - 1));
}

/** Parses /proc/self/limits. Returns at least 1, so that an operator can still connect. */
export function parseConnectionLimit(limits: string): number {
  const [, soft = ""] = /^Max open files\s+(\d+)/m.exec(limits) ?? [];
  return soft === "" ? Number.POSITIVE_INFINITY : Math.max(1, Number(soft) - reservedDescriptors);
}

/** Returns infinity if /proc is unavailable. */
export function connectionLimit(): number {
  try {
    return parseConnectionLimit(readFileSync("/proc/self/limits", "utf8"));
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}
