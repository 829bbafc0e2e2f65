// Chooses the voters of the metadata quorum: 1, 3 or 5 nodes, spread over machines and racks (ADRs 64
// and 94), with the rest as learners. A learner replaces a voter that has been offline for too long.

import type { MemberId } from "../../base/ids.ts";
import { leastCrowded, type Location } from "../metadata/metadata.ts";
import type { Configuration } from "../raft/raft.ts";

export interface Candidate extends Location {
  readonly member: MemberId;
  readonly isAlive: boolean;
  /** Offline for long enough to be replaced. */
  readonly isGone: boolean;
}

type Members = Pick<Configuration, "voters" | "learners">;

/** Always odd, because one additional voter would not tolerate an additional failure. */
function targetVoterCount(nodes: readonly Location[]): number {
  const { length } = oneOnEachMachine(nodes);
  if (length >= 5) return 5;
  return length >= 3 ? 3 : 1;
}

function oneOnEachMachine(nodes: readonly Location[]): readonly Location[] {
  return [...new Map(nodes.map((node) => [node.machine, node])).values()];
}

/**
 * Whether five voters would share a machine while three would not, or three survive the loss of any
 * rack while five do not, as with racks aaabc.
 */
function needsThreeVoters(nodes: readonly Location[]): boolean {
  const machines = oneOnEachMachine(nodes);
  if (machines.length < nodes.length && targetVoterCount(nodes) === 3) return true;
  const sizes = [...Map.groupBy(machines, ({ rack }) => rack).values()].map(({ length }) => length);
  const seats = sizes.reduce((sum, size) => sum + Math.min(size, 2), 0);
  return sizes.length >= 3 && sizes.length < machines.length && seats < 5;
}

/** The number of voters that a healthy cluster settles on. */
export function voterCountFor(nodes: readonly Location[]): number {
  return needsThreeVoters(nodes) ? 3 : targetVoterCount(nodes);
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
  const spares = nodes.filter(
    ({ member, isAlive, isGone }) => isAlive && !isGone && learners.includes(member),
  );
  const usable = [
    ...registered.filter(({ isAlive, isGone }) => isAlive && !isGone),
    ...registered.filter(({ isAlive, isGone }) => !isAlive && !isGone),
    ...spares,
  ];
  const choose = (count: number): readonly Candidate[] => {
    const chosen: Candidate[] = [];
    for (const candidates of [usable, registered])
      while (chosen.length < count) {
        const [next] = leastCrowded(chosen, candidates, (location) => location);
        if (next === undefined) break;
        chosen.push(next);
      }
    return chosen;
  };

  const reachable = Math.min(targetVoterCount(nodes), voters.length + spares.length);
  const count = Math.max(voters.length, reachable % 2 === 0 ? reachable - 1 : reachable);
  let chosen = choose(count - unregistered.length);
  const remaining = nodes.filter(({ isGone }) => !isGone);
  if (unregistered.length === 0 && needsThreeVoters(remaining)) {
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
