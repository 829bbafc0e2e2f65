// A typed request from code inside the server to the API handlers of this node or of a peer.

import { LeasePartitions } from "../../../proto/records/lease_partitions.ts";
import type { RequestOf, ResponseOf } from "../../../proto/schema.ts";
import type { None, Offset } from "../../base/ids.ts";
import type { Budget } from "../../limits/budget.ts";
import type { Caller } from "../../contracts/host/node_contract.ts";
import type { GatewayApis } from "../../core/node/node.ts";
import { type AnyApi, apiOf, apis } from "../../wire/apis.ts";
import type { Identity } from "../access/auth/identity.ts";
import { recordBytesOf } from "../access/quotas/record_bytes.ts";
import type { AcquiredRecords } from "./acquired_records.ts";

/** The APIs that have a wire format, and so can be sent to a peer. */
export const peerApis = { ...apis, LeasePartitions };
type PeerApis = typeof peerApis;

type Apis = GatewayApis & {
  [N in keyof PeerApis]: { request: RequestOf<PeerApis[N]>; response: ResponseOf<PeerApis[N]> };
};

/** The client id of HTTP and RPC requests, for quotas. */
export const gatewayClientId = "http";

export type RequestName = keyof Apis;
export type RequestBody<N extends RequestName> = Apis[N]["request"];
export type ResponseBody<N extends RequestName> = Apis[N]["response"];

export interface ApiRequest<N extends RequestName = RequestName> {
  readonly api: N;
  /** Byte arrays in the body must not change until the request completes. */
  readonly body: RequestBody<N>;
  readonly caller: Caller & { readonly identity?: Identity };
  /** Default: the newest version of the API. */
  readonly version?: number;
  /** Cancels the request and releases a parked Fetch. A Produce cannot be canceled. */
  readonly signal?: AbortSignal;
  /** See `Call.expectedEnd`. */
  readonly expectedEnd?: Offset | None;
  /** See `Call.atMostOnce`. */
  readonly atMostOnce?: boolean;
  /** Called with the size of a Fetch response's records. If it returns false, the result is `busy`. */
  readonly admitRecords?: (bytes: number) => boolean;
  /** Null unless records were dropped. Resolves to whether there is room to fetch them again. */
  readonly waitForRoom?: () => Promise<boolean> | null;
  /** Is charged for the records of a ShareFetch response. */
  readonly acquired?: AcquiredRecords;
}

/** Applies `admitRecords` and `acquired` to a result, before anything keeps or copies its records. */
export function admitResult(
  { api, admitRecords, acquired }: ApiRequest,
  result: RequestResult,
): RequestResult {
  if ((api !== "Fetch" && api !== "ShareFetch") || result.kind !== "response") return result;
  const bytes = recordBytesOf((result.body as ResponseBody<"Fetch">).responses); // proof: both have the fields that are read
  acquired?.resize(bytes);
  if (api === "ShareFetch") return result;
  return bytes === 0 || admitRecords?.(bytes) !== false ? result : { kind: "busy" };
}

export function isProduce(request: ApiRequest): request is ApiRequest<"Produce"> {
  return request.api === "Produce";
}

export function isPeerApi(name: string): name is keyof PeerApis {
  return name in peerApis;
}

export function peerApiOf(key: number): AnyApi | undefined {
  return key === LeasePartitions.key ? LeasePartitions : apiOf(key);
}

/**
 * Why a request has no response. The order is part of the peer protocol.
 * - `unreachable`: not executed; the node is not connected, is starting or is shutting down.
 * - `busy`: not executed, or a read whose records were dropped; a queue or pool is full.
 * - `lost`: possibly executed; the response did not arrive.
 * - `too-large`: the request or its response exceeds a size limit.
 * - `canceled`: the caller's signal fired.
 * - `revoked`: the caller's login has ended. A write was not executed. Never sent to a peer.
 */
export const failureReasons = [
  "unreachable",
  "busy",
  "lost",
  "too-large",
  "canceled",
  "revoked",
] as const;
export type FailureReason = (typeof failureReasons)[number];

export type RequestResult<N extends RequestName = RequestName> =
  { readonly kind: "response"; readonly body: ResponseBody<N> } | { readonly kind: FailureReason };

/** Executes requests. The promise never rejects, and the result owns its bytes. */
export interface RequestHandler {
  submit<N extends RequestName>(request: ApiRequest<N>): Promise<RequestResult<N>>;
}

/**
 * What a request holds until its response, apart from record batches. The charge stops at an eighth
 * of the pool, so that a listing of a large cluster can run on a small node.
 */
export function bodyBytesOf({ api, body }: ApiRequest, requests: Budget): number {
  if (!isPeerApi(api)) return 0;
  // The handler has state for each entry, and the router splits a parked fetch by leader.
  const copies = api === "Fetch" ? 5 : 2;
  return Math.min(copies * estimateSize(body), Math.floor(requests.capacity / 8));
}

/**
 * In bytes. Instances of classes, such as topics, belong to the metadata image. Byte arrays count only
 * with `countsBytes`, because batches are charged on their own.
 */
export function estimateSize(value: unknown, countsBytes = false): number {
  if (countsBytes && value instanceof Uint8Array) return 32 + value.length;
  if (typeof value === "string") return 16 + value.length;
  if (typeof value !== "object" || value === null) return 8;
  if (!Array.isArray(value) && value.constructor !== Object) return 8;
  const children: readonly unknown[] = Array.isArray(value) ? value : Object.values(value);
  return children.reduce((sum: number, child) => sum + estimateSize(child, countsBytes), 32);
}
