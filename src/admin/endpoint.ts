// What an admin operation needs from a connection or an HTTP session.

import type { RequestOf, ResponseOf } from "../../proto/schema.ts";
import { ErrorCode } from "../base/error_code.ts";
import type { ApiName, apis } from "../wire/apis.ts";

export interface Endpoint {
  /** The `timeoutMs` of requests that have one. */
  readonly timeoutMs: number;
  /** The newest version that both sides support, or -1. */
  newestVersion(api: ApiName): number;
  /** Sends the request in its newest version up to `versionMax`. */
  call<N extends ApiName>(
    api: N,
    body: RequestOf<(typeof apis)[N]>,
    versionMax?: number,
  ): Promise<ResponseOf<(typeof apis)[N]>>;
  /** `subject` names the resource, such as "topic orders" or "orders/3", or is empty. */
  errorOf(code: number, subject: string, message: string | null): Error;
}

/** For an operation that involves several nodes. */
export interface Cluster {
  /** Runs `use` against every node, and omits the results of those that are unreachable. */
  eachNode<T>(use: (node: Endpoint) => Promise<T>): Promise<readonly T[]>;
  atCoordinator<T>(group: string, use: (node: Endpoint) => Promise<T>): Promise<T>;
}

export interface PartitionId {
  readonly topic: string;
  readonly partition: number;
}

export function keyOf({ topic, partition }: PartitionId): string {
  return `${topic}/${partition}`;
}

/** Returns a successful result, or throws the endpoint's error for its code. */
export function checkResult<T extends { errorCode: number; errorMessage?: string | null }>(
  node: Endpoint,
  result: T | undefined,
  subject = "",
): T {
  if (result?.errorCode === ErrorCode.NONE) return result;
  if (result === undefined)
    throw node.errorOf(ErrorCode.UNKNOWN_SERVER_ERROR, subject, "the response has no entry for it");
  throw node.errorOf(result.errorCode, subject, result.errorMessage ?? null);
}
