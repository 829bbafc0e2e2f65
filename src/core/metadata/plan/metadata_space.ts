// Keeps the metadata that clients create within its part of the controller's `server.memory_limit`. Only
// planning checks it, so an image above the limit still loads.

import { ErrorCode } from "../../../base/error_code.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import type { ClusterImage } from "../image/image.ts";
import {
  metadataShareOf,
  metadataWeightMaxOf,
  partitionWeight,
  userWeight,
} from "../metadata_weights.ts";

/**
 * The part of the limit by which configs, ACLs, quotas and users may exceed it, and which each of them
 * can have in any case. A cluster that is full of topics can still be administered.
 */
const reservedFraction = 1 / 32;
/** The part of the limit that chunks can take by being small. */
const smallChunksFraction = 1 / 8;
/** The part of the limit that tombstone ages and size ranges can take. */
const rangesFraction = 1 / 8;

type MetadataKind =
  "topics" | "epochs" | "chunks" | "ranges" | "configs" | "acls" | "quotas" | "users";

/** The weight of each kind of metadata, in bytes. `topics` includes their partitions. */
export function metadataWeightsOf(image: ClusterImage): Record<MetadataKind, number> {
  return {
    topics: image.partitionCount * partitionWeight + image.topicNamesWeight,
    // A failover must not fail, so nothing reserves these. They leave less room for the other kinds.
    epochs: image.epochsWeight,
    chunks: image.chunksWeight,
    ranges: image.rangesWeight,
    configs: image.configs.weight,
    acls: image.authorizer.acls.weight,
    quotas: image.quotas.weight,
    users: image.users.size * userWeight,
  };
}

export function totalMetadataWeightOf(image: ClusterImage): number {
  return Object.values(metadataWeightsOf(image)).reduce((sum, weight) => sum + weight, 0);
}

/**
 * Whether new chunks must be as large as the cleaner allows, whatever `segment.bytes` is. The controller
 * cannot reject them instead, because compaction is how a partition gets smaller.
 */
export function hasTooManyChunks(image: ClusterImage): boolean {
  return image.chunksWeight > smallChunksFraction * metadataWeightMaxOf(image.settings);
}

/** Whether the tombstone ages and size ranges of a partition must not gain weight. */
export function hasTooManyRanges(image: ClusterImage): boolean {
  return image.rangesWeight > rangesFraction * metadataWeightMaxOf(image.settings);
}

/** The room that one command has left for its kind of metadata. */
export class MetadataSpace {
  readonly #limit: number;
  readonly #share: number;
  #used: number;
  #free: number;
  /** Shared by all rejected changes of the command. */
  #full: CommandResult | null = null;

  constructor(image: ClusterImage, kind: MetadataKind) {
    this.#limit = metadataWeightMaxOf(image.settings);
    this.#share = metadataShareOf(image.settings);
    this.#used = totalMetadataWeightOf(image);
    const free = this.#limit - this.#used;
    const own = metadataWeightsOf(image)[kind];
    this.#free = kind === "topics" ? free : this.#limit * reservedFraction + Math.max(free, -own);
  }

  /** Returns an error unless the weight fits. A change that adds nothing always does. */
  reserve(growth: number): CommandResult | null {
    if (growth <= 0) return null;
    if (growth > this.#free) {
      this.#full ??= fullError(this.#used, this.#limit, this.#share);
      return this.#full;
    }
    this.#free -= growth;
    this.#used += growth;
    return null;
  }
}

function fullError(used: number, limit: number, share: number): CommandResult {
  const megabytes = (bytes: number): string => `${(bytes / 1e6).toFixed(1)} MB`;
  return {
    code: ErrorCode.POLICY_VIOLATION,
    message: `The cluster's metadata uses ${megabytes(used)} and would exceed ${megabytes(limit)}, ${Number((100 * share).toFixed(1))}% of server.memory_limit; raise it, or delete topics, configs, ACLs, quotas or users`,
  };
}
