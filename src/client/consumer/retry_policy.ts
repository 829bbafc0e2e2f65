// Decides for every kind of consumer whether an error ends the iteration, and reports those that do not.

import { setTimeout as sleep } from "node:timers/promises";
import { ErrorCode } from "../../base/error_code.ts";
import { activeNow } from "../network/clock.ts";
import { KafkaError, logCallbackError } from "../errors.ts";
import { backoffMs, type Network } from "../network/network.ts";

export interface RetryOptions {
  /**
   * How long to retry before the consumer fails. By default, a consumer without an end retries
   * forever once the client has reached the cluster. Otherwise the client's `retryMs` applies.
   */
  readonly retryMs?: number;
  /**
   * Receives an error that is being retried, at most every 10 s. By default, a consumer without an end
   * prints it to standard error.
   */
  readonly onRetry?: (error: Error) => void;
}

const reportIntervalMs = 10_000;
/** A broker error that ends sooner is part of a routine leader change. */
const routineErrorMs = 1000;

/**
 * How long the network retries one heartbeat before the policy sees its error. The heartbeat that
 * leaves the group has no later attempt, so it must outlast a failover.
 */
export function heartbeatRetryMs(memberEpoch: number): number {
  return memberEpoch < 0 ? 5000 : routineErrorMs;
}

export class RetryPolicy {
  readonly #network: Network;
  readonly #options: RetryOptions;
  readonly #hasEnd: boolean;
  #reportedAt = -Infinity;

  constructor(network: Network, options: RetryOptions, hasEnd = false) {
    this.#network = network;
    this.#options = options;
    this.#hasEnd = hasEnd;
  }

  /** Returns whether to retry after `failingMs` of consecutive failures, and if so reports the error. */
  admit(error: unknown, failingMs: number): boolean {
    const isEndless = !this.#hasEnd && this.#network.hasReachedCluster;
    const { retryMs = isEndless ? Infinity : this.#network.options.retryMs } = this.#options;
    if (!(error instanceof Error) || !this.#network.canRetry(error) || failingMs > retryMs)
      return false;
    if (!(error instanceof KafkaError) || failingMs >= routineErrorMs) this.#report(error);
    return true;
  }

  /** Repeats `attempt` while its errors are admitted. It must return once its consumer has stopped. */
  async run<T>(attempt: () => Promise<T>): Promise<T> {
    const since = activeNow();
    for (let attempts = 0; ; attempts += 1) {
      try {
        return await attempt();
      } catch (error) {
        const pauseMs = backoffMs(attempts);
        if (!this.admit(error, activeNow() + pauseMs - since)) throw error;
        await sleep(pauseMs);
      }
    }
  }

  /** A group waits for a topic that does not exist, which would hide a misspelled name. */
  async reportMissing(topics: readonly string[]): Promise<void> {
    // The heartbeats report an unreachable cluster.
    const found = await this.#network.cluster(topics, undefined, 0).catch(() => null);
    const missing = topics.filter((topic) => found?.topics.every(({ name }) => name !== topic));
    if (missing.length > 0)
      this.#report(new KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, `topic ${missing.join()}`));
  }

  #report(error: Error): void {
    if (activeNow() - this.#reportedAt < reportIntervalMs) return;
    this.#reportedAt = activeNow();
    try {
      if (this.#options.onRetry !== undefined) this.#options.onRetry(error);
      else if (!this.#hasEnd) console.warn(`pyralog-client: retrying: ${error.message}`);
    } catch (thrown) {
      logCallbackError("onRetry", thrown);
    }
  }
}
