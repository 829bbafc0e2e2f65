// Tiered storage (ADR 43, KIP-405). A leader uploads its partition as immutable chunks and commits each
// one in the metadata. That commit is the only fence: a deposed leader can leave only garbage.
//
//   uploader.ts         decides what to upload, offload, fold and delete
//   upload.ts           builds and stores the chunks
//   remote_io.ts        reads them, for compaction/prefix_reads.ts
//   bucket_fetches.ts   admits the reads of clients
//   claims.ts           keeps a copy of the cluster from changing the bucket (ADR 116)
//   restore.ts          restores another cluster's topics (ADR 44)
//
// The online node with the lowest ID also uploads metadata snapshots and deletes garbage. Both are safe
// if several nodes do them at once.
//
// Invariants: a consumer gets the same records wherever they are stored (S1); the newest snapshot
// restores a committed prefix of every tiered partition (S2); garbage is eventually deleted (S3); a
// recovery, a restore or a retirement never reduces what the bucket can restore (S7).

import { run, type Steps } from "../../../base/steps.ts";
import type {
  BucketProblem,
  RemoteSettings,
  UncoveredCluster,
} from "../../../contracts/host/remote_tasks.ts";
import { needsSecondNode } from "../../../contracts/log/bucket_claim.ts";
import { type Environment, isOnline } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { ReplicaSizes } from "../replica_sizes.ts";
import { Claims } from "./claims.ts";
import { conflictRemedy, type RemoteIo } from "./remote_io.ts";
import { Restore } from "./restore.ts";
import { type Uploader, urlNotSet } from "./uploader.ts";

interface PeriodicTask {
  readonly kind: "probe" | "claim" | "snapshot" | "cleanup";
  /** Monotonic ms. Infinite while the task runs. */
  dueAt: number;
  error: string | null;
}

export interface RemoteHealth {
  /** Why this node cannot use the bucket, or null. */
  readonly error: string | null;
  readonly remedy: string;
  /** The sums and the maximum over the partitions that this node leads; see `UploadStatus`. */
  readonly backlogRecords: number;
  readonly backlogBytes: number;
  readonly backlogMs: number;
}

const retryMs = 10_000;
/** How long health reports an unreadable object after the last attempt to read it. */
const unreadableReportMs = 60_000;

