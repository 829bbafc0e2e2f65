// Who should agree on the metadata: 1, 3 or 5 of the nodes, the others learn. Learners take the place
// of voters that are missing, so that the loss of a node is made good where there is another one.

import type { MemberId } from "../../base/ids.ts";
import type { Configuration } from "../raft/raft.ts";

/** An odd number: one more than that survives no more losses. */
function wantedVoters(nodes: number): number {
  if (nodes >= 5) return 5;
  return nodes >= 3 ? 3 : 1;
}

export interface Candidate {
  readonly member: MemberId;
  /** It can be counted on now. */
  readonly lives: boolean;
  /** It has been away for so long that another one may take its place. */
  readonly isGone: boolean;
}

/** The members that should be, of registered nodes in the order of their ids; null: those that are. */
export function betterMembers(
  { voters, learners }: Pick<Configuration, "voters" | "learners">,
  nodes: readonly Candidate[],
): Pick<Configuration, "voters" | "learners"> | null {
  const spares = nodes.filter(({ member, lives }) => lives && learners.includes(member));
  const gone = nodes.filter(({ member, isGone }) => isGone && voters.includes(member));
  const missing = wantedVoters(nodes.length) - voters.length;
  const replaced = gone.slice(0, Math.max(0, spares.length - Math.max(0, missing)));
  let count = Math.min(voters.length + Math.max(0, missing), voters.length + spares.length);
  if (count % 2 === 0 && count > voters.length) count -= 1;
  if (count === voters.length && replaced.length === 0) return null;
  const staying = voters.filter((voter) => !replaced.some(({ member }) => member === voter));
  const added = spares.slice(0, count - staying.length).map(({ member }) => member);
  const next = [...staying, ...added];
  const others = [...voters, ...learners].filter((member) => !next.includes(member));
  return { voters: next, learners: others };
}
