// A Kafka client for Node and Bun. One `Client` per cluster holds the connections and the metadata
// cache, which its producers, consumers and admin client share.
//
//   const client = new Client({ bootstrap: ["127.0.0.1:9092"] });
//   const producer = client.producer();
//   await producer.send({ topic: "orders", key: "c-42", value: '{"id":1}' });
//   for await (const { records } of client.consumer([{ topic: "orders" }])) ...
//   await client.close();

/// <reference lib="esnext.disposable" preserve="true" />

import { Admin } from "./admin.ts";
import type { TlsOptions } from "./connection.ts";
import { type Assignment, Consumer, type ConsumerOptions } from "./consumer.ts";
import type { KafkaError } from "./errors.ts";
import { GroupConsumer, type GroupConsumerOptions } from "./group_consumer.ts";
import { Network, networkOptionsOf } from "./network.ts";
import { Producer, type ProducerOptions } from "./producer.ts";
import type { SaslOptions } from "./sasl.ts";
import { ShareConsumer, type ShareConsumerOptions } from "./share_consumer.ts";

export type { HealthReport } from "./health.ts";
export type { CompactionStatus, TopicStorage } from "../admin/admin.ts";
export type {
  CommittedOffset,
  ConfigEntry,
  ConfigOwner,
  CreatedTopic,
  EntityQuotas,
  GroupDescription,
  GroupLag,
  GroupMember,
  GroupSummary,
  LagReport,
  NewTopic,
  TransactionDescription,
  TransactionSummary,
  User,
} from "../admin/admin.ts";
export { totalLag } from "../admin/admin.ts";
export type { Admin, Reassignment, PartitionSize } from "./admin.ts";
export { type Compression, compressions, CorruptBatchError } from "./compression.ts";
export type {
  Assignment,
  ConsumedBatch,
  Consumer,
  ConsumerOptions,
  Position,
  StartAt,
} from "./consumer.ts";
export {
  codeName,
  ConnectionRejectedError,
  KafkaError,
  LoginRequiredError,
  NotKafkaError,
  TlsMismatchError,
  UnreachableError,
  UsageError,
} from "./errors.ts";
export {
  type Groups,
  IncompleteListError,
} from "./groups.ts";
export type {
  ClusterMetadata,
  NodeAddress,
  PartitionMetadata,
  TopicMetadata,
} from "./network.ts";
export {
  type FoundOffset,
  type PartitionId,
  type PartitionOffset,
  Time,
  type TimeQuery,
} from "./offsets.ts";
export type { GroupConsumer, GroupConsumerOptions } from "./group_consumer.ts";
export type { ShareConsumer, ShareConsumerOptions, SharedRecord } from "./share_consumer.ts";
export type { Acknowledgment } from "./share_session.ts";
export type { Acl, AclFilter } from "../contracts/access/acls.ts";
export type { QuotaEntity } from "../contracts/access/quotas.ts";
export { murmur2, partitionOfKey } from "../wire/murmur2.ts";
export type { Producer, ProducerOptions } from "./producer.ts";
export type {
  OpenTransaction,
  Transactions,
} from "./transactions.ts";
export type { TlsOptions } from "./connection.ts";
export type { SaslOptions } from "./sasl.ts";
export type { Isolation } from "../wire/markers.ts";
export type { Bytes, ConsumedRecord, Delivered, OnDelivery, OutgoingRecord } from "./records.ts";

export interface ClientOptions {
  /** Bootstrap servers as `host:port`, with an IPv6 host in brackets. */
  readonly bootstrap: readonly string[];
  /** Kafka's client.id, shown in broker logs. Default "pyralog-client". */
  readonly clientId?: string;
  /** Time to connect and, if there are other nodes to try, for the first response. Default 5 s. */
  readonly connectTimeoutMs?: number;
  /** Time to wait for a response, in addition to any long-poll wait. Default 30 s. */
  readonly requestTimeoutMs?: number;
  /**
   * How long to retry while nodes are unreachable or leaders change. Default 30 s. For a consumer
   * without an end, it limits only the client's first contact with the cluster.
   */
  readonly retryMs?: number;
  /** True to connect with TLS and trust the runtime's CAs. Default false. */
  readonly tls?: boolean | TlsOptions;
  /** Credentials for a SASL listener. PLAIN requires `tls`. For mTLS, set `tls.cert` and `tls.key`. */
  readonly sasl?: SaslOptions | undefined;
}

export class Client implements AsyncDisposable {
  /** Administers topics, configs, partitions, nodes and groups. */
  readonly admin: Admin;
  readonly #network: Network;
  readonly #producers = new Set<Producer>();
  readonly #consumers = new Set<Consumer>();
  readonly #groupConsumers = new Set<GroupConsumer | ShareConsumer>();

  /** Connects lazily. @throws UsageError if a bootstrap address is invalid. */
  constructor(options: ClientOptions) {
    this.#network = new Network(networkOptionsOf(options));
    this.admin = new Admin(this.#network);
  }

  /** Creates a producer with its own producer ID, buffer and ordering. */
  producer(options: ProducerOptions = {}): Producer {
    return keepUntilClosed(this.#producers, new Producer(this.#network, options));
  }

  /** The last broker error for a batch that is waiting for a retry, in any producer; or null. */
  get lastError(): KafkaError | null {
    for (const { lastError } of this.#producers) if (lastError !== null) return lastError;
    return null;
  }

  /** Creates a consumer with manually assigned partitions. Iterate over it to read. */
  consumer(assignments: readonly Assignment[], options: ConsumerOptions = {}): Consumer {
    return keepUntilClosed(this.#consumers, new Consumer(this.#network, assignments, options));
  }

  /** Joins a consumer group (KIP-848). Iterate over the result to read this member's partitions. */
  groupConsumer(
    group: string,
    topics: readonly string[],
    options: GroupConsumerOptions = {},
  ): GroupConsumer {
    return keepUntilClosed(
      this.#groupConsumers,
      new GroupConsumer(this.#network, group, topics, options),
    );
  }

  /** Creates a member of a share group (KIP-932). Iterate over it to join and to handle its records. */
  shareConsumer(
    group: string,
    topics: readonly string[],
    options: ShareConsumerOptions = {},
  ): ShareConsumer {
    return keepUntilClosed(
      this.#groupConsumers,
      new ShareConsumer(this.#network, group, topics, options),
    );
  }

  /** Flushes the producers, then closes the consumers and the connections. */
  async close(): Promise<void> {
    for (const consumer of this.#consumers) consumer.close();
    try {
      await Promise.all([...this.#producers].map((producer) => producer.close()));
    } finally {
      // A failed final commit is thrown by the consumer's iteration.
      await Promise.allSettled([...this.#groupConsumers].map((consumer) => consumer.close()));
      await this.#network.close();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

function keepUntilClosed<T extends { onClosed: (() => void) | undefined }>(
  open: { add(each: NoInfer<T>): unknown; delete(each: NoInfer<T>): unknown },
  created: T,
): T {
  open.add(created);
  created.onClosed = () => void open.delete(created);
  return created;
}
