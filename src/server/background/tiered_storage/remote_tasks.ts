// Runs the tasks of contracts/host/remote_tasks.ts, concurrently. The server runs this on a worker, and the
// simulator on a bucket in memory.

import type {
  RemoteResult,
  RemoteSettings,
  RemoteTask,
} from "../../../contracts/host/remote_tasks.ts";
import { objectKey } from "../../../contracts/host/remote_tasks.ts";
import { freeBuffer, noBytes } from "../../../base/arrays.ts";
import { run, type Steps } from "../../../base/steps.ts";
import type { ClusterImage } from "../../../core/metadata/metadata.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { attempt, type Bucket, listAll } from "./bucket.ts";
import { checkBucket } from "./bucket_check.ts";
import { cleanUp, findReplaced } from "./cleanup.ts";
import { foldRange, openFirst } from "./manifests.ts";
import { ObjectWriter } from "./object_format.ts";
import { ObjectReads } from "./object_reads.ts";
import { RestoreSource } from "./restore_source.ts";
import { uploadSnapshot } from "./snapshots.ts";

/** A chunk exceeds its target size by the last read and the index. */
const bufferRatio = 1.1;
const spareBuffersMax = 2;

export class RemoteTasks {
  readonly reads: ObjectReads;
  /** Reusing them saves page faults, and memory that the garbage collector would free late. */
  readonly spareBuffers: Uint8Array[] = [];
  readonly #bucket: Bucket;
  readonly #image: ClusterImage;
  readonly #settings: RemoteSettings;
  readonly #uploads = new Map<number, ObjectWriter>();
  #restore: RestoreSource | null = null;

  /** `image` must be current for snapshots, cleanup and restores. */
  constructor(
    bucket: Bucket,
    image: ClusterImage,
    settings: RemoteSettings,
    recordsBytesMax?: number,
  ) {
    this.reads = new ObjectReads(bucket, settings.cacheBytes, recordsBytesMax);
    this.#bucket = bucket;
    this.#image = image;
    this.#settings = settings;
  }

  /** Calls `done` once, possibly before it returns. The bytes of a read are valid only in `done`. */
  run(task: RemoteTask, done: (result: RemoteResult) => void): void {
    run(attempt(this.#execute(task)), (result) =>
      done(
        result instanceof ChunkFailure
          ? { kind: "error", status: result.status, message: result.message }
          : result,
      ),
    );
  }

  *#execute(task: RemoteTask): Steps<RemoteResult> {
    const bucket = this.#bucket;
    const image = this.#image;
    switch (task.kind) {
      case "append":
        if (task.isFirst) this.#uploads.set(task.upload, this.#newWriter());
        started(this.#uploads.get(task.upload)).append(task.batches);
        break;
      case "put":
        return yield* this.#put(task);
      case "discard":
        this.#uploads.delete(task.upload);
        break;
      case "read":
        return { kind: "read", bytes: yield* this.reads.read(task) };
      case "open":
        return { kind: "open", chunks: yield* openFirst(this.reads.loadManifest, task.range) };
      case "fold":
        return { kind: "fold", manifest: yield* foldRange(bucket, this.reads.loadManifest, task) };
      case "find-replaced":
        return { kind: "find-replaced", cluster: yield* findReplaced(bucket, task) };
      case "probe": {
        const markers = (yield* listAll(bucket, "markers/")).map(({ key }) => key);
        if (task.marker === "" || markers.includes(task.marker)) return { kind: "probe", markers };
        throw new ChunkFailure(
          "absent",
          `storage.remote.url is not this cluster's bucket, because it lacks ${task.marker}; all nodes need the bucket that node ${task.marker.split("/").at(-1)} first uploaded to`,
        );
      }
      case "put-marker":
        yield* bucket.put(
          task.marker,
          Buffer.from("Identifies the bucket of a Pyralog cluster.\n"),
        );
        if (task.replaced.length > 0) yield* bucket.delete(task.replaced);
        break;
      case "check":
        return { kind: "check", problem: yield* checkBucket(bucket, task.prefix, task.name) };
      case "snapshot":
        yield* uploadSnapshot(bucket, image, task.wall);
        break;
      case "cleanup":
        return yield* this.#cleanUp(task.wall);
      case "open-restore":
        this.#restore = yield* RestoreSource.open(bucket, image, task.options);
        break;
      case "check-restore":
        return yield* started(this.#restore).check(bucket);
      case "plan-restore": {
        const restore = started(this.#restore);
        this.#restore = null;
        return yield* restore.plan(bucket, image);
      }
    }
    return { kind: task.kind };
  }

  *#cleanUp(wall: number): Steps<RemoteResult> {
    const { holds, uncovered } = yield* cleanUp(this.#bucket, this.#image, this.#settings, wall);
    if (holds.length > 0)
      throw new ChunkFailure(
        "failed",
        `expired objects are kept because another cluster was restored from them; once it is gone, delete ${holds[0]} from storage.remote.url`,
      );
    return { kind: "cleanup", uncovered };
  }

  #newWriter(): ObjectWriter {
    const expectedBytes = Math.ceil(bufferRatio * this.#settings.chunkBytes);
    return new ObjectWriter(this.spareBuffers.pop() ?? noBytes, expectedBytes);
  }

  *#put(task: Extract<RemoteTask, { kind: "put" }>): Steps<RemoteResult> {
    const writer = started(this.#uploads.get(task.upload));
    this.#uploads.delete(task.upload);
    const summary = writer.finish(task);
    const isReusable = yield* this.#bucket.put(
      objectKey(task.name),
      writer.buffer.subarray(0, summary.bytes),
    );
    const chunkCount = writer.buffer.length / this.#settings.chunkBytes;
    const isUseful = chunkCount >= 1 && chunkCount <= 2;
    if (isReusable && isUseful && this.spareBuffers.length < spareBuffersMax)
      this.spareBuffers.push(writer.buffer);
    else if (isReusable) freeBuffer(writer.buffer);
    return { kind: "put", ...summary };
  }
}

function started<T>(state: T | null | undefined): T {
  if (state === null || state === undefined)
    throw new ChunkFailure("failed", "the remote storage worker has restarted");
  return state;
}
