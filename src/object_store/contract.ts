// What each backend implements.

import { setImmediate } from "node:timers/promises";

const uploadPartBytes = 256 * 1024;

export interface ObjectEntry {
  readonly key: string;
  readonly size: number;
}

export interface ObjectPage {
  readonly objects: readonly ObjectEntry[];
  /** Continues the listing. Null after the last page. */
  readonly cursor: string | null;
}

/** Each call is one attempt. It throws a `StoreError` if the service rejects it. */
export interface ObjectStore {
  /** Stores an object atomically and durably. */
  put(key: string, bytes: Uint8Array, signal: AbortSignal): Promise<void>;
  /** Returns bytes [start, end), which must not be empty. A missing object has status 404. */
  get(key: string, start: number, end: number, signal: AbortSignal): Promise<Uint8Array>;
  /** `prefix` ends with a slash. */
  list(prefix: string, cursor: string | null, signal: AbortSignal): Promise<ObjectPage>;
  /** Succeeds if the object is missing. */
  delete(key: string, signal: AbortSignal): Promise<void>;
}

/** The `[storage.remote]` settings of the same names. */
export interface StoreOptions {
  readonly url: string;
  readonly endpoint: string | null;
  readonly region: string | null;
  /** `storage.full_fsync`, for a directory. Default: true. */
  readonly fullFsync?: boolean;
}

/** Its message never contains credentials. */
export class StoreError extends Error {
  /** An HTTP status. 401 also stands for credentials that could not be loaded. */
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

/** A library's own message may quote a key file or a token, so only the error's type is kept. */
export function rejectCredentials(error: unknown): never {
  throw new StoreError(
    401,
    `no credentials could be loaded (${error instanceof Error ? error.name : "Error"})`,
  );
}

/** Returns the body of a response that succeeded or has the status `allowed`. */
export async function bodyOf(response: Response, allowed = 200): Promise<Uint8Array> {
  if (response.ok || response.status === allowed) return response.bytes();
  // The rest of an error body can contain the access key and the session token.
  const code =
    /(?:<Code>|"reason":\s*")(\w+)/.exec(await response.text())?.[1] ?? response.statusText;
  throw new StoreError(response.status, `HTTP ${response.status} ${code}`);
}

/** Hashes in parts, because a whole chunk would hold up the thread's reads and other uploads. */
export async function md5Of(bytes: Uint8Array): Promise<Buffer> {
  const hasher = new Bun.CryptoHasher("md5");
  for (let at = 0; at < bytes.length; at += uploadPartBytes) {
    hasher.update(bytes.subarray(at, at + uploadPartBytes));
    await setImmediate();
  }
  return hasher.digest();
}

/** A request with this body. Unlike a buffer, a stream is not copied whole by `fetch`. */
export function uploadOf(bytes: Uint8Array, headers: Record<string, string>) {
  let at = 0;
  const body = new ReadableStream<Uint8Array>({
    pull(controller) {
      if (at >= bytes.length) return controller.close();
      controller.enqueue(bytes.subarray(at, at + uploadPartBytes));
      at += uploadPartBytes;
    },
  });
  return { body, headers: { ...headers, "content-length": String(bytes.length) } };
}
