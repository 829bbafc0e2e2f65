// Reports how full this node's disk is, so that striped partitions give it fewer blocks (ADR 97). Each
// change starts a new epoch in those partitions, so there are only three steps.

import { retryIntervalMs } from "../../../limits/limits.ts";
import type { DiskCredit } from "../disk_credit.ts";
import type { Environment } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";

/** The fullness is the number of these shares of the disk that are no longer free. */
const freeFractions = [0.2, 0.1];
/** A step is taken back only once this much more is free. */
const margin = 0.05;

export class FullnessReporter implements PartitionFeature {
  readonly #env: Environment;
  readonly #disk: DiskCredit;
  #checkAt = 0;

  constructor(env: Environment, disk: DiskCredit) {
    this.#env = env;
    this.#disk = disk;
  }

  tick(): void {
    const { image, settings, now } = this.#env;
    const { freeBytes, totalBytes } = this.#disk;
    if (now < this.#checkAt || totalBytes <= 0) return;
    this.#checkAt = now + retryIntervalMs;
    const self = image.nodeOf(settings.nodeId);
    if (self?.bootId !== settings.bootId || self.isCoordinatorOnly) return;
    const fullness = freeFractions.filter(
      (share, step) => freeBytes / totalBytes < share + (step < self.fullness ? margin : 0),
    ).length;
    if (fullness === self.fullness) return;
    const { node, incarnation } = self;
    this.#checkAt = Infinity;
    this.#env.propose({ kind: "mark-fullness", node, incarnation, fullness }, () => {
      this.#checkAt = this.#env.now + retryIntervalMs;
    });
  }
}
