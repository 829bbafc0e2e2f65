// A cluster's claim to the objects under its ID (ADR 116). A copy of its data directories has the same
// ID, but not the claims that were committed after the copy was taken.

/** What one node's clock and file allow the bucket cleanup to delete. */
export interface CleanupTerms {
  /** Unix ms. */
  readonly wall: number;
  readonly snapshotRetentionMs: number;
  readonly retiredClusters: readonly string[];
}

/** All fields but `generation` and `starts` describe the node that proposed the claim. */
export interface BucketClaim extends CleanupTerms {
  /** Increases by one with each claim. */
  readonly generation: number;
  readonly node: number;
  /** Random, so it distinguishes two clusters that reach the same generation. */
  readonly bootId: number;
  /** The boot IDs of the nodes that have announced their start in this generation. */
  readonly starts: readonly number[];
}

export const noClaim: BucketClaim = {
  generation: 0,
  node: -1,
  bootId: 0,
  starts: [],
  wall: 0,
  snapshotRetentionMs: 0,
  retiredClusters: [],
};

/** Whether a node may clean up only under a claim of another node, and within its terms. */
export function needsSecondNode(image: {
  readonly nodeCount: number;
  readonly bucketClaim: BucketClaim;
}): boolean {
  return image.nodeCount >= 3 && image.bucketClaim.generation > 0;
}

export function claimPrefix(cluster: string): string {
  return `markers/${cluster}/claims/`;
}

export function claimKey(cluster: string, { generation, bootId }: BucketClaim): string {
  return `${claimPrefix(cluster)}${generation}-${bootId}`;
}

export const startSuffix = "-start";

export function startKey(cluster: string, claim: BucketClaim, bootId: number): string {
  return claimKey(cluster, { ...claim, bootId }) + startSuffix;
}

/** Returns NaN if `key` is not a claim or a start marker of that cluster. */
export function generationOf(cluster: string, key: string): number {
  const prefix = claimPrefix(cluster);
  return key.startsWith(prefix) ? Number.parseInt(key.slice(prefix.length), 10) : Number.NaN;
}
