// Applies quotas to one Kafka connection (KIP-219). The response that exceeds a quota is sent at
// once with a throttle time, and the connection is muted for that long in case the client ignores it.

import type { ProduceRequest } from "../../../../proto/kafka/00_produce.ts";
import type { FetchResponse } from "../../../../proto/kafka/01_fetch.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { apiOf, apis, isFetch } from "../../../wire/apis.ts";
import { isPresent } from "../../../wire/layout.ts";
import type { Client, ClientQuotas } from "./client_quotas.ts";
import { recordBytesOf } from "./record_bytes.ts";

type Request = Omit<Call, "summaries">;
/** A response to Fetch or ShareFetch. */
type Fetched = Pick<FetchResponse, "responses"> & { readonly skippedBytes?: number };

/** As in Kafka, so that one slow request does not cost a consumer its group membership. */
const requestThrottleMsMax = 1000;
/**
 * No Produce starts while its client needs longer than this to get back within its quota. A client
 * does not know of that wait, so its request may time out. The value is therefore the Java
 * producer's delivery.timeout.ms: the records of a client that is throttled for longer expire anyway.
 */
const produceDebtMsMax = 120_000;
/** How often a waiting Produce checks the debt, which other connections may have increased. */
const recheckMs = 1000;
/**
 * A paused socket does not report its close. A Produce that waited beyond its client's timeout would be
 * executed and charged for nothing, ahead of the retry, so its connection is closed before that.
 */
const produceRechecksMax = 10;
const mutationApiKeys: ReadonlySet<number> = new Set(
  [apis.CreateTopics, apis.CreatePartitions, apis.DeleteTopics].map(({ key }) => key),
);

export class ConnectionThrottle {
  readonly #quotas: ClientQuotas;
  readonly #onUnmute: () => void;
  #timer: Timer | undefined;
  #isFirstRequest = true;
  /** Of the Produce that is waiting. */
  #recheckCount = 0;

  constructor(quotas: ClientQuotas, onUnmute: () => void) {
    this.#quotas = quotas;
    this.#onUnmute = onUnmute;
  }

  /** While true, the connection must not start a request. */
  get isMuted(): boolean {
    return this.#timer !== undefined;
  }

  mute(ms: number): void {
    if (ms === 0) return;
    this.cancel();
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      this.#onUnmute();
    }, ms);
  }

  cancel(): void {
    clearTimeout(this.#timer);
  }

  /**
   * Whether a request may start. If not, the connection is muted. Without this check, a client
   * could avoid every throttle time by sending each request on a new connection.
   */
  admit(client: Client, isProduce: boolean): boolean {
    const quotas = this.#quotas;
    if (this.#isFirstRequest) this.mute(this.#requestThrottleMs(client));
    this.#isFirstRequest = false;
    const isInDebt =
      isProduce && quotas.throttleMs(client, "producer_byte_rate") > produceDebtMsMax;
    this.#recheckCount = isInDebt ? this.#recheckCount + 1 : 0;
    if (isInDebt) this.mute(recheckMs);
    return !this.isMuted;
  }

  /** Whether a Produce has waited for so long that the connection must be closed. */
  get isOverdue(): boolean {
    return this.#recheckCount > produceRechecksMax;
  }

  /** Returns the call to submit. */
  onRequest<C extends Request>(call: C): C {
    const quotas = this.#quotas;
    if (!quotas.isActive) return call;
    if (call.apiKey === apis.Produce.key) {
      quotas.chargeProduce(call, call.request as ProduceRequest); // proof: the API key
      // Waiting for the response would let all pipelined requests through.
      this.mute(this.#throttleMs(call));
    }
    if (!isFetch(call.apiKey)) return call;
    // A throttled consumer gets no records on a new connection either.
    const isThrottled = quotas.throttleMs(call, "consumer_byte_rate") > 0;
    return { ...call, quotaBytes: isThrottled ? 0 : quotas.fetchBytesMax(call) };
  }

  /** Returns the response to send. */
  onResponse(call: Call, response: unknown): unknown {
    if (!this.#quotas.isActive || response === null) return response;
    if (isFetch(call.apiKey)) {
      const { responses, skippedBytes = 0 } = response as Fetched; // proof: both APIs have these fields
      this.#quotas.chargeBytes(call, "consumer_byte_rate", recordBytesOf(responses) + skippedBytes);
    }
    // The Java client accepts an empty Fetch response only with a throttle time.
    const throttleTimeMs = Math.max(this.#throttleMs(call), call.quotaBytes === 0 ? 1 : 0);
    if (throttleTimeMs === 0) return response;
    this.mute(throttleTimeMs);
    const field = apiOf(call.apiKey)?.response.root.spec.fields?.["throttleTimeMs"];
    return field !== undefined && isPresent(field, call.version)
      ? { ...response, throttleTimeMs }
      : response;
  }

  #requestThrottleMs(client: Client): number {
    return Math.min(requestThrottleMsMax, this.#quotas.throttleMs(client, "request_percentage"));
  }

  #throttleMs(call: Request): number {
    const quotas = this.#quotas;
    return Math.max(
      this.#requestThrottleMs(call),
      call.apiKey === apis.Produce.key ? quotas.throttleMs(call, "producer_byte_rate") : 0,
      isFetch(call.apiKey) ? quotas.throttleMs(call, "consumer_byte_rate") : 0,
      mutationApiKeys.has(call.apiKey) ? quotas.throttleMs(call, "controller_mutation_rate") : 0,
    );
  }
}
