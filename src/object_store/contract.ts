// What each backend implements.

import { abbreviate } from "../text/abbreviate.ts";

const serviceMessageCharsMax = 500;

export interface ObjectEntry {
  readonly key: string;
  readonly size: number;
}

export interface ObjectPage {
  readonly objects: readonly ObjectEntry[];
  /** Continues the listing. Null after the last page. */
  readonly cursor: string | null;
}

/**
 * Each call is one attempt. It throws a `StoreError` if the service rejects it. `onProgress` is called
 * whenever a part of an upload has been sent, and when the response to a read begins.
 */
export interface ObjectStore {
  /**
   * Call before each request. It loads or refreshes the credentials if that is due, and throws a
   * `LoginError`. It has no timeout, and after one, only a newly opened store tries again.
   */
  readonly logIn?: (() => Promise<unknown>) | undefined;
  /** Stores an object atomically and durably. */
  put(key: string, bytes: Uint8Array, signal: AbortSignal, onProgress?: () => void): Promise<void>;
  /** Returns bytes [start, end), which must not be empty. A missing object has status 404. */
  get(
    key: string,
    start: number,
    end: number,
    signal: AbortSignal,
    onProgress?: () => void,
  ): Promise<Uint8Array>;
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
  /** Default: "auto". */
  readonly addressing?: "auto" | "path" | "virtual";
  /** `storage.full_fsync`, for a directory. Default: true. */
  readonly fullFsync?: boolean;
}

/** Its message never contains credentials. */
export class StoreError extends Error {
  /** An HTTP status. */
  readonly status: number;
  /** Credentials that were rotated since the login may be accepted. */
  blamesCredentials: boolean;
  /** What to do, if the status alone would suggest something else. */
  readonly remedy: string | undefined;

  constructor(status: number, message: string, remedy?: string) {
    super(message);
    this.status = status;
    this.remedy = remedy;
    this.blamesCredentials = status === 401 || status === 403;
  }
}

/**
 * Takes the code and the message of a service's error. The rest of its body can contain the access key
 * and the session token.
 */
export function rejection(
  status: number,
  code: string,
  message: string,
  remedy?: string,
): StoreError {
  const [line = ""] = message.split("\n");
  const detail = line === "" ? "" : ` (${abbreviate(line, serviceMessageCharsMax)})`;
  return new StoreError(status, `HTTP ${status} ${code}`.trim() + detail, remedy);
}

/** The credentials could not be obtained, so no request was sent to the bucket. */
export class LoginError extends Error {
  /** The token service has not responded, or has failed itself. */
  readonly isUnavailable: boolean;

  constructor(reason: string, isUnavailable: boolean, cause?: unknown) {
    super(`the login failed (${reason})`, { cause });
    this.isUnavailable = isUnavailable;
  }
}

/** The fields in which the libraries describe a failure. */
interface Failure {
  readonly name?: string;
  readonly code?: unknown;
  readonly status?: number;
  readonly statusCode?: number;
  readonly $metadata?: { readonly httpStatusCode?: number };
}

/** A library's own message may quote a key file or a token, so only its type and codes are kept. */
export function rejectLogin(error: unknown): never {
  const failure: Failure = error instanceof Error ? error : {};
  const status = failure.$metadata?.httpStatusCode ?? failure.status ?? failure.statusCode ?? 0;
  const code = typeof failure.code === "string" ? failure.code : "";
  const reason = [failure.name ?? "Error", code, status > 0 ? `HTTP ${status}` : ""];
  const isUnavailable = status === 429 || status >= 500 || /CONN|TIMEDOUT|NOTFOUND/i.test(code);
  throw new LoginError(reason.filter(Boolean).join(", "), isUnavailable, error);
}
