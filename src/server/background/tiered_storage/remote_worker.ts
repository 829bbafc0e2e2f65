// Runs remote tasks off the data thread. The worker starts on first use.
//
// Encoding the metadata for each snapshot would stall the data thread. So a worker that needs the
// metadata gets it once, and then applies the same batches as the data thread.

import { noBytes } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { RemoteResult, RemoteTask } from "../../../contracts/host/remote_tasks.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import type { ClusterImage } from "../../../core/metadata/metadata.ts";
import { snapshotBatches } from "../../../core/node/node.ts";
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
  readonly task: RemoteTask | { readonly kind: "metadata"; readonly batches: Uint8Array };
  /** Replaces the batches of an append. */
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

const metadataTasks: readonly RemoteTask["kind"][] = ["snapshot", "cleanup", "open-restore"];

export class RemoteWorker {
  /** As of the last completed task. */
  stats: RemoteWorkerStats = { requests: {}, cacheBytes: 0 };
  readonly #config: RemoteConfig;
  readonly #image: ClusterImage;
  readonly #onResult: (request: number, result: RemoteResult) => void;
  /** Null until the first task, and after a crash. */
  #worker: RunningWorker | null = null;

  constructor(
    config: RemoteConfig,
    image: ClusterImage,
    onResult: (request: number, result: RemoteResult) => void,
  ) {
    this.#config = config;
    this.#image = image;
    this.#onResult = onResult;
  }

  /** Copies the task's buffers. */
  run(request: number, task: RemoteTask): void {
    const worker = (this.#worker ??= this.#start());
    if (!worker.hasMetadata && metadataTasks.includes(task.kind)) {
      worker.hasMetadata = true;
      this.onMetadata(snapshotBatches(this.#image, 0));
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
    if (this.#worker?.hasMetadata !== true) return;
    // After a crash, the next worker gets a snapshot.
    this.#worker.pool
      .run({ task: { kind: "metadata", batches }, payload: noBytes })
      .catch(() => {});
  }

  /** Abandons all tasks. */
  close(): void {
    this.#worker?.pool.stop();
    this.#worker = null;
  }

  #start(): RunningWorker {
    const buffers = new SharedBuffers();
    const { settings } = this.#image;
    const setup: RemoteSetup = { settings, config: this.#config, memory: buffers.memory };
    const options = { isPipelined: true, setup, onFailure: () => this.close() };
    return { pool: new WorkerPool("remote", options), buffers, hasMetadata: false };
  }
}
