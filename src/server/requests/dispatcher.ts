// Turns a request from the gateway or from a peer into the same Call that a Kafka frame becomes.

import { noSummaries } from "../../contracts/log/batch_summary.ts";
import type { Address } from "../../base/address.ts";
import { assert } from "../../base/assert.ts";
import { none } from "../../base/ids.ts";
import { gatewayRequestBytes } from "../../limits/limits.ts";
import { ownerOf } from "../../limits/memory_plan.ts";
import type { Call } from "../../contracts/host/node_contract.ts";
import { gatewayApiKeys } from "../../core/node/node.ts";
import type { ClientConnection, Host } from "../host/host.ts";
import { recordBytesOf } from "../access/quotas/record_bytes.ts";
import { hasHeadroom } from "../process/reservations.ts";
import { ProduceOrder } from "./produce_order.ts";
import {
  admitResult,
  type ApiRequest,
  bodyBytesOf,
  type FailureReason,
  isPeerApi,
  peerApis,
  isProduce,
  type RequestHandler,
  type RequestName,
  type RequestResult,
  type ResponseBody,
  gatewayClientId,
} from "./request.ts";

type Complete = (result: RequestResult) => void;

export class Dispatcher implements ClientConnection, RequestHandler {
  /** Produce requests that have been accepted and have no response yet. */
  producesInFlight = 0;
  readonly #host: Host;
  readonly #advertised: Address;
  readonly #connection: number;
  /** By `Call.order`. */
  readonly #pending = new Map<number, Complete>();
  #nextOrder = 0;
  readonly #order: ProduceOrder;

  /** `advertised` is the Kafka address that Metadata responses give for this node. */
  constructor(host: Host, advertised: Address) {
    this.#host = host;
    this.#advertised = advertised;
    this.#order = new ProduceOrder(host.writes);
    this.#connection = host.addConnection(this);
  }

  /** For requests of other nodes. They cannot wait for room, or two full nodes would wait for each other. */
  readonly forwarded: RequestHandler = {
    submit: (request) => {
      const { requests } = this.#host.budgets;
      const owner = ownerOf(request.caller);
      const generic: ApiRequest = request;
      const bytes =
        gatewayRequestBytes +
        (isProduce(generic) ? recordBytesOf(generic.body.topics) : bodyBytesOf(generic, requests));
      if (!hasHeadroom(requests, owner, bytes)) return Promise.resolve({ kind: "busy" });
      requests.charge(owner, bytes);
      return this.submit(request).finally(() => requests.charge(owner, -bytes));
    },
  };

  submit<N extends RequestName>(request: ApiRequest<N>): Promise<RequestResult<N>> {
    return new Promise((resolve) => {
      if (request.signal?.aborted) return resolve({ kind: "canceled" });
      const complete = resolve as Complete; // proof: the handler of N replies with the response of N
      if (isProduce(request)) this.#enqueue(request, complete);
      else this.#callCancelable(request, complete);
    });
  }

  /** An owner's requests for one partition start in order. Those for other partitions may pass them. */
  #enqueue(request: ApiRequest<"Produce">, complete: Complete): void {
    this.producesInFlight += 1;
    const finish: Complete = (result) => {
      this.producesInFlight -= 1;
      complete(result);
    };
    this.#order.add(ownerOf(request.caller), request.body.topics, () =>
      this.#call(this.#connection, request, finish),
    );
    this.#host.flush();
  }

  resume(): void {}

  /** The broker cancels work per connection, so the request gets a connection of its own. */
  #callCancelable(request: ApiRequest, complete: Complete): void {
    const order = this.#nextOrder;
    const fail = (kind: FailureReason): void => this.#complete(order, { kind });
    const cancel = (): void => fail("canceled");
    const connection: ClientConnection = {
      owner: ownerOf(request.caller),
      respond: (call, response) => this.respond(call, response),
      close: () => fail("too-large"),
      flush() {},
      resume() {},
    };
    const id = this.#host.addConnection(connection);
    request.signal?.addEventListener("abort", cancel);
    this.#call(id, request, (result) => {
      request.signal?.removeEventListener("abort", cancel);
      this.#host.removeConnection({ ...connection, id });
      complete(copyRecords(request, admitResult(request, result)));
    });
  }

  #call(connection: number, request: ApiRequest, complete: Complete): void {
    const { api, body, caller } = request;
    const table = isPeerApi(api) ? peerApis[api] : null;
    const apiKey = gatewayApiKeys.get(api) ?? table?.key;
    assert(apiKey !== undefined, "every request name has an API key");
    const order = this.#nextOrder;
    this.#nextOrder += 1;
    this.#pending.set(order, complete);
    this.#host.wake();
    this.#host.request({
      connection,
      order,
      apiKey,
      version: request.version ?? table?.versions[1] ?? 0,
      correlationId: 0,
      clientId: gatewayClientId,
      host: this.#advertised.host,
      port: this.#advertised.port,
      principal: caller.principal,
      clientAddress: caller.clientAddress,
      identity: caller.identity,
      traceparent: caller.traceparent ?? null,
      request: body,
      summaries: noSummaries,
      expectedEnd: request.expectedEnd ?? none,
      atMostOnce: request.atMostOnce ?? false,
      allowsKeyedProducers: true,
      chargedBytes: isProduce(request)
        ? gatewayRequestBytes + recordBytesOf(request.body.topics)
        : 0,
      reserveRecords: request.acquired?.reserve.bind(request.acquired),
      receivedMs: performance.now(),
    });
    this.#host.flush();
  }

  respond(call: Call, response: unknown): void {
    const body = response as ResponseBody<RequestName>; // proof: handlers reply with their response type
    this.#complete(call.order, { kind: "response", body });
  }

  #complete(order: number, result: RequestResult): void {
    const complete = this.#pending.get(order);
    this.#pending.delete(order);
    complete?.(result);
  }

  flush(): void {}

  close(): void {
    assert(false, "only acks=0 closes the connection of a Produce, and it is never submitted");
  }
}

/** Fetched records are views into a buffer that the next read overwrites. */
function copyRecords({ api }: ApiRequest, result: RequestResult): RequestResult {
  if ((api !== "Fetch" && api !== "ShareFetch") || result.kind !== "response") return result;
  const response = result.body as ResponseBody<"Fetch">; // proof: both have the fields that are read
  const responses = response.responses.map((topic) => ({
    ...topic,
    partitions: topic.partitions.map((partition) => ({
      ...partition,
      records: partition.records && new Uint8Array(partition.records),
    })),
  }));
  return { kind: "response", body: { ...response, responses } };
}
