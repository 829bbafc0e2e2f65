// Measures clients against their quotas on this node, and computes how long they must wait. It is
// outside the core because the request quota needs a real clock.

import type { ProduceRequest } from "../../../../proto/kafka/00_produce.ts";
import { makerOf } from "../../../base/principals.ts";
import { trackedKeysMaxOf } from "../../../limits/memory_plan.ts";
import { type Call, internalCaller } from "../../../contracts/host/node_contract.ts";
import type { RecentThrottle } from "../../../contracts/operations/recent_activity.ts";
import { type QuotaKey, quotaKeys } from "../../../contracts/access/quotas.ts";
import type { ClusterImage, Quota } from "../../../core/metadata/metadata.ts";
import { keyIdOf } from "../key_id.ts";
import { RateLimiter } from "./rate_limiter.ts";
import { recordBytesOf } from "./record_bytes.ts";

export type Client = Pick<Call, "principal" | "clientId" | "clientAddress">;

/** `throttle_time_ms` is an int32. */
const throttleMsMax = 2 ** 31 - 1;
/** A connection that would wait longer for its address's quota is closed (KIP-612). */
const addressDelayMsMax = 1000;
/** The same for max.connection.creation.rate. By then a Java client has given up. */
const nodeDelayMsMax = 30_000;
/** A throttled consumer is remembered for this long after its delay has ended. */
const throttleMemoryMs = 15_000;

/** The client ID by which a quota selects the holders of links. */
const linkClientId = "link";

interface Throttled {
  readonly throttle: RecentThrottle & { readonly quota: QuotaKey };
  readonly until: number;
}

export class ClientQuotas {
  /** Requests and connections that exceeded a quota. */
  readonly violations = new Map<QuotaKey, number>(quotaKeys.map((key) => [key, 0]));
  readonly #image: ClusterImage;
  readonly #burstSeconds: number;
  /** Separate, so that a flood of client ids or addresses cannot evict the debt of a user. */
  readonly #limiters: Readonly<Record<Quota["scope"], RateLimiter>>;
  readonly #now: () => number;
  /** By `clientKey`, least recently throttled first. */
  readonly #throttled = new Map<number, Throttled>();
  readonly #throttledMax: number;

