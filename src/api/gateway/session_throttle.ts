// Applies quotas to one HTTP or RPC request, on the node that received it. A new request over its
// quota gets 429, and a stream that is already open is slowed down.

import type { Call, Caller } from "../../contracts/host/node_contract.ts";
import type { QuotaKey } from "../../contracts/access/quotas.ts";
import type { ClientQuotas } from "../../server/access/quotas/client_quotas.ts";
import { gatewayClientId } from "../../server/requests/request.ts";
import { Problem } from "./problems.ts";

type ByteQuota = Parameters<ClientQuotas["chargeBytes"]>[1];

/** How soon a paused stream notices a changed quota or a disconnect. */
const recheckMs = 250;

export class SessionThrottle {
  readonly #quotas: ClientQuotas;
  readonly #client: Pick<Call, "principal" | "clientId" | "clientAddress">;

  constructor(quotas: ClientQuotas, { principal, clientAddress }: Caller) {
    this.#quotas = quotas;
    this.#client = { principal, clientAddress, clientId: gatewayClientId };
  }

  /** Throws `quota-exceeded` if the client is over the quota. */
  admit(key: QuotaKey): void {
    const throttleTimeMs = this.#quotas.throttleMs(this.#client, key);
    if (throttleTimeMs === 0) return;
    const seconds = String(Math.ceil(throttleTimeMs / 1000));
    const detail = `${this.#client.principal} exceeded its ${key} quota. Retry in ${seconds} s.`;
    throw new Problem(
      "quota-exceeded",
      detail,
      { retryable: true, throttleTimeMs },
      { "retry-after": seconds },
    );
  }

  charge(key: ByteQuota, bytes: number): void {
    this.#quotas.chargeBytes(this.#client, key, bytes);
  }

  get fetchBytesMax(): number {
    return this.#quotas.fetchBytesMax(this.#client);
  }

  /** Null unless a write must wait. */
  pauseProduce(): Promise<void> | null {
    return this.#delayMs("producer_byte_rate") > 0 ? this.pause("producer_byte_rate") : null;
  }

  /** Resolves once the client is within its quotas, or the signal has fired. */
  async pause(key: ByteQuota, signal?: Pick<AbortSignal, "aborted">): Promise<void> {
    for (let ms = this.#delayMs(key); ms > 0 && !signal?.aborted; ms = this.#delayMs(key))
      await Bun.sleep(Math.min(ms, recheckMs));
  }

  #delayMs(key: ByteQuota): number {
    return Math.max(
      this.#quotas.throttleMs(this.#client, key),
      this.#quotas.throttleMs(this.#client, "request_percentage"),
    );
  }
}
