// Chooses the voters of the metadata quorum: 1, 3 or 5 nodes, with the rest as learners. A learner
// replaces a voter that has been offline for too long.

import type { MemberId } from "../../base/ids.ts";
import type { Configuration } from "../raft/raft.ts";

/** Always odd, because one additional voter would not tolerate an additional failure. */
function targetVoterCount(nodes: number): number {
  if (nodes >= 5) return 5;
  return nodes >= 3 ? 3 : 1;
}

export interface Candidate {
  readonly member: MemberId;
  readonly isAlive: boolean;
  /** Offline for long enough to be replaced. */
  readonly isGone: boolean;
}

/** Returns the new membership, or null if it should not change. `nodes` is sorted by node ID. */
export function chooseMembers(
  { voters, learners }: Pick<Configuration, "voters" | "learners">,
  nodes: readonly Candidate[],
): Pick<Configuration, "voters" | "learners"> | null {
  const spares = nodes.filter(({ member, isAlive }) => isAlive && learners.includes(member));
  const gone = nodes.filter(({ member, isGone }) => isGone && voters.includes(member));
  const missing = targetVoterCount(nodes.length) - voters.length;
  const replaced = gone.slice(0, Math.max(0, spares.length - Math.max(0, missing)));
  let count = Math.min(voters.length + Math.max(0, missing), voters.length + spares.length);
  if (count % 2 === 0 && count > voters.length) count -= 1;
  if (count === voters.length && replaced.length === 0) return null;
  const remaining = voters.filter((voter) => !replaced.some(({ member }) => member === voter));
  const added = spares.slice(0, count - remaining.length).map(({ member }) => member);
  const next = [...remaining, ...added];
  const nextLearners = [...voters, ...learners].filter((member) => !next.includes(member));
  return { voters: next, learners: nextLearners };
}
