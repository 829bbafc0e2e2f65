// Keeps the metadata that clients create within its part of the controller's `server.memory_limit`. Only
// planning checks it, so an image above the limit still loads.

import { ErrorCode } from "../../../base/error_code.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import type { ClusterImage } from "../image/image.ts";
import { metadataWeightMaxOf, partitionWeight, userWeight } from "../metadata_weights.ts";

/**
 * The part of the limit by which configs, ACLs, quotas and users may exceed it, and which each of them
 * can have in any case. A cluster that is full of topics can still be administered.
 */
const reservedShare = 1 / 32;

/** The room that one command has left for its kind of metadata. */
export class MetadataSpace {
  #free: number;

  constructor(image: ClusterImage, kind: "topics" | "configs" | "acls" | "quotas" | "users") {
    const limit = metadataWeightMaxOf(image.settings);
    const weights = {
      topics: image.partitionCount * partitionWeight + image.topicNamesWeight,
      configs: image.configs.weight,
      acls: image.authorizer.acls.weight,
      quotas: image.quotas.weight,
      users: image.users.size * userWeight,
    };
    const free = Object.values(weights).reduce((rest, weight) => rest - weight, limit);
    this.#free = kind === "topics" ? free : limit * reservedShare + Math.max(free, -weights[kind]);
  }

  /** Returns an error unless the weight fits. A change that adds nothing always does. */
  reserve(growth: number): CommandResult | null {
    if (growth <= 0) return null;
    if (growth > this.#free) return full;
    this.#free -= growth;
    return null;
  }
}

const full: CommandResult = {
  code: ErrorCode.POLICY_VIOLATION,
  message:
    "The cluster's metadata would exceed its part of server.memory_limit; raise it, or delete topics, configs, ACLs, quotas or users",
};
