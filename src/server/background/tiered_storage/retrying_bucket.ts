// Adds timeouts, retries and request counts to an object store. Every request is idempotent.

import type { Steps } from "../../../base/steps.ts";
import {
  explainError,
  type ObjectPage,
  type ObjectStore,
  openStore,
  StoreError,
  type StoreOptions,
} from "../../../object_store/object_store.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { type Bucket, waitOrThrow } from "./bucket.ts";

type Operation = Exclude<keyof Bucket, "pause">;
/** Totals since the worker started, including retries. */
export type RequestCounts = Record<Operation, { ok: number; failed: number }>;
type Send<T> = (store: ObjectStore, signal: AbortSignal) => Promise<T>;

const attemptsMax = 3;
const backoffMs = 100;
/** The timeout applies to each started multiple of this size. */
const bytesPerTimeout = 8 * 1024 * 1024;
const concurrentDeletes = 16;

export class RetryingBucket implements Bucket {
  readonly counts: RequestCounts = {
    put: { ok: 0, failed: 0 },
    get: { ok: 0, failed: 0 },
    list: { ok: 0, failed: 0 },
    delete: { ok: 0, failed: 0 },
  };
  readonly #options: StoreOptions;
  readonly #timeoutMs: number;
  #store: Promise<ObjectStore> | null = null;

  constructor(options: StoreOptions, timeoutMs: number) {
    this.#options = options;
    this.#timeoutMs = timeoutMs;
  }

  *put(key: string, bytes: Uint8Array): Steps<boolean> {
    const { failed } = this.counts.put;
    yield* settle(
      this.#request("put", key, bytes.length, (store, signal) => store.put(key, bytes, signal)),
    );
    return this.counts.put.failed === failed;
  }

  get(key: string, start: number, end: number): Steps<Uint8Array> {
    return settle(
      this.#request("get", key, end - start, async (store, signal) => {
        const bytes = await store.get(key, start, end, signal);
        if (bytes.length === end - start) return bytes;
        throw new Error(`received ${bytes.length} of ${end - start} bytes`);
      }),
    );
  }

  list(prefix: string, cursor: string | null): Steps<ObjectPage> {
    return settle(
      this.#request("list", prefix, 0, (store, signal) => store.list(prefix, cursor, signal)),
    );
  }

  *delete(keys: readonly string[]): Steps {
    const remove = (key: string) =>
      this.#request("delete", key, 0, (store, signal) => store.delete(key, signal));
    for (let at = 0; at < keys.length; at += concurrentDeletes)
      yield* settle(Promise.all(keys.slice(at, at + concurrentDeletes).map(remove)));
  }

  *pause(): Steps {
    yield (resume) => void setImmediate(resume);
  }

  async #request<T>(operation: Operation, key: string, size: number, send: Send<T>): Promise<T> {
    for (let attempt = 1; ; attempt += 1) {
      try {
        const result = await this.#send(
          send,
          this.#timeoutMs * Math.ceil((size + 1) / bytesPerTimeout),
        );
        this.counts[operation].ok += 1;
        return result;
      } catch (error) {
        this.counts[operation].failed += 1;
        const isNotFound = error instanceof StoreError && error.status === 404;
        if (isNotFound && operation === "get")
          throw new ChunkFailure(
            "absent",
            `${key} is missing from storage.remote.url (${this.#options.url})`,
          );
        if (isNotFound || attempt === attemptsMax)
          throw new ChunkFailure(
            "failed",
            `cannot ${operation} ${key} in ${explainError(this.#options, error)}`,
          );
      }
      await Bun.sleep(backoffMs * attempt * (1 + Math.random()));
    }
  }

  /** The race also covers libraries that ignore the signal, for example while they fetch a token. */
  async #send<T>(send: Send<T>, timeoutMs: number): Promise<T> {
    const controller = new AbortController();
    const timeout = Promise.withResolvers<never>();
    const store = await (this.#store ??= openStore(this.#options));
    const timer = setTimeout(() => {
      timeout.reject(new Error(`no response within ${timeoutMs} ms`));
      controller.abort();
    }, timeoutMs);
    try {
      return await Promise.race([send(store, controller.signal), timeout.promise]);
    } finally {
      clearTimeout(timer);
    }
  }
}

function settle<T>(request: Promise<T>): Steps<T> {
  return waitOrThrow<T>((resume) => void request.then(resume, resume));
}
