// When replicas' reports that they lack something may be believed (ADR 130). Epoch recovery, timestamp
// lookups and the search for a producer snapshot cannot know whether that thing has ever existed. Repair
// and the producer loader know that a hole was committed, so they count only proven reports (ADR 323).

import type { NodeId } from "../../base/ids.ts";

/**
 * What a replica's report of an absence is worth.
 *
 *   proven     it has everything that it has acknowledged, although it may lag
 *   unproven   it has restarted, and may run on an earlier copy of its disk
 *   none       it is in limbo, has found corruption, or has not responded
 */
export type Evidence = "proven" | "unproven" | "none";

export function evidenceOf(isConclusive: boolean, isProven: boolean): Evidence {
  if (!isConclusive) return "none";
  return isProven ? "proven" : "unproven";
}

/**
 * Whether something that no response has contained was never committed. `isQuorum` says whether the
 * selected nodes meet every write quorum, and `isAnyAwaited` whether another response is worth a wait.
 *
 * Unproven replicas have to count in the end. After a restart of all nodes, a proof needs an epoch
 * recovery, which needs absences.
 */
export function isAbsenceBelieved(
  evidenceFrom: (node: NodeId) => Evidence,
  isQuorum: (counts: (node: NodeId) => boolean) => boolean,
  isAnyAwaited: () => boolean,
): boolean {
  if (isQuorum((node) => evidenceFrom(node) === "proven")) return true;
  return isQuorum((node) => evidenceFrom(node) !== "none") && !isAnyAwaited();
}
