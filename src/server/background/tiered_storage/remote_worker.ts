// Runs remote tasks off the data thread. The worker starts on first use.
//
// Encoding the metadata for each snapshot would stall the data thread. So a worker that needs the
// metadata gets it once, and then applies the same batches as the data thread.

import { noBytes } from "../../../base/arrays.ts";
import type { RemoteResult, RemoteTask } from "../../../contracts/host/remote_tasks.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import type { ClusterImage } from "../../../core/metadata/metadata.ts";
import { snapshotBatches } from "../../../core/node/node.ts";
import { libraryPath } from "../../../storage/storage.ts";
import { transferList } from "../chunks/chunk_workers.ts";
import type { StoreOptions } from "../../../object_store/object_store.ts";
import type { RequestCounts } from "./retrying_bucket.ts";
import { type Payload, SharedBuffers } from "./shared_buffers.ts";
import { workerUrl } from "../../process/worker_url.ts";

/** From `[storage.remote]`. */
type RemoteConfig = Omit<StoreOptions, "url"> & {
  readonly url: string | null;
  readonly request_timeout_ms: number;
};

export type RemoteRequest =
  | {
      readonly kind: "start";
      readonly libraryPath: string;
      readonly settings: Settings;
      readonly config: RemoteConfig;
      readonly memory: SharedArrayBuffer;
    }
  | { readonly kind: "metadata"; readonly batches: Uint8Array }
  /** `payload` replaces the batches of an append. */
  | {
      readonly kind: "task";
      readonly request: number;
      readonly task: RemoteTask;
      readonly payload: Payload;
    };

export interface RemoteWorkerStats {
  readonly requests: Partial<RequestCounts>;
  readonly cacheBytes: number;
}

export interface RemoteResponse {
  readonly request: number;
  readonly result: RemoteResult;
  /** Replaces the bytes of a read. */
  readonly payload: Payload;
  readonly stats: RemoteWorkerStats;
}

const metadataTasks: readonly RemoteTask["kind"][] = ["snapshot", "cleanup", "open-restore"];

export class RemoteWorker {
  /** As of the last completed task. */
  stats: RemoteWorkerStats = { requests: {}, cacheBytes: 0 };
  readonly #config: RemoteConfig;
  readonly #image: ClusterImage;
  readonly #onResult: (request: number, result: RemoteResult) => void;
  readonly #pending = new Set<number>();
  #worker: Worker | null = null;
  /** Replaced with the worker, which may not have released them. */
  #buffers: SharedBuffers | null = null;
  #hasMetadata = false;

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
    this.#buffers ??= this.#start();
    if (!this.#hasMetadata && metadataTasks.includes(task.kind)) {
      this.#hasMetadata = true;
      this.onMetadata(snapshotBatches(this.#image, 0));
    }
    this.#pending.add(request);
    if (task.kind !== "append")
      return this.#post({ kind: "task", request, task, payload: noBytes });
    const payload = this.#buffers.write(task.batches);
    this.#post(
      { kind: "task", request, task: { ...task, batches: noBytes }, payload },
      transferList({ payload }),
    );
  }

  /** Call after the data thread has applied the batches. */
  onMetadata(batches: Uint8Array): void {
    if (this.#hasMetadata) this.#post({ kind: "metadata", batches });
  }

  /** Abandons all tasks. */
  close(): void {
    this.#worker?.terminate();
    this.#worker = null;
    this.#buffers = null;
    this.#hasMetadata = false;
    this.#pending.clear();
  }

  #post(request: RemoteRequest, transfer: ArrayBuffer[] = []): void {
    this.#worker?.postMessage(request, transfer);
  }

  #start(): SharedBuffers {
    const buffers = new SharedBuffers();
    const worker = new Worker(workerUrl("remote"));
    worker.onmessage = ({ data }: MessageEvent<RemoteResponse>) => {
      this.stats = data.stats;
      const { request, result, payload } = data;
      if (this.#pending.delete(request))
        this.#onResult(
          request,
          result.kind === "read" ? { ...result, bytes: buffers.read(payload) } : result,
        );
      buffers.release(payload);
    };
    // The worker holds only uncommitted work, so its crash does not have to stop the node.
    worker.onerror = (event) => {
      if (this.#worker !== worker) return;
      const [requests, message] = [
        [...this.#pending],
        `the remote storage worker crashed: ${event.message}`,
      ];
      this.close();
      for (const request of requests)
        this.#onResult(request, { kind: "error", status: "failed", message });
    };
    this.#worker = worker;
    this.#post({
      kind: "start",
      libraryPath: libraryPath(),
      settings: this.#image.settings,
      config: this.#config,
      memory: buffers.memory,
    });
    return buffers;
  }
}
