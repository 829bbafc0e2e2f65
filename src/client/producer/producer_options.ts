// The options of a producer, with their rules and defaults.

import {
  checkArgument,
  checkOptions,
  flag,
  millisecondsFrom,
  numberFrom,
  object,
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
  /** For queues: exceeds `batchBytes` where the leader's distance would limit the rate. @internal */
  readonly growsBatches?: boolean;
  /**
   * The memory for unacknowledged records and their callbacks, above which `waitForCapacity` waits.
   * Default 64 MiB.
   */
  readonly bufferBytes?: number;
  /**
   * Kafka's delivery.timeout.ms. Without it, a record fails after 120 s, but not while it waits behind
   * requests that make progress.
   */
  readonly deliveryTimeoutMs?: number;
  /** For the CLI: `deliveryTimeoutMs` counts from the last progress, as its default does. @internal */
  readonly timesOutOnlyIfStalled?: boolean;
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
  checkArgument("producer", "the options", options, object);
  const { growsBatches = false, timesOutOnlyIfStalled, ...documented } = options;
  checkOptions("producer", documented, producerRules);
  const { lingerMs = 5, deliveryTimeoutMs = defaultDeliveryTimeoutMs } = options;
  if (lingerMs >= deliveryTimeoutMs)
    throw new UsageError("producer: lingerMs must be less than deliveryTimeoutMs");
  return {
    lingerMs,
    deliveryTimeoutMs,
    timesOutOnlyIfStalled: timesOutOnlyIfStalled ?? options.deliveryTimeoutMs === undefined,
    acks: options.acks ?? "all",
    compression: options.compression ?? "none",
    compressesOversized: options.compressesOversized ?? false,
    batchBytes: options.batchBytes ?? 1_000_000,
    growsBatches,
    bufferBytes: options.bufferBytes ?? 64 * 1024 * 1024,
    allowAutoTopicCreation: options.allowAutoTopicCreation ?? true,
  };
}
