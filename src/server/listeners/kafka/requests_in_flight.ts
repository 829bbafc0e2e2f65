// The requests of one connection that have started, and whose responses are not in its output yet. Responses
// leave in request order, so one that is ready early waits here.

import { dropFirst } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { Reservation } from "../../../limits/budget.ts";
import type { Output } from "./output.ts";
import type { SplitProduce } from "./split_produce.ts";

interface StartedRequest {
  readonly apiKey: number;
  readonly bytes: number;
  readonly reservation: Reservation | null;
  readonly split: SplitProduce | null;
}

export class RequestsInFlight {
  /** The size of the requests, and of the responses that wait for an earlier one. */
  requestBytes = 0;
  earlyResponseBytes = 0;
  /** Oldest first. */
  readonly #requests: StartedRequest[] = [];
  /** The `order` of the oldest request. */
  #nextResponse = 0;
  /** Encoded, by `order`. */
  readonly #earlyResponses = new Map<number, Uint8Array>();

  get count(): number {
    return this.#requests.length;
  }

  get oldest(): StartedRequest | undefined {
    return this.#requests[0];
  }

  /** Returns the request's `order`, which counts the requests of the connection. */
  add(request: StartedRequest): number {
    this.requestBytes += request.bytes;
    return this.#nextResponse + this.#requests.push(request) - 1;
  }

  at(order: number): StartedRequest | undefined {
    return this.#requests[order - this.#nextResponse];
  }

  isNext(order: number): boolean {
    return order === this.#nextResponse;
  }

  /** For a request that is not the next. A request without a response has no bytes. */
  holdResponse(order: number, encoded: Uint8Array): void {
    this.#earlyResponses.set(order, encoded);
    this.earlyResponseBytes += encoded.byteLength;
  }

  /** Call once the next response is in `output`. Appends the responses that have waited for it. */
  completeNext(output: Output): void {
    this.#removeOldest();
    while (this.#earlyResponses.size > 0) {
      const next = this.#earlyResponses.get(this.#nextResponse);
      if (next === undefined) return;
      this.#earlyResponses.delete(this.#nextResponse);
      this.earlyResponseBytes -= next.byteLength;
      if (next.byteLength > 0) output.append(next);
      this.#removeOldest();
    }
  }

  #removeOldest(): void {
    const request = this.#requests[0];
    assert(request !== undefined, "a response has a request");
    dropFirst(this.#requests, 1);
    this.#nextResponse += 1;
    this.requestBytes -= request.bytes;
    request.reservation?.release();
  }

  /** Drops the responses, and returns the requests. The caller releases their reservations. */
  takeAll(): StartedRequest[] {
    this.#earlyResponses.clear();
    this.earlyResponseBytes = 0;
    return this.#requests.splice(0);
  }
}
