// Quorum arithmetic for simple and joint configurations.

import { elementAt } from "../../base/arrays.ts";
import type { MemberId } from "../../base/ids.ts";
import type { Configuration } from "./contract.ts";

export const emptyConfiguration: Configuration = {
  voters: [],
  outgoing: [],
  learners: [],
  removed: [],
};

export function isJoint(configuration: Configuration): boolean {
  return configuration.outgoing.length > 0;
}

export function isVoter(configuration: Configuration, member: MemberId): boolean {
  return configuration.voters.includes(member) || configuration.outgoing.includes(member);
}

/** All voters and learners, without duplicates, voters first. */
export function membersOf(configuration: Configuration): readonly MemberId[] {
  const { voters, outgoing, learners } = configuration;
  return [...new Set([...voters, ...outgoing, ...learners])];
}

export function votersOf(configuration: Configuration): readonly MemberId[] {
  return [...new Set([...configuration.voters, ...configuration.outgoing])];
}

function isMajority(voters: readonly MemberId[], agrees: (member: MemberId) => boolean): boolean {
  let count = 0;
  for (const voter of voters) if (agrees(voter)) count += 1;
  return count * 2 > voters.length;
}

/** True if a majority of each voter set agrees. Always false for an empty configuration. */
export function isQuorum(
  configuration: Configuration,
  agrees: (member: MemberId) => boolean,
): boolean {
  if (!isMajority(configuration.voters, agrees)) return false;
  return !isJoint(configuration) || isMajority(configuration.outgoing, agrees);
}

function majorityReached(
  voters: readonly MemberId[],
  reached: (member: MemberId) => number,
): number {
  const sorted = voters.map(reached).sort((a, b) => b - a);
  return elementAt(sorted, Math.floor(sorted.length / 2));
}

/** The highest value reached by a majority (both, in joint consensus), or 0 without voters. */
export function reachedByQuorum(
  configuration: Configuration,
  reached: (member: MemberId) => number,
): number {
  const incoming = majorityReached(configuration.voters, reached);
  if (!isJoint(configuration)) return incoming;
  return Math.min(incoming, majorityReached(configuration.outgoing, reached));
}
