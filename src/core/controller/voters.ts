// Chooses the voters of the metadata quorum: 1, 3 or 5 nodes, spread over the racks (ADR 64), with
// the rest as learners. A learner replaces a voter that has been offline for too long.

import type { MemberId } from "../../base/ids.ts";
import { inEmptiestRacks } from "../metadata/metadata.ts";
import type { Configuration } from "../raft/raft.ts";

export interface Candidate {
  readonly member: MemberId;
  readonly rack: string | null;
  readonly isAlive: boolean;
  /** Offline for long enough to be replaced. */
  readonly isGone: boolean;
}

type Members = Pick<Configuration, "voters" | "learners">;

/** Always odd, because one additional voter would not tolerate an additional failure. */
function targetVoterCount(nodes: number): number {
  if (nodes >= 5) return 5;
  return nodes >= 3 ? 3 : 1;
}

/** Whether three voters survive the loss of any rack while five do not, as with racks aaabc. */
function needsThreeVoters(racks: readonly (string | null)[]): boolean {
  const sizes = [...Map.groupBy(racks, (rack) => rack).values()].map(({ length }) => length);
  const seats = sizes.reduce((sum, size) => sum + Math.min(size, 2), 0);
  return sizes.length >= 3 && sizes.length < racks.length && seats < 5;
}

/** The number of voters that a healthy cluster settles on. `racks` has the rack of each node. */
export function voterCountFor(racks: readonly (string | null)[]): number {
  return needsThreeVoters(racks) ? 3 : targetVoterCount(racks.length);
}

/**
 * Returns the new membership, or null if it should not change. Earlier `nodes` are preferred, so the
 * controller comes first and is never demoted.
 */
export function chooseMembers(
  { voters, learners }: Members,
  nodes: readonly Candidate[],
): Members | null {
  const registered = nodes.filter(({ member }) => voters.includes(member));
  const unregistered = voters.filter((voter) => !nodes.some(({ member }) => member === voter));
  const spares = nodes.filter(({ member, isAlive }) => isAlive && learners.includes(member));
  const usable = [
    ...registered.filter(({ isAlive, isGone }) => isAlive && !isGone),
    ...registered.filter(({ isAlive, isGone }) => !isAlive && !isGone),
    ...spares,
  ];
  const choose = (count: number): readonly Candidate[] => {
    const chosen: Candidate[] = [];
    for (const candidates of [usable, registered])
      while (chosen.length < count) {
        const [next] = inEmptiestRacks(chosen, candidates, ({ rack }) => rack);
        if (next === undefined) break;
        chosen.push(next);
      }
    return chosen;
  };

  const reachable = Math.min(targetVoterCount(nodes.length), voters.length + spares.length);
  const count = Math.max(voters.length, reachable % 2 === 0 ? reachable - 1 : reachable);
  let chosen = choose(count - unregistered.length);
  const racks = nodes.filter(({ isGone }) => !isGone).map(({ rack }) => rack);
  if (unregistered.length === 0 && needsThreeVoters(racks)) {
    const three = choose(3);
    // A smaller quorum has no margin for a voter that is already offline.
    if (voters.length <= 3 || three.every(({ isAlive }) => isAlive)) chosen = three;
  }
  const next = [...unregistered, ...chosen.map(({ member }) => member)];
  if (next.length === voters.length && next.every((member) => voters.includes(member))) return null;
  const all = [...voters, ...learners];
  return {
    voters: all.filter((member) => next.includes(member)),
    learners: all.filter((member) => !next.includes(member)),
  };
}
