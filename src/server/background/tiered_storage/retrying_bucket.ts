// Adds timeouts, retries and request counts to an object store. Every request is idempotent.
//
// A request times out when it makes no progress (ADR 343). Some progress cannot be seen: a socket's
// buffers drain, and the body of a read arrives, at the request's share of the link. So the time that
// a transfer may be silent grows with the transfers that run beside it in the same direction.
//
// The libraries keep a login that has failed, hangs or has been revoked. So after any of those, the next
// attempt opens the store again, which starts the login from its files and variables.

import type { Steps } from "../../../base/steps.ts";
import {
  explainError,
  LoginError,
  type ObjectPage,
  type ObjectStore,
  openStore,
  StoreError,
  type StoreOptions,
} from "../../../object_store/object_store.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { type Bucket, RequestFailure, waitOrThrow } from "./bucket.ts";

type Operation = Exclude<keyof Bucket, "pause">;
/** Totals since the worker started, including retries. */
export type RequestCounts = Record<Operation, { ok: number; failed: number }>;
type Send<T> = (store: ObjectStore, signal: AbortSignal, onProgress: () => void) => Promise<T>;

interface Transfer {
  readonly size: number;
  /** The most bytes that may have to move before this request sees progress. */
  hiddenBytes: number;
}

const attemptsMax = 3;
const backoffMs = 100;
/** The timeout applies to each started multiple of this size. One connection buffers no more. */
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
  readonly #transfers: Partial<Record<Operation, Set<Transfer>>> = {
    put: new Set(),
    get: new Set(),
  };
  #store: Promise<ObjectStore> | null = null;

  constructor(options: StoreOptions, timeoutMs: number) {
    this.#options = options;
    this.#timeoutMs = timeoutMs;
  }

  *put(key: string, bytes: Uint8Array): Steps<boolean> {
    const { failed } = this.counts.put;
    yield* settle(
      this.#request("put", key, bytes.length, (store, ...rest) => store.put(key, bytes, ...rest)),
    );
    return this.counts.put.failed === failed;
  }

  get(key: string, start: number, end: number): Steps<Uint8Array> {
    return settle(
      this.#request("get", key, end - start, async (store, ...rest) => {
        const bytes = await store.get(key, start, end, ...rest);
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
      const opened = (this.#store ??= openStore(this.#options));
      try {
        const store = await opened;
        // A login starts over after a timeout, so a slow one needs more time in its next attempt.
        if (store.logIn !== undefined) await awaitLogin(store.logIn(), attempt * this.#timeoutMs);
        const result = await this.#send(store, operation, size, send);
        this.counts[operation].ok += 1;
        return result;
      } catch (error) {
        this.counts[operation].failed += 1;
        const needsLogin =
          error instanceof LoginError || (error instanceof StoreError && error.blamesCredentials);
        if (needsLogin && this.#store === opened) this.#store = null;
        const isNotFound = error instanceof StoreError && error.status === 404;
        if (isNotFound && operation === "get")
          throw new ChunkFailure(
            "absent",
            `${key} is missing from storage.remote.url (${this.#options.url})`,
          );
        if (isNotFound || attempt === attemptsMax) {
          const { cause, remedy } = explainError(this.#options, error);
          throw new RequestFailure({ message: `cannot ${operation} ${key} in ${cause}`, remedy });
        }
      }
      await Bun.sleep(backoffMs * attempt * (1 + Math.random()));
    }
  }

  /** The race also covers libraries that ignore the signal. */
  async #send<T>(
    store: ObjectStore,
    operation: Operation,
    size: number,
    send: Send<T>,
  ): Promise<T> {
    const controller = new AbortController();
    const timeout = Promise.withResolvers<never>();
    // A directory reports no progress, and a server may store the whole object before it responds.
    const transfer = { size, hiddenBytes: size };
    const transfers = this.#transfers[operation];
    if (transfers !== undefined) addTransfer(transfers, transfer);
    // A read that has no response yet is not waiting for the link.
    let isOnLink = operation === "put";
    let progressAt = performance.now();
    const check = (): void => {
      const bytes = isOnLink ? transfer.hiddenBytes : size;
      const limitMs = this.#timeoutMs * Math.ceil((bytes + 1) / bytesPerTimeout);
      const remainingMs = progressAt + limitMs - performance.now();
      if (remainingMs > 0) timer = setTimeout(check, Math.min(remainingMs, this.#timeoutMs));
      else {
        timeout.reject(new Error(`no progress for ${limitMs} ms`));
        controller.abort();
      }
    };
    let timer = setTimeout(check, this.#timeoutMs);
    try {
      const onProgress = (): void => {
        isOnLink = true;
        progressAt = performance.now();
      };
      return await Promise.race([send(store, controller.signal, onProgress), timeout.promise]);
    } finally {
      clearTimeout(timer);
      transfers?.delete(transfer);
    }
  }
}

async function awaitLogin(login: Promise<unknown>, limitMs: number): Promise<void> {
  const { promise, reject } = Promise.withResolvers<never>();
  const timer = setTimeout(
    () => reject(new LoginError(`no response for ${limitMs} ms`, true)),
    limitMs,
  );
  await Promise.race([login, promise]).finally(() => clearTimeout(timer));
}

function addTransfer(transfers: Set<Transfer>, added: Transfer): void {
  let bytes = 0;
  for (const { size } of transfers.add(added)) bytes += Math.min(size, bytesPerTimeout);
  for (const each of transfers) each.hiddenBytes = Math.max(each.hiddenBytes, bytes);
}

function settle<T>(request: Promise<T>): Steps<T> {
  return waitOrThrow<T>((resume) => void request.then(resume, resume));
}
