// The options of a producer, with their rules and defaults.

import {
  checkOptions,
  flag,
  millisecondsFrom,
  numberFrom,
  oneOf,
  orInfinity,
} from "../arguments/arguments.ts";
import { type Compression, compressions } from "../records/compression.ts";
import { UsageError } from "../errors.ts";

export interface ProducerOptions {
  /** Kafka's acks=all, 1 or 0. Only "all" is idempotent. Default "all". */
  readonly acks?: "all" | "leader" | "none";
  /** Default none. */
  readonly compression?: Compression;
  /** Retries an uncompressed record with zstd if it exceeds max.message.bytes. Default false. */
  readonly compressesOversized?: boolean;
  /** Kafka's linger.ms. Default 5 ms. */
  readonly lingerMs?: number;
  /** Batch size before compression. Default 1,000,000, which fits the default max.message.bytes. */
  readonly batchBytes?: number;
  /**
   * The memory for unacknowledged records and their callbacks, above which `waitForCapacity` waits.
   * Default 64 MiB.
   */
  readonly bufferBytes?: number;
  /** Kafka's delivery.timeout.ms. Default 120 s. */
  readonly deliveryTimeoutMs?: number;
  /**
   * A record for a missing topic creates the topic with the broker's defaults, if the broker's
   * auto.create.topics.enable and its ACLs allow that. Default true.
   */
  readonly allowAutoTopicCreation?: boolean;
}

export const defaultDeliveryTimeoutMs = 120_000;

const producerRules = {
  acks: oneOf("all", "leader", "none"),
  compression: oneOf(...compressions),
  compressesOversized: flag,
  lingerMs: millisecondsFrom(0),
  batchBytes: numberFrom(0),
  bufferBytes: numberFrom(1),
  deliveryTimeoutMs: orInfinity(millisecondsFrom(1)),
  allowAutoTopicCreation: flag,
};

/** Applies the defaults. @throws UsageError */
export function producerOptionsOf(options: ProducerOptions): Required<ProducerOptions> {
  checkOptions("producer", options, producerRules);
  const { lingerMs = 5, deliveryTimeoutMs = defaultDeliveryTimeoutMs } = options;
  if (lingerMs >= deliveryTimeoutMs)
    throw new UsageError("producer: lingerMs must be less than deliveryTimeoutMs");
  return {
    ...{ lingerMs, deliveryTimeoutMs },
    acks: options.acks ?? "all",
    compression: options.compression ?? "none",
    compressesOversized: options.compressesOversized ?? false,
    batchBytes: options.batchBytes ?? 1_000_000,
    bufferBytes: options.bufferBytes ?? 64 * 1024 * 1024,
    allowAutoTopicCreation: options.allowAutoTopicCreation ?? true,
  };
}
