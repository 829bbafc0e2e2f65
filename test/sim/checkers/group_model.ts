// The guarantees of a consumer group, across rebalances and coordinator failovers:
//
// - Within a generation, a partition has one owner.
// - Once a generation has synced, commits from earlier generations are rejected.
// - A new owner sees every commit that was acknowledged to earlier owners.

import type { Scenario } from "../scenario.ts";

export class GroupModel {
  readonly #scenario: Scenario;
  /** Member ids by `generation/partition`. */
  readonly #owners = new Map<string, string>();
  readonly #commits: { generation: number; partition: number; offset: number }[] = [];
  /** The highest generation in which a SyncGroup has succeeded. */
  generation = 0;

  constructor(scenario: Scenario) {
    this.#scenario = scenario;
  }

  onSync(generation: number, memberId: string, partitions: readonly number[]): void {
    if (generation > this.generation) this.#scenario.count("rebalances");
    this.generation = Math.max(this.generation, generation);
    for (const partition of partitions) {
      const key = `${generation}/${partition}`;
      this.#scenario.checkDurable(
        (this.#owners.get(key) ?? memberId) === memberId,
        () => `partition ${partition} has two owners in generation ${generation}`,
      );
      this.#owners.set(key, memberId);
    }
  }

  /** `generationAtSend` is this model's generation when the acknowledged commit was sent. */
  onCommit(generation: number, partition: number, offset: number, generationAtSend: number): void {
    this.#scenario.checkDurable(
      generation >= generationAtSend,
      () => `a zombie of generation ${generation} committed in generation ${generationAtSend}`,
    );
    this.#commits.push({ generation, partition, offset });
    this.#scenario.count("offsetCommits");
  }

  /** The workload commits increasing offsets, so a lower one means that a commit was lost. */
  onOffsetFetch(generation: number, partition: number, offset: number): void {
    const lost = this.#commits.find(
      (commit) =>
        commit.partition === partition && commit.generation < generation && commit.offset > offset,
    );
    this.#scenario.checkDurable(
      lost === undefined,
      () => `partition ${partition}: the committed offset fell from ${lost?.offset} to ${offset}`,
    );
  }
}
