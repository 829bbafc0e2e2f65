// Runs remote tasks on this node's host.

import { elementAt, noBytes } from "../../../base/arrays.ts";
import { Callbacks } from "../../../base/callbacks.ts";
import type { Slot } from "../../../base/ids.ts";
import type { ChunkError } from "../../../contracts/host/chunk_tasks.ts";
import {
  claimKey,
  claimPrefix,
  generationOf,
  startKey,
  startSuffix,
} from "../../../contracts/log/bucket_claim.ts";
import { compareIds } from "../../../contracts/log/prefix.ts";
import {
  chunkIndexAt,
  chunksBelow,
  isManifest,
  type RemoteChunk,
} from "../../../contracts/log/remote_log.ts";
import type {
  RemoteQuery,
  RemoteResult,
  RemoteResultOf,
  RemoteTask,
} from "../../../contracts/host/remote_tasks.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import { type ChunkRead, failedRead } from "../compaction/chunk_io.ts";
import type { ReadLease } from "../compaction/read_lease.ts";
import { type Environment, logPartition } from "../environment.ts";
import type { InputHandlers, PartitionFeature } from "../features.ts";

/** `message` is the error of a request to the bucket. */
export type RemoteRead = ChunkRead & { readonly message?: string };

/** See the "read" task. */
export type ReadOptions = Pick<Extract<RemoteTask, { kind: "read" }>, "isBrief" | "owner">;

/** Lets read-ahead span many small chunks. */
const followingMax = 8;
/** Consumers repeat a failed fetch at once. */
const logIntervalMs = 10_000;

export function conflictRemedy(cluster: string): string {
  return `if this is the copy, stop it, or make it a new cluster with "pyralog recover"; if the other one is gone for good, delete snapshots/${cluster}/ and then ${claimPrefix(cluster)} from storage.remote.url`;
}

export class RemoteIo implements PartitionFeature {
  readonly inputs: InputHandlers = {
    "remote-task-done": ({ request, result }) => this.tasks.complete(request, result),
  };
  /** Totals since this process started. */
  readonly stats = { uploadedBytes: 0, failedUploads: 0, readBytes: 0, failedReads: 0 };
  /** The last read that found an object missing or corrupt, in monotonic ms. */
  lastUnreadable: { readonly at: number; readonly message: string } | null = null;
  /** The entries in which a read has found a missing or corrupt copy of local records. */
  readonly unreadable = new WeakSet<RemoteChunk>();
  /** The keys of the markers and claims that the last successful probe found. */
  markers: readonly string[] = [];
  /** The error message while the bucket has a claim that this cluster did not commit. */
  conflict: string | null = null;
  /**
   * Whether the cluster has committed a claim since this node started or found a foreign one, or does
   * not use claims yet. Snapshots and cleanup wait for that. `Claims` sets it.
   */
  isConfirmed = false;
  readonly #env: Environment;
  readonly #lease: ReadLease;
  readonly tasks = new Callbacks<RemoteResult>();
  #foundMarker: string | null = null;
  #loggedAt = -Infinity;

  constructor(env: Environment, lease: ReadLease) {
    this.#env = env;
    this.#lease = lease;
  }

  *run<T extends RemoteTask>(task: T): Steps<RemoteResultOf<T>> {
    const result = yield* waitFor<RemoteResult>((done) =>
      this.#env.effects.runRemoteTask(this.tasks.add(done), task),
    );
    return result as RemoteResultOf<T>; // proof: matched by request id
  }

  /** Until then, an upload could replace the replicas with an object that no other node can read. */
  get isBucketVerified(): boolean {
    return this.#foundMarker === this.#env.image.bucketMarker && !this.isStartUnannounced;
  }

