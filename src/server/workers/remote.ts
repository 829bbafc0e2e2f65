// Entry point of the remote storage worker: makes all requests to the bucket.

import { noBytes } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { storedRecordsBytesMaxOf } from "../../limits/memory_plan.ts";
import { metadataTasks } from "../../contracts/host/remote_tasks.ts";
import { ClusterImage } from "../../core/metadata/metadata.ts";
import { metadataSliceBytes, partitionWeight } from "../../limits/limits.ts";
import { readMetadata } from "../../wire/metadata_records.ts";
import { RemoteTasks } from "../background/tiered_storage/remote_tasks.ts";
import type {
  RemoteRequest,
  RemoteResponse,
  RemoteSetup,
} from "../background/tiered_storage/remote_worker.ts";
import { RetryingBucket } from "../background/tiered_storage/retrying_bucket.ts";
import { SharedBuffers } from "../background/tiered_storage/shared_buffers.ts";
import { isMemoryShort } from "../runtime/memory_watch.ts";
import { serveTasks, transferList } from "../process/worker_pool.ts";
import { collectDecompressedRecords } from "../validation/compression.ts";

const idleMs = 5000;
/** These leave a copy of the metadata behind. */
const copyingTasks = new Set(["snapshot", "cleanup", "open-restore", "plan-restore"]);

collectDecompressedRecords();
serveTasks<RemoteSetup, RemoteRequest, RemoteResponse>(({ settings, config, memory }) => {
  assert(config.url !== null && settings.remote !== undefined, "remote storage is configured");
  const image = new ClusterImage(settings);
  const bucket = new RetryingBucket({ ...config, url: config.url }, config.request_timeout_ms);
  const recordsBytesMax = storedRecordsBytesMaxOf(settings.memory);
  const tasks = new RemoteTasks(bucket, image, settings.remote, recordsBytesMax);
  const buffers = new SharedBuffers(memory);
  tasks.reads.results = buffers;
  const collect = (): void => {
    tasks.spareBuffers.length = 0;
    Bun.gc(true);
  };
  const collectWhenIdle = setTimeout(collect, idleMs);
  // Small reads can keep this thread from ever being idle.
  setInterval(() => {
    tasks.reads.freeLargeBuffer();
    if (isMemoryShort(settings.memory?.limit)) collect();
  }, idleMs).unref();

  /** Changes of the image wait for each other, and for a snapshot of it. Reads and uploads do not. */
  let imageReady = Promise.resolve();

  async function applyMetadata(batches: Uint8Array): Promise<void> {
    const { visitCount } = image;
    readMetadata(batches, (record, index) => image.apply(record, index, image.releaseDeleted));
    const weight = batches.length + partitionWeight * (image.visitCount - visitCount);
    if (weight >= metadataSliceBytes) await new Promise(setImmediate);
  }

  return ({ task, payload }, respond) => {
    const finish = (result: RemoteResponse["result"], bytes: RemoteResponse["payload"]) => {
      const stats = { requests: bucket.counts, cacheBytes: tasks.reads.cache.bytes };
      respond({ stats, result, payload: bytes }, transferList({ bytes }));
    };
    if (task.kind === "metadata") {
      const batches = buffers.read(payload);
      imageReady = imageReady.then(() => applyMetadata(batches)).then(() => finish(null, noBytes));
      return;
    }
    const run = (onEnd?: () => void): void => {
      const input = task.kind === "append" ? { ...task, batches: buffers.read(payload) } : task;
      tasks.run(input, (result) => {
        if (result.kind === "read")
          finish({ ...result, bytes: noBytes }, buffers.write(result.bytes));
        else finish(result, noBytes);
        collectWhenIdle.refresh();
        if (copyingTasks.has(task.kind)) setImmediate(() => Bun.gc(true));
        onEnd?.();
      });
      buffers.release(payload);
    };
    if (!metadataTasks.includes(task.kind)) return run();
    imageReady = imageReady.then(() => (task.kind === "snapshot" ? new Promise<void>(run) : run()));
  };
});
