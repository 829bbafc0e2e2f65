// Runs remote tasks off the data thread. The worker starts on first use.
//
// Encoding the metadata would stall the data thread. So a worker that needs the metadata gets the
// control thread's snapshot and log once, and then applies the same batches as the data thread.

import { noBytes } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import {
  metadataTasks,
  type RemoteResult,
  type RemoteTask,
} from "../../../contracts/host/remote_tasks.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import type { StoreOptions } from "../../../object_store/object_store.ts";
import type { RequestCounts } from "./retrying_bucket.ts";
import { type Payload, SharedBuffers } from "./shared_buffers.ts";
import { type WorkerError, WorkerPool } from "../../process/worker_pool.ts";

/** From `[storage.remote]`. */
type RemoteConfig = Omit<StoreOptions, "url"> & {
  readonly url: string | null;
  readonly request_timeout_ms: number;
};

export interface RemoteSetup {
  readonly settings: Settings;
  readonly config: RemoteConfig;
  readonly memory: SharedArrayBuffer;
}

export interface RemoteRequest {
  readonly task: RemoteTask | { readonly kind: "metadata" };
  /** The batches of an append, or of metadata. */
  readonly payload: Payload;
}

export interface RemoteWorkerStats {
  readonly requests: Partial<RequestCounts>;
  readonly cacheBytes: number;
}

export interface RemoteResponse {
  /** Null for metadata. */
  readonly result: RemoteResult | null;
  /** Replaces the bytes of a read. */
  readonly payload: Payload;
  readonly stats: RemoteWorkerStats;
}

interface RunningWorker {
  readonly pool: WorkerPool<RemoteRequest, RemoteResponse>;
  readonly buffers: SharedBuffers;
  hasMetadata: boolean;
}

function sendMetadata({ pool }: RunningWorker, payload: Uint8Array): void {
  // After a crash, the next worker gets a new copy.
  pool.run({ task: { kind: "metadata" }, payload }).catch(() => {});
}

export class RemoteWorker {
  /** As of the last completed task. */
  stats: RemoteWorkerStats = { requests: {}, cacheBytes: 0 };
  readonly #config: RemoteConfig;
  readonly #settings: Settings;
  readonly #requestMetadata: () => void;
  /** Tasks that wait for `onMetadataCopy`. */
  readonly #deferred: (readonly [request: number, task: RemoteTask])[] = [];
  readonly #onResult: (request: number, result: RemoteResult) => void;
  /** Null until the first task, and after a crash. */
  #worker: RunningWorker | null = null;

  constructor(
    config: RemoteConfig,
    settings: Settings,
    requestMetadata: () => void,
    onResult: (request: number, result: RemoteResult) => void,
  ) {
    this.#config = config;
    this.#settings = settings;
    this.#requestMetadata = requestMetadata;
    this.#onResult = onResult;
  }

  /** Copies the task's buffers. */
  run(request: number, task: RemoteTask): void {
    const worker = (this.#worker ??= this.#start());
    if (!worker.hasMetadata && metadataTasks.includes(task.kind)) {
      if (this.#deferred.push([request, task]) === 1) this.#requestMetadata();
      return;
    }
    const { pool, buffers } = worker;
    const message =
      task.kind === "append"
        ? { task: { ...task, batches: noBytes }, payload: buffers.write(task.batches) }
        : { task, payload: noBytes };
    void pool.run(message).then(
      ({ result, payload, stats }) => {
        assert(result !== null, "a remote task has a result");
        this.stats = stats;
        const isRead = result.kind === "read";
        this.#onResult(request, isRead ? { ...result, bytes: buffers.read(payload) } : result);
        buffers.release(payload);
      },
      // The worker holds only uncommitted work, so its crash does not have to stop the node.
      (error: WorkerError) => {
        const message = `the remote storage worker crashed: ${error.message}`;
        this.#onResult(request, { kind: "error", status: "failed", message });
      },
    );
  }

  /** Call after the data thread has applied the batches. */
  onMetadata(batches: Uint8Array): void {
    if (this.#worker?.hasMetadata === true) sendMetadata(this.#worker, new Uint8Array(batches));
  }

  /** Takes ownership of the slices. */
  onMetadataCopy(slices: readonly Uint8Array[]): void {
    const worker = (this.#worker ??= this.#start());
    worker.hasMetadata = true;
    for (const batches of slices) sendMetadata(worker, batches);
    for (const [request, task] of this.#deferred.splice(0)) this.run(request, task);
  }

  /** Abandons all tasks. */
  close(): void {
    this.#worker?.pool.stop();
    this.#worker = null;
  }

  #start(): RunningWorker {
    const settings = this.#settings;
    const buffers = SharedBuffers.create(settings.memory?.limit);
    const setup: RemoteSetup = { settings, config: this.#config, memory: buffers.memory };
    const options = { isPipelined: true, setup, onFailure: () => this.close() };
    return { pool: new WorkerPool("remote", options), buffers, hasMetadata: false };
  }
}
