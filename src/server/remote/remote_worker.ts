// Runs remote tasks off the data thread. The worker starts on first use.
//
// Encoding the metadata for each snapshot would stall the data thread. So a worker that needs the
// metadata gets it once, and then applies the same batches as the data thread.

import type { RemoteResult, RemoteTask } from "../../base/remote_tasks.ts";
import type { Settings } from "../../base/settings.ts";
import type { ClusterImage } from "../../core/metadata/metadata.ts";
import { snapshotBatches } from "../../core/node/node.ts";
import { libraryPath } from "../../storage/storage.ts";
import { transferList } from "../cleaner/chunk_workers.ts";
import type { StoreOptions } from "../../tier/tier.ts";
import type { RequestCounts } from "./retrying_bucket.ts";
import { freeBuffer } from "../../base/arrays.ts";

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
    }
  | { readonly kind: "metadata"; readonly batches: Uint8Array }
  | { readonly kind: "task"; readonly request: number; readonly task: RemoteTask };

export interface RemoteWorkerStats {
  readonly requests: Partial<RequestCounts>;
  readonly cacheBytes: number;
}

export interface RemoteResponse {
  readonly request: number;
  readonly result: RemoteResult;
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

  /** Takes over the task's buffers. */
  run(request: number, task: RemoteTask): void {
    if (this.#worker === null) this.#start();
    if (!this.#hasMetadata && metadataTasks.includes(task.kind)) {
      this.#hasMetadata = true;
      this.onMetadata(snapshotBatches(this.#image, 0));
    }
    this.#pending.add(request);
    this.#post({ kind: "task", request, task }, transferList(task));
  }

  /** Call after the data thread has applied the batches. */
  onMetadata(batches: Uint8Array): void {
    if (this.#hasMetadata) this.#post({ kind: "metadata", batches });
  }

  /** Abandons all tasks. */
  close(): void {
    this.#worker?.terminate();
    this.#worker = null;
    this.#hasMetadata = false;
    this.#pending.clear();
  }

  #post(request: RemoteRequest, transfer: ArrayBuffer[] = []): void {
    this.#worker?.postMessage(request, transfer);
  }

  #start(): void {
    const worker = new Worker(new URL("../workers/remote.ts", import.meta.url).href);
    worker.onmessage = ({ data }: MessageEvent<RemoteResponse>) => {
      this.stats = data.stats;
      if (this.#pending.delete(data.request)) this.#onResult(data.request, data.result);
      if (data.result.kind === "read") freeBuffer(data.result.bytes);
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
    });
  }
}
