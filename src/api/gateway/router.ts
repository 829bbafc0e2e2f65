// Sends a request to the nodes that lead its partitions or coordinate its group, merges their
// responses, and retries while leadership moves. A request that may have been executed is never
// retried if it is marked `atMostOnce`.

import { assert } from "../../base/assert.ts";
import { exponentialBackoffMs } from "../../base/backoff.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { NodeId } from "../../base/ids.ts";
import { isNotReady, isUnknownTopicCode } from "../../base/retriable.ts";
import {
  type ApiRequest,
  type FailureReason,
  type RequestName,
  type RequestResult,
  type ResponseBody,
} from "../../server/requests/request.ts";
import { busy, loginEnded, Problem, problemOf, shuttingDown, unknownOutcome } from "./problems.ts";
import { hasFetchResult, mergeFetches, routes, type Topology } from "./routing.ts";

/** Failover takes about a second. After this long, the cluster has probably lost its quorum. */
export const retryMsMax = 5000;
const backoffMsMin = 25;
const backoffMsMax = 400;

/** From a peer, an unknown topic means that it or this node has not applied the newest metadata yet. */
export function isRetriableCode(code: number, isFromPeer: boolean): boolean {
  return isNotReady(code) || (isFromPeer && isUnknownTopicCode(code));
}

export function isRetriableFailure(reason: FailureReason, { atMostOnce }: ApiRequest): boolean {
  return reason === "unreachable" || reason === "busy" || (reason === "lost" && !atMostOnce);
}

/** The delays between the attempts of a request, from its first failure on. */
export class Backoff {
  readonly #deadline = performance.now() + retryMsMax;
  #retryCount = 0;

  get isExhausted(): boolean {
    return performance.now() >= this.#deadline;
  }

  nextDelayMs(): number {
    return exponentialBackoffMs(backoffMsMin, this.#retryCount++, backoffMsMax);
  }
}

/** Sends a request to one node, which may be the local one. */
export type Send = <N extends RequestName>(
  node: NodeId,
  request: ApiRequest<N>,
) => Promise<RequestResult<N>>;

interface Attempt<N extends RequestName> {
  readonly node: NodeId;
  readonly result: RequestResult<N>;
  readonly isRetriable: boolean;
}

/** All methods reject with a `Problem` if there is no response. */
export class Router {
  readonly #topology: Topology;
  readonly #send: Send;

  constructor(topology: Topology, send: Send) {
    this.#topology = topology;
    this.#send = send;
  }

  async request<N extends RequestName>(
    request: ApiRequest<N>,
    canRetry = true,
  ): Promise<ResponseBody<N>> {
    const route = routes[request.api];
    for (let backoff: Backoff | undefined; ;) {
      const attempts = await Promise.all(this.#scatter(request));
      const finished = attempts.filter(({ isRetriable }) => !isRetriable);
      const isSufficient = finished.some((each) => route?.isSufficient?.(unwrap(request, each)));
      if (finished.length === attempts.length || isSufficient) return merge(request, finished);
      const room = request.waitForRoom?.() ?? null;
      if (room !== null) {
        if (await room) continue;
        throw request.signal?.aborted ? shuttingDown() : busy();
      }
      if (!canRetry) return merge(request, attempts);
      await Bun.sleep((backoff ??= new Backoff()).nextDelayMs());
      if (request.signal?.aborted) throw shuttingDown();
      if (backoff.isExhausted) return merge(request, attempts);
    }
  }

  /** Sends the request to one node, without retries. */
  async requestAt<N extends RequestName>(
    node: NodeId,
    request: ApiRequest<N>,
  ): Promise<ResponseBody<N>> {
    return unwrap(request, await this.#attempt(node, request));
  }

  /**
   * A long poll over any number of leaders. It first reads from all of them without waiting, so that
   * a busy leader cannot starve the rest. If there is no data, it parks one Fetch on each leader,
   * returns the first response and cancels the other fetches.
   */
  async longPoll(request: ApiRequest<"Fetch">): Promise<ResponseBody<"Fetch">> {
    const { body, signal } = request;
    const deadline = performance.now() + body.maxWaitMs;
    for (;;) {
      const response = await this.request({ ...request, body: { ...body, maxWaitMs: 0 } });
      const maxWaitMs = Math.ceil(deadline - performance.now());
      if (hasFetchResult(response) || maxWaitMs <= 0) return response;
      if (signal?.aborted) throw shuttingDown();
      const parked = new AbortController();
      const cancel = (): void => parked.abort();
      signal?.addEventListener("abort", cancel);
      const first = await Promise.race(
        this.#scatter({ ...request, body: { ...body, maxWaitMs }, signal: parked.signal }),
      );
      signal?.removeEventListener("abort", cancel);
      cancel();
      // The other leaders' partitions had no records a moment ago.
      if (!first.isRetriable) return mergeFetches(response, unwrap(request, first));
      await Bun.sleep(backoffMsMin);
    }
  }

  #scatter<N extends RequestName>(request: ApiRequest<N>): Promise<Attempt<N>>[] {
    const parts = routes[request.api]?.split(this.#topology, request.body);
    if (parts === undefined) return [this.#attempt(this.#topology.self, request)];
    return parts.map(([node, body]) => this.#attempt(node, { ...request, body }));
  }

  async #attempt<N extends RequestName>(node: NodeId, request: ApiRequest<N>): Promise<Attempt<N>> {
    const result = await this.#send(node, request);
    if (result.kind !== "response")
      return { node, result, isRetriable: isRetriableFailure(result.kind, request) };
    const isRetriable = (routes[request.api]?.entries(result.body) ?? []).some(({ errorCode }) =>
      isRetriableCode(errorCode, node !== this.#topology.self),
    );
    return { node, result, isRetriable };
  }
}

function merge<N extends RequestName>(
  request: ApiRequest<N>,
  attempts: readonly Attempt<N>[],
): ResponseBody<N> {
  const route = routes[request.api];
  const responses = attempts.map((attempt) => unwrap(request, attempt));
  return responses.reduce((a, b) => {
    assert(route?.merge !== undefined, "a request that was split can be merged");
    return route.merge(a, b);
  });
}

function unwrap<N extends RequestName>(
  request: ApiRequest<N>,
  { node, result }: Attempt<N>,
): ResponseBody<N> {
  if (result.kind === "response") return result.body;
  throw failureProblem(request, node, result.kind);
}

export function failureProblem(request: ApiRequest, node: NodeId, reason: FailureReason): Problem {
  if (reason === "canceled") return shuttingDown();
  if (reason === "revoked") return loginEnded();
  if (reason === "busy") return busy();
  if (reason === "too-large") {
    const detail = `the ${request.api} request or its response is too large. Use smaller requests.`;
    return new Problem("body-too-large", detail);
  }
  if (reason === "lost" && request.atMostOnce)
    return unknownOutcome(`node ${node} did not respond`);
  const detail = `node ${node} must serve this ${request.api} request and is unreachable`;
  return problemOf(ErrorCode.NOT_LEADER_OR_FOLLOWER, detail);
}
