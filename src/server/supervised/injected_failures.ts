// Applies the failures that a test has ordered to the requests of Kafka connections. Only the nodes of
// a test cluster ever create this class.
//
// The failures of one API apply in the order in which they were added. The nodes share a failure's count
// through files, because asking the supervisor would let later requests overtake the one that waits.

import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ProduceRequest } from "../../../proto/kafka/00_produce.ts";
import type { FetchRequest } from "../../../proto/kafka/01_fetch.ts";
import type { MetadataResponse } from "../../../proto/kafka/03_metadata.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { Call } from "../../contracts/host/node_contract.ts";
import type { FailureEffect, InjectedFailure } from "../../contracts/operations/supervision.ts";
import { nearest } from "../../text/suggestion.ts";
import { type AnyApi, apiOf, apis } from "../../wire/apis.ts";
import type { ClientConnection, FailureHooks, Host } from "../host/host.ts";
import { errorResponse } from "./error_response.ts";

/** The listener handles the SASL APIs itself, and `errorResponse` cannot fail the others. */
const unsupportedApis = /^(Sasl|AlterReplicaLogDirs|DescribeBacklog|DescribeTopicStats)/;
export const injectableApis = Object.keys(apis).filter((name) => !unsupportedApis.test(name));

interface Pending extends InjectedFailure {
  /** All requests below this number are claimed. */
  next: number;
}

export class InjectedFailures implements FailureHooks {
  readonly #host: Host;
  #pending: Pending[] = [];
  /** The connections whose next request is being delayed. */
  readonly #timers = new Map<ClientConnection, Timer>();
  /** The connections whose next request has claimed a delay. */
  readonly #delayed = new WeakSet<ClientConnection>();
  /** What happens to the responses of requests in flight, by `Call.order`. */
  #inFlight = new WeakMap<ClientConnection, Map<number, FailureEffect>>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** An empty list also closes the connections with a delayed request, which must not run later. */
  replace(failures: readonly InjectedFailure[]): void {
    const unknown = failures.find(({ api }) => !injectableApis.includes(api))?.api;
    if (unknown !== undefined) {
      const example = nearest(unknown, injectableApis) ?? "Produce";
      throw new Error(`cannot inject a failure into "${unknown}"; name an API such as ${example}`);
    }
    this.#pending = failures.map((failure) => ({ ...failure, next: 0 }));
    if (failures.length > 0) return;
    this.#inFlight = new WeakMap();
    for (const [connection, timer] of this.#timers) {
      clearTimeout(timer);
      connection.close("injected failure");
    }
    this.#timers.clear();
  }

  mustWait(connection: ClientConnection, frame: Uint8Array): boolean {
    if (this.#delayed.has(connection)) return this.#timers.has(connection);
    if (frame.length < 2) return false;
    const apiKey = new DataView(frame.buffer, frame.byteOffset).getInt16(0);
    const failure = this.#nextFor(apiOf(apiKey));
    if (failure?.effect.kind !== "delay") return false;
    if (!claim(failure)) return this.mustWait(connection, frame);
    const resume = (): void => {
      this.#timers.delete(connection);
      this.#host.wake();
      connection.resume();
      this.#host.flush();
    };
    this.#delayed.add(connection);
    this.#timers.set(connection, setTimeout(resume, failure.effect.ms));
    return true;
  }

  rejects(connection: ClientConnection, api: AnyApi, call: Omit<Call, "summaries">): boolean {
    if (this.#delayed.delete(connection) || call.version > api.versions[1]) return false;
    const failure = this.#nextFor(api);
    if (failure === undefined || failure.effect.kind === "delay") return false;
    const { effect } = failure;
    const reject = (code: number): true => {
      const response = errorResponse(api, call.version, call.request, code);
      call.reservation?.release();
      // As in Kafka, a producer with acks=0 learns of an error from the closed connection.
      if (expectsNoResponse(api, call.request)) connection.close("injected failure");
      else connection.respond({ ...call, summaries: new Float64Array(0) }, response);
      return true;
    };
    // An incremental fetch does not list its partitions. This makes the client send a full one.
    if (effect.kind === "error" && isIncrementalFetch(api, call.request))
      return reject(ErrorCode.FETCH_SESSION_ID_NOT_FOUND);
    if (!claim(failure)) return this.rejects(connection, api, call);
    // Clients ignore a Metadata response without brokers, so that request runs, and its topics fail.
    if (effect.kind === "error" && api.name !== "Metadata") return reject(effect.code);
    const effects = this.#inFlight.get(connection) ?? new Map<number, FailureEffect>();
    this.#inFlight.set(connection, effects.set(call.order, effect));
    return false;
  }

  replacesResponse(connection: ClientConnection, call: Call, response: unknown): boolean {
    const effects = this.#inFlight.get(connection);
    const effect = effects?.get(call.order);
    if (effect === undefined) return false;
    effects?.delete(call.order);
    if (effect.kind === "error") {
      const metadata = response as MetadataResponse; // proof: `rejects` lets no other API through
      const failed = { errorCode: effect.code, partitions: [] };
      const topics = metadata.topics.map((topic) => ({ ...topic, ...failed }));
      connection.respond(call, { ...metadata, topics });
    } else connection.close("injected failure");
    return true;
  }

  #nextFor(api: AnyApi | undefined): Pending | undefined {
    return this.#pending.find((failure) => failure.api === api?.name && hasUnclaimed(failure));
  }
}

function expectsNoResponse(api: AnyApi, request: unknown): boolean {
  return api.name === "Produce" && (request as ProduceRequest).acks === 0; // proof: the API's name
}

function isIncrementalFetch(api: AnyApi, request: unknown): boolean {
  return api.name === "Fetch" && (request as FetchRequest).sessionEpoch > 0; // proof: the API's name
}

function hasUnclaimed(failure: Pending): boolean {
  while (failure.next < failure.count && existsSync(join(failure.directory, String(failure.next))))
    failure.next += 1;
  return failure.next < failure.count;
}

/** Returns false if another node has just claimed the same number. */
function claim({ directory, next }: Pending): boolean {
  try {
    writeFileSync(join(directory, String(next)), "", { flag: "wx" });
    return true;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "EEXIST") return false;
    throw error;
  }
}
