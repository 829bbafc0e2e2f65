// How many offsets one step of a search covers. A search that keeps an order takes turns among its
// partitions, so a step should find only its partition's part of the matches. Where matches are rare,
// the steps grow, because each costs a fetch and a task.

const growthMax = 4;

export class StepWindow {
  /** In offsets. */
  size: number;
  /** Whether the last step found fewer matches than it should. */
  isSparse = false;
  readonly #matchesPerStep: number;
  #growth = growthMax;

  /** Without a bound, a step covers whatever one fetch returns. */
  constructor(matchesPerStep: number, isUnbounded: boolean) {
    this.#matchesPerStep = matchesPerStep;
    this.size = isUnbounded ? Number.POSITIVE_INFINITY : matchesPerStep;
  }

  /** Call after each step. */
  update(matchCount: number): void {
    this.isSparse = matchCount < this.#matchesPerStep;
    if (!this.isSparse) return;
    this.#growth = Math.min(growthMax, 1.005 * this.#growth);
    this.size = Math.ceil(this.size * this.#growth);
  }

  /** For a step that covered only a part of its window. Growth then starts slowly, so that few are wasted. */
  shrink(coveredOffsets: number): void {
    this.size = Math.max(1, Math.floor(0.75 * coveredOffsets));
    this.#growth = 1;
  }
}