  constructor(image: ClusterImage, now = () => performance.now()) {
    const windows = Math.max(1, image.configs.brokerNumber("quota.window.num") - 1);
    this.#image = image;
    this.#now = now;
    this.#burstSeconds = windows * image.configs.brokerNumber("quota.window.size.seconds");
    const keysMax = trackedKeysMaxOf(image.settings.memory);
    this.#throttledMax = keysMax / 10;
    const newLimiter = () => new RateLimiter(1000 * this.#burstSeconds, now, keysMax);
    this.#limiters = { user: newLimiter(), "client-id": newLimiter(), ip: newLimiter() };
  }

  /** False if the cluster has no quotas, so that nothing needs to be measured. */
  get isActive(): boolean {
    return this.#image.quotas.entries.size > 0;
  }

  chargeBytes(
    client: Client,
    key: "producer_byte_rate" | "consumer_byte_rate",
    bytes: number,
  ): void {
    this.#chargeClient(client, key, bytes);
  }

  /** A quota that users share counts only what the client may write, or any user could exhaust it. */
  chargeProduce(client: Client, { topics }: ProduceRequest): void {
    const key = "producer_byte_rate";
    const image = this.#image;
    const quota = this.#quotaOf(client, key);
    const canWrite = (topic: (typeof topics)[number]): boolean => {
      const name = topic.name || image.topicById(topic.topicId)?.name;
      return name !== undefined && image.authorizer.isAllowed(client, "Write", "Topic", name);
    };
    this.#charge(key, quota, recordBytesOf(quota?.isShared ? topics.filter(canWrite) : topics));
  }

  /** `ms` is time on the data thread. A quota of 1% is 10 ms per second. */
  chargeTime(client: Client, ms: number): void {
    this.#chargeClient(client, "request_percentage", ms / 10);
  }

  chargeMutations(client: Client, partitionCount: number): void {
    const key = "controller_mutation_rate";
    if (partitionCount > 0) this.#charge(key, this.#quotaOf(client, key), partitionCount);
  }

  #chargeClient(client: Client, key: QuotaKey, amount: number): void {
    const quota = this.#quotaOf(client, key);
    const delayMs = this.#charge(key, quota, amount);
    if (quota === null || delayMs === 0 || key === "producer_byte_rate") return;
    const id = clientKey(client.clientId ?? "", client.clientAddress);
    const until = this.#now() + delayMs + throttleMemoryMs;
    const throttle = { principal: client.principal, quota: key, limit: quota.limit };
    this.#throttled.delete(id);
    this.#throttled.set(id, { throttle, until });
    if (this.#throttled.size > this.#throttledMax)
      this.#throttled.delete(this.#throttled.keys().next().value ?? id);
  }

  /** The quota that has recently delayed the client's fetches or requests and still applies, or null. */
  recentThrottleOf(clientId: string, address: string): RecentThrottle | null {
    const found = this.#throttled.get(clientKey(clientId, address));
    if (found === undefined || this.#now() >= found.until) return null;
    const { principal, quota, limit } = found.throttle;
    const current = this.#quotaOf({ principal, clientId, clientAddress: address }, quota);
    return current?.limit === limit ? found.throttle : null;
  }

  /** Whole milliseconds until the client is within its quota, or 0. */
  throttleMs(client: Client, key: QuotaKey): number {
    return this.#delayMs(key, this.#quotaOf(client, key));
  }

  /** The largest fetch that the quota allows at once, or Infinity. */
  fetchBytesMax(client: Client): number {
    return (this.#quotaOf(client, "consumer_byte_rate")?.limit ?? Infinity) * this.#burstSeconds;
  }

  /** Returns the ms by which a new connection's first request is delayed, or null to close it. */
  admitConnection(address: string): number | null {
    const key = "connection_creation_rate";
    const ofAddress = this.isActive ? this.#image.quotas.ofAddress(address) : null;
    const ofNode: Quota = {
      scope: "ip",
      group: "node",
      isShared: true,
      limit: Math.max(1, this.#image.configs.brokerNumber("max.connection.creation.rate")),
    };
    if (
      this.#delayMs(key, ofAddress) > addressDelayMsMax ||
      this.#delayMs(key, ofNode) > nodeDelayMsMax
    )
      return null;
    return Math.max(this.#charge(key, ofAddress, 1), this.#charge(key, ofNode, 1));
  }

  #quotaOf({ principal, clientId }: Client, key: QuotaKey): Quota | null {
    if (!this.isActive || principal === internalCaller.principal) return null;
    const user = principal.slice(principal.indexOf(":") + 1);
    if (makerOf(principal) === null) return this.#image.quotas.ofClient(key, user, clientId ?? "");
    // The holders of a user's links are measured apart from the user's own clients.
    const quota = this.#image.quotas.ofClient(key, user, linkClientId);
    return quota && { ...quota, group: `link ${quota.group}` };
  }

  /** Returns the resulting delay. */
  #charge(key: QuotaKey, quota: Quota | null, amount: number): number {
    if (quota === null) return 0;
    this.#limiters[quota.scope].charge(bucketOf(key, quota), amount, quota.limit);
    const delayMs = this.#delayMs(key, quota);
    if (delayMs > 0) this.violations.set(key, (this.violations.get(key) ?? 0) + 1);
    return delayMs;
  }

  #delayMs(key: QuotaKey, quota: Quota | null): number {
    if (quota === null) return 0;
    const delayMs = this.#limiters[quota.scope].delayMs(bucketOf(key, quota));
    return Math.min(throttleMsMax, Math.floor(delayMs));
  }
}

/** Includes the limit, so that correcting a quota also clears the debt that it caused. */
function bucketOf(key: QuotaKey, { limit, group }: Quota): string {
  return `${key} ${limit} ${group}`;
}

/** A hash, because a client id can be 32 KB long. */
function clientKey(clientId: string, address: string): number {
  return keyIdOf(`${address} ${clientId}`);
}
