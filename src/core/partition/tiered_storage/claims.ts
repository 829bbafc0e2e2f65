// Renews the cluster's claim to its bucket (ADR 116). A claim is committed before it is stored, so the
// metadata explains every claim that this cluster has stored (S6). `RemoteIo.probe` looks for others.
//
// A copy cannot tell its start from a restart, so a node that starts lets a running cluster go first:
//
// 1. The disks are copied at generation 7, and the copy starts. It finds claim 7, and waits.
// 2. The original commits and stores claim 8.
// 3. The copy finds claim 8 and stops, before it has deleted anything or stored a snapshot.
//
// If the original is waiting too, the first to upload or claim wins; see `RemoteIo.announceStart`.

import { assert } from "../../../base/assert.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import type { RemoteSettings } from "../../../contracts/host/remote_tasks.ts";
import { claimKey, generationOf } from "../../../contracts/log/bucket_claim.ts";
import { type Environment, isOnline } from "../environment.ts";
import type { RemoteIo } from "./remote_io.ts";

const intervalMsMax = 60_000;
/**
 * The intervals without a new claim after which a node proposes one, by its ID among the online
 * nodes. The lowest is last, because it cleans up and needs the terms of another node.
 */
const renewalIntervals = { highest: 1, other: 1.5, lowest: 2, starting: 3 };

export class Claims {
  readonly #env: Environment;
  readonly #io: RemoteIo;
  /** Null until the first tick. */
  #generation: number | null = null;
  /** Monotonic ms. */
  #waitingSince = 0;
  /** The key of the last claim that this node tried to store, if that failed. */
  #failedKey: string | null = null;

  constructor(env: Environment, io: RemoteIo) {
    this.#env = env;
    this.#io = io;
  }

  tick(): void {
    const { generation } = this.#env.image.bucketClaim;
    if (generation === this.#generation) return;
    this.#io.isConfirmed = this.#generation !== null || generation === 0;
    this.#generation = generation;
    this.#waitingSince = this.#env.now;
  }

  /** The error of a rejected claim stands until the next attempt, or until there is a newer claim. */
  get isUnstored(): boolean {
    const { clusterId, bucketClaim } = this.#env.image;
    return this.#failedKey === claimKey(clusterId, bucketClaim);
  }

  /** An outage does not count toward the wait, because it may keep the original from renewing too. */
  onProbeFailed(): void {
    if (this.#io.conflict !== null && this.#generation !== 0) this.#io.isConfirmed = false;
    if (!this.#io.isConfirmed) this.#waitingSince = this.#env.now;
  }

  isRenewalDue({ snapshotIntervalMs, cleanupIntervalMs }: RemoteSettings): boolean {
    const { image, now, settings } = this.#env;
    if (this.#generation === 0) return image.topicCount > 0;
    const intervalMs = Math.min(intervalMsMax, snapshotIntervalMs, cleanupIntervalMs);
    const intervals = (now - this.#waitingSince) / intervalMs;
    if (!this.#io.isConfirmed) return intervals >= renewalIntervals.starting;
    const online = [...image.nodes()]
      .map(({ node }) => node)
      .filter((node) => isOnline(this.#env, node));
    if (settings.nodeId >= Math.max(...online)) return intervals >= renewalIntervals.highest;
    return (
      intervals >= renewalIntervals[settings.nodeId > Math.min(...online) ? "other" : "lowest"]
    );
  }

  /** Call right after a successful probe. Returns an error message or null. */
  *renew(remote: RemoteSettings): Steps<string | null> {
    const { image, settings } = this.#env;
    const { clusterId, bucketClaim: current } = image;
    const { markers } = this.#io;
    this.tick();
    if (!this.isRenewalDue(remote)) return null;
    const startError = yield* this.#io.announceStart();
    if (startError !== null || this.#io.isStartUnannounced) return startError;
    // A copy that cannot write to the bucket must not get ahead of the original's generations.
    if (current.generation > 0 && !markers.includes(claimKey(clusterId, current))) {
      const error = yield* this.#store([]);
      if (error !== null) return error;
    }
    const claim = {
      generation: current.generation + 1,
      node: settings.nodeId,
      bootId: settings.bootId,
      starts: [],
      wall: Math.floor(this.#env.ownWall),
      snapshotRetentionMs: remote.snapshotRetentionMs,
      retiredClusters: remote.retiredClusters,
    };
    yield* waitFor((done) => this.#env.propose({ kind: "claim-bucket", claim }, done));
    // Another node was first, or the controller is unavailable, which is not a bucket error.
    if (claimKey(clusterId, image.bucketClaim) !== claimKey(clusterId, claim)) return null;
    // The previous claim stays, so that a concurrent listing finds at least one.
    return yield* this.#store(
      markers.filter((key) => generationOf(clusterId, key) < current.generation),
    );
  }

  *#store(replaced: readonly string[]): Steps<string | null> {
    const { clusterId, bucketClaim } = this.#env.image;
    const marker = claimKey(clusterId, bucketClaim);
    assert(!replaced.includes(marker), "a claim does not delete itself");
    const result = yield* this.#io.run({ kind: "put-marker", marker, replaced });
    this.#failedKey = result.kind === "error" ? marker : null;
    return result.kind === "error" ? result.message : null;
  }
}
