// Single ownership in a KIP-848 group: no two members own a partition at the same time.
//
// A member that the coordinator has expired still believes that it owns its partitions, and no
// protocol can prevent that. So a claim counts from the moment when the member received the
// partition until it sent the last commit for it that the coordinator accepted.

import type { Scenario } from "../scenario.ts";

/** Times are steps of the simulated clock. */
export interface Claim {
  readonly memberId: string;
  readonly partition: number;
  readonly from: number;
  until: number;
}

export class OwnershipModel {
  readonly #scenario: Scenario;
  readonly #claims: Claim[] = [];

  constructor(scenario: Scenario) {
    this.#scenario = scenario;
  }

  claim(memberId: string, partition: number): Claim {
    const claim = { memberId, partition, from: this.#scenario.cluster.clock.steps, until: -1 };
    this.#claims.push(claim);
    this.#scenario.count("ownershipChanges");
    return claim;
  }

  onCommit(claim: Claim, sentAt: number): void {
    claim.until = sentAt;
    const rival = this.#claims.find(
      (other) =>
        other.memberId !== claim.memberId &&
        other.partition === claim.partition &&
        other.from <= claim.until &&
        claim.from <= other.until,
    );
    this.#scenario.checkDurable(
      rival === undefined,
      () => `partition ${claim.partition} has two owners: ${claim.memberId} and ${rival?.memberId}`,
    );
  }
}