export class RemoteStorage implements PartitionFeature {
  readonly io: RemoteIo;
  readonly uploader: Uploader;
  readonly restore: Restore;
  /** The result of this node's last cleanup. It is not a failure, so the cleanup does not retry early. */
  uncovered: UncoveredCluster | null = null;
  readonly #env: Environment;
  readonly #claims: Claims;
  readonly #tasks: readonly PeriodicTask[] = [
    { kind: "probe", dueAt: 0, error: null },
    { kind: "claim", dueAt: 0, error: null },
    { kind: "snapshot", dueAt: 0, error: null },
    { kind: "cleanup", dueAt: 0, error: null },
  ];
  /** The requests that wait for the running check. */
  readonly #checkWaiters: ((problem: BucketProblem | null) => void)[] = [];
  #restoreCount = 0;
  #bucketMarker = "";

  constructor(env: Environment, io: RemoteIo, uploader: Uploader, sizes: ReplicaSizes) {
    this.#env = env;
    this.io = io;
    this.#claims = new Claims(env, io);
    this.uploader = uploader;
    this.restore = new Restore(env, io, sizes);
  }

  health(): RemoteHealth {
    const { lastUnreadable, conflict } = this.io;
    let error = conflict ?? this.#tasks.find((task) => task.error !== null)?.error ?? null;
    if (lastUnreadable !== null && this.#env.now - lastUnreadable.at < unreadableReportMs)
      error ??= lastUnreadable.message;
    // Even if this node leads nothing, it may be the one that should upload the snapshots.
    const { image, settings } = this.#env;
    if (
      settings.remote === undefined &&
      image.bucketMarker !== "" &&
      [...image.topics()].some(({ configs }) => configs.isTiered)
    )
      error ??= urlNotSet;
    const remedy =
      conflict === null
        ? '"pyralog doctor" tests the bucket from every node'
        : conflictRemedy(image.clusterId);
    const health = { error, remedy, backlogRecords: 0, backlogBytes: 0, backlogMs: 0 };
    for (const slot of this.uploader.slots()) {
      const status = this.uploader.describe(slot);
      if (status === null || !image.isUploading(slot)) continue;
      health.error ??= status.error;
      health.backlogRecords += status.backlogRecords;
      health.backlogBytes += status.backlogBytes;
      health.backlogMs = Math.max(health.backlogMs, status.backlogMs);
    }
    return health;
  }

  /** Writes, reads, lists and deletes an object. Concurrent callers share one check. */
  check(done: (problem: BucketProblem | null) => void): void {
    if (this.#checkWaiters.push(done) > 1) return;
    const { image, settings, wall } = this.#env;
    const prefix = `checks/${image.clusterId}/${settings.nodeId}/`;
    run(this.io.run({ kind: "check", prefix, name: String(Math.floor(wall)) }), (result) => {
      const problem =
        result.kind === "error"
          ? { message: result.message, remedy: "run the check again" }
          : result.problem;
      for (const waiter of this.#checkWaiters.splice(0)) waiter(problem);
    });
  }

  tick(): void {
    const { image, now } = this.#env;
    const settings = this.#env.settings.remote;
    if (settings === undefined || image.isLoadingSnapshot || image.isRestoring) return;
    // A restored cluster cannot itself be restored until it has a snapshot. A new marker needs a probe.
    if (
      (image.restoreCount !== this.#restoreCount || image.bucketMarker !== this.#bucketMarker) &&
      this.#tasks.every(({ dueAt }) => dueAt < Infinity)
    ) {
      this.#restoreCount = image.restoreCount;
      this.#bucketMarker = image.bucketMarker;
      for (const task of this.#tasks) task.dueAt = now;
    }
    this.#claims.tick();
    for (const task of this.#tasks) {
      if (now < task.dueAt) continue;
      if (this.#canRun(task, settings)) this.#run(task, settings);
      else {
        task.dueAt = now + pollMsOf(settings);
        if (task.kind !== "claim" || !this.#claims.isUnstored) task.error = null;
        if (task.kind === "cleanup") this.uncovered = null;
      }
    }
  }

  #canRun({ kind }: PeriodicTask, remote: RemoteSettings): boolean {
    const { image, settings } = this.#env;
    if (kind === "probe") return true;
    if (kind === "claim") return this.#claims.isRenewalDue(remote);
    if (!this.io.isConfirmed || !this.#isLowestOnline()) return false;
    return (
      kind === "snapshot" || !needsSecondNode(image) || image.bucketClaim.node !== settings.nodeId
    );
  }

  #isLowestOnline(): boolean {
    const { image, settings } = this.#env;
    return [...image.nodes()].every(
      ({ node }) => node >= settings.nodeId || !isOnline(this.#env, node),
    );
  }

  *#execute({ kind }: PeriodicTask, settings: RemoteSettings): Steps<string | null> {
    const error = yield* this.io.probe();
    if (error !== null) this.#claims.onProbeFailed();
    if (kind === "probe" || error !== null) return error;
    if (kind === "claim") return yield* this.#claims.renew(settings);
    // A cleanup compares this machine's clock with that of the claim's node, so they must be independent.
    const wall = Math.floor(kind === "cleanup" ? this.#env.ownWall : this.#env.wall);
    const result = yield* this.io.run({ kind, wall });
    if (result.kind === "cleanup") this.uncovered = result.uncovered;
    return result.kind === "error" ? result.message : null;
  }

  #run(task: PeriodicTask, settings: RemoteSettings): void {
    const env = this.#env;
    const intervalMs =
      task.kind === "cleanup" ? settings.cleanupIntervalMs : settings.snapshotIntervalMs;
    const pauseMs = task.kind === "claim" ? pollMsOf(settings) : intervalMs;
    task.dueAt = Infinity;
    run(this.#execute(task, settings), (error) => {
      if (error !== null && task.error === null && this.io.conflict === null)
        env.effects.log("error", "remote-storage-failed", { task: task.kind, because: error });
      task.error = error;
      task.dueAt = env.now + (error === null ? pauseMs : Math.min(intervalMs, retryMs));
    });
  }
}

/** How often a task that is due checks whether this node can run it. */
function pollMsOf({ snapshotIntervalMs, cleanupIntervalMs }: RemoteSettings): number {
  return Math.min(snapshotIntervalMs, cleanupIntervalMs, retryMs) / 10;
}
