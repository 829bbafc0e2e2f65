// A registration records the deleting defaults of the node's file. A node that registered before the
// upgrade was finalized reports them afterward.

import { retryIntervalMs } from "../../../limits/limits.ts";
import { fileDefaultsOf, retentionLevel } from "../../metadata/metadata.ts";
import type { Environment } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";

export class DefaultsReporter implements PartitionFeature {
  readonly #env: Environment;
  #checkAt = 0;

  constructor(env: Environment) {
    this.#env = env;
  }

  tick(): void {
    const { image, settings, now } = this.#env;
    if (now < this.#checkAt || image.featureLevel < retentionLevel) return;
    const self = image.nodeOf(settings.nodeId);
    if (self?.bootId !== settings.bootId) return;
    this.#checkAt = Infinity;
    if (self.fileDefaults !== null) return;
    const { node, incarnation } = self;
    const fileDefaults = fileDefaultsOf(settings);
    this.#env.propose({ kind: "report-defaults", node, incarnation, fileDefaults }, () => {
      this.#checkAt = this.#env.now + retryIntervalMs;
    });
  }
}