  get isStartUnannounced(): boolean {
    const { clusterId, bucketClaim } = this.#env.image;
    if (this.isConfirmed || bucketClaim.generation === 0) return false;
    return !this.markers.includes(startKey(clusterId, bucketClaim, this.#env.settings.bootId));
  }

  /**
   * Commits and stores this node's start marker, and then probes, so at most one of two waiting
   * clusters goes on. Call after a successful probe. Returns a bucket error or null.
   */
  *announceStart(): Steps<string | null> {
    if (!this.isStartUnannounced) return null;
    const { image, settings } = this.#env;
    const isCommitted = (): boolean => image.bucketClaim.starts.includes(settings.bootId);
    const claim = { ...image.bucketClaim, starts: [settings.bootId] };
    if (!isCommitted())
      yield* waitFor((done) => this.#env.propose({ kind: "claim-bucket", claim }, done));
    if (!isCommitted()) return null;
    const marker = startKey(image.clusterId, image.bucketClaim, settings.bootId);
    const result = yield* this.run({ kind: "put-marker", marker, replaced: [] });
    return result.kind === "error" ? result.message : yield* this.probe();
  }

  /** Checks that this node reaches the cluster's bucket and may change it. Returns an error or null. */
  *probe(): Steps<string | null> {
    const { image, metadataBarrier } = this.#env;
    const marker = image.bucketMarker;
    const result = yield* this.run({ kind: "probe", marker });
    if (result.kind === "error") {
      if (result.status === "absent") this.#foundMarker = null;
      return result.message;
    }
    const { markers } = result;
    // This node may only be behind in the metadata.
    if (
      this.#findUnexplained(markers) !== undefined &&
      !(yield* waitFor<boolean>((done) => metadataBarrier.wait(done)))
    )
      return "the controller is unavailable";
    const foreign = this.#findUnexplained(markers);
    if (foreign !== undefined) return this.#onForeignClaim(foreign);
    this.conflict = null;
    this.markers = markers;
    if (marker !== "") this.#foundMarker = marker;
    return null;
  }

  /** A running cluster ignores start markers, and its next claim makes them obsolete. */
  #findUnexplained(markers: readonly string[]): string | undefined {
    const { clusterId, bucketClaim: claim } = this.#env.image;
    const own = new Set(claim.starts.map((bootId) => startKey(clusterId, claim, bootId)));
    own.add(claimKey(clusterId, claim));
    return markers.find(
      (key) =>
        generationOf(clusterId, key) >= claim.generation &&
        !own.has(key) &&
        !(this.isConfirmed && key.endsWith(startSuffix)),
    );
  }

  #onForeignClaim(key: string): string {
    const { image, effects } = this.#env;
    const because = `another cluster with this cluster's ID has written ${key} to the bucket, so one of the two runs on a copy or backup of the other's disks; this one has stopped uploading and deleting objects`;
    if (this.conflict === null)
      effects.log("error", "bucket-conflict", { because, remedy: conflictRemedy(image.clusterId) });
    this.#foundMarker = null;
    this.conflict = because;
    return because;
  }

  /** Like `probe`, but proposes this node's bucket if the cluster has none, and announces a start. */
  *verifyBucket(): Steps<string | null> {
    const { image, settings } = this.#env;
    const hasBucket = (): boolean => image.bucketMarker !== "";
    if (!hasBucket()) {
      const error = yield* this.probe();
      if (error !== null) return error;
      const marker = `markers/${image.clusterId}/${settings.nodeId}`;
      const result = yield* this.run({ kind: "put-marker", marker, replaced: [] });
      if (result.kind === "error") return result.message;
      yield* waitFor((done) => this.#env.propose({ kind: "choose-bucket", marker }, done));
    }
    if (!hasBucket()) return "the controller is unavailable";
    return (yield* this.probe()) ?? (yield* this.announceStart());
  }

  /** The committed chunk or manifest that covers an offset. */
  chunkAt(slot: Slot, offset: number): RemoteChunk | undefined {
    const { chunks } = this.#env.image.remoteLogOf(slot);
    return chunks[chunkIndexAt(chunks, offset)];
  }

  /** Returns the contents of `chunkAt` from the chunk that covers `offset` on, or an error message. */
  *open(slot: Slot, offset: number): Steps<readonly RemoteChunk[] | string> {
    const entry = this.chunkAt(slot, offset);
    if (entry === undefined || !isManifest(entry)) return entry === undefined ? [] : [entry];
    const range = this.#env.image.remoteRangeOf(slot, offset, [entry]);
    const result = yield* this.run({ kind: "open", range });
    if (result.kind !== "error") return result.chunks;
    return yield* this.onManifestError(slot, entry, result);
  }

  /** Reports a lost manifest, so that its local records are uploaded again. Returns the message. */
  *onManifestError(slot: Slot, entry: RemoteChunk, { status, message }: ChunkError): Steps<string> {
    if (status !== "failed" && (yield* this.#isStillCommitted(slot, entry.end - 1, entry))) {
      this.lastUnreadable = { at: this.#env.now, message };
      this.unreadable.add(entry);
    }
    return message;
  }

  /** Queries the entry that covers `offset`. "absent" and "corrupt" mean that data is lost. */
  *read(
    slot: Slot,
    offset: number,
    query: RemoteQuery,
    skipsAborted = false,
    { isBrief = false, owner }: ReadOptions = {},
  ): Steps<RemoteRead> {
    const { image } = this.#env;
    const log = image.remoteLogOf(slot);
    const index = chunkIndexAt(log.chunks, offset);
    const entries = log.chunks.slice(index, index + 1 + followingMax);
    const localStart = image.localStartOf(slot);
    // Neither a search nor read-ahead continues into the records that the nodes store.
    const below = chunksBelow(entries, localStart, offset);
    const chunks = below.length > 0 ? below : entries;
    // A restore in progress has not listed the chunk yet.
    if (chunks.length === 0 || offset < image.logStartOf(slot)) return failedRead;
    const entry = elementAt(entries, 0);
    const range = image.remoteRangeOf(slot, offset, chunks);
    const result = yield* this.run({ kind: "read", range, query, skipsAborted, isBrief, owner });
    if (result.kind !== "error") {
      this.stats.readBytes += result.bytes.byteLength;
      return { status: "ok", bytes: result.bytes };
    }
    const { status, message } = result;
    // In newer metadata, the object may be garbage.
    if (status === "absent" && !(yield* this.#isStillCommitted(slot, offset, entry)))
      return failedRead;
    const { now } = this.#env;
    this.stats.failedReads += 1;
    if (status !== "failed") {
      this.lastUnreadable = { at: now, message };
      if (offset >= localStart) this.unreadable.add(entry);
    }
    if (now - this.#loggedAt >= logIntervalMs) {
      this.#loggedAt = now;
      logPartition(this.#env, slot, status === "failed" ? "warn" : "error", "remote-read-failed", {
        offset,
        because: message,
      });
    }
    return { status, message, bytes: noBytes };
  }

  *#isStillCommitted(slot: Slot, offset: number, entry: RemoteChunk): Steps<boolean> {
    if (!(yield* this.#lease.confirm())) return false;
    const current = this.chunkAt(slot, offset);
    const isRetained = offset >= this.#env.image.logStartOf(slot);
    return isRetained && current !== undefined && compareIds(current, entry) === 0;
  }
}
