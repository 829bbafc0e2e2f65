// Entry point of the remote storage worker: makes all requests to the bucket.

import { noBytes } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { ClusterImage } from "../../core/metadata/metadata.ts";
import { library } from "../../storage/storage.ts";
import { readMetadata } from "../../wire/metadata_records.ts";
import { transferList } from "../background/chunks/chunk_workers.ts";
import { RemoteTasks } from "../background/tiered_storage/remote_tasks.ts";
import type { RemoteRequest, RemoteResponse } from "../background/tiered_storage/remote_worker.ts";
import { RetryingBucket } from "../background/tiered_storage/retrying_bucket.ts";
import { SharedBuffers } from "../background/tiered_storage/shared_buffers.ts";

declare const self: Worker;

const idleMs = 5000;

self.onmessage = ({ data: start }: MessageEvent<RemoteRequest>) => {
  assert(start.kind === "start", "the first message starts the worker");
  const { settings, config } = start;
  assert(config.url !== null && settings.remote !== undefined, "remote storage is configured");
  library(start.libraryPath);
  const image = new ClusterImage(settings);
  const bucket = new RetryingBucket({ ...config, url: config.url }, config.request_timeout_ms);
  const tasks = new RemoteTasks(bucket, image, settings.remote);
  const buffers = new SharedBuffers(start.memory);
  const collectWhenIdle = setTimeout(() => {
    tasks.spareBuffers.length = 0;
    Bun.gc(true);
  }, idleMs);

  self.onmessage = ({ data }: MessageEvent<Exclude<RemoteRequest, { kind: "start" }>>) => {
    if (data.kind === "metadata")
      return void readMetadata(data.batches, (record, index) => image.apply(record, index));
    const { request, task, payload } = data;
    tasks.run(
      task.kind === "append" ? { ...task, batches: buffers.read(payload) } : task,
      (result) => {
        const stats = { requests: bucket.counts, cacheBytes: tasks.reads.cache.bytes };
        const response: RemoteResponse =
          result.kind === "read"
            ? {
                request,
                stats,
                result: { ...result, bytes: noBytes },
                payload: buffers.write(result.bytes),
              }
            : { request, stats, result, payload: noBytes };
        self.postMessage(response, transferList(response));
        collectWhenIdle.refresh();
      },
    );
    buffers.release(payload);
  };
};
