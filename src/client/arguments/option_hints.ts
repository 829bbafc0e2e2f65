// What to tell a caller that passes an option which the client does not have. Such names mostly come from
// kafkajs, @platformatic/kafka, librdkafka or BullMQ.

import { nearest } from "../../text/suggestion.ts";

/** Each of our options, and what other clients call it, without regard to case, dots and underscores. */
const foreignNames: Readonly<Record<string, readonly string[]>> = {
  bootstrap: [
    "brokers",
    "bootstrapServers",
    "bootstrapBrokers",
    "metadataBrokerList",
    "connection",
  ],
  tls: ["ssl", "securityProtocol"],
  sasl: ["saslMechanism", "saslMechanisms", "saslUsername", "saslPassword", "username", "password"],
  token: ["oauthBearerProvider"],
  connectTimeoutMs: ["connectionTimeout"],
  retryMs: ["retry", "retries"],
  deliveryTimeoutMs: ["retry", "retries", "messageTimeoutMs"],
  compression: ["compressionType", "compressionCodec"],
  batchBytes: ["batchSize"],
  bufferBytes: ["bufferMemory"],
  allowAutoTopicCreation: ["autocreateTopics", "allowAutoCreateTopics"],
  isolation: ["isolationLevel", "readUncommitted"],
  from: ["fromBeginning", "autoOffsetReset", "offset"],
  onOutOfRange: ["autoOffsetReset"],
  maxWaitMs: ["maxWaitTimeInMs", "maxWaitTime", "fetchMaxWaitMs", "fetchWaitMaxMs"],
  fetchBytes: ["maxBytes", "fetchMaxBytes"],
  partitionBytes: ["maxBytesPerPartition", "maxPartitionFetchBytes"],
  rack: ["rackId", "clientRack"],
  group: ["groupId"],
  concurrency: ["partitionsConsumedConcurrently"],
  attempts: ["retry", "retries", "maxRetries"],
  id: ["jobId"],
  ifExists: ["deduplication"],
  rateLimit: ["limiter"],
  name: ["topic"],
  partitions: ["numPartitions"],
  replicas: ["replicationFactor"],
  configs: ["configEntries", "config"],
  dryRun: ["validateOnly"],
  permission: ["permissionType"],
  patternType: ["resourcePatternType"],
};

const transactions = "this client cannot write in transactions; use @confluentinc/kafka-javascript";
/** For the options that have no counterpart in the same call. */
const advice: readonly (readonly [name: string, advice: string])[] = [
  ["transactionalId", transactions],
  ["transactionTimeout", transactions],
  ["idempotent", 'a producer is idempotent with acks: "all", which is the default'],
  ["enableIdempotence", 'a producer is idempotent with acks: "all", which is the default'],
  ["groupId", "the group is the first argument of topic.consume"],
  ["limiter", "pass rateLimit to declare, because the limit applies to all workers"],
  ["maxStalledCount", "for 0, pass repeatAfterCrash: false to declare"],
  ["messages", "send each record with its own call, as in { topic, key, value }"],
  ["fromBeginning", 'give each assignment the field from, as in [{ topic, from: "earliest" }]'],
];

/** Returns the end of the error message for the unknown option `name`. */
export function hintFor(name: string, known: readonly string[]): string {
  const plain = (each: string): string => each.toLowerCase().replace(/[._-]/g, "");
  const isSame = (each: string): boolean => plain(each) === plain(name);
  const ours = known.find((each) =>
    [each, each.replace(/Ms$/, ""), ...(foreignNames[each] ?? [])].some(isSame),
  );
  if (ours !== undefined) return `this client calls it ${ours}`;
  const found = advice.find(([each]) => isSame(each));
  if (found !== undefined) return found[1];
  const similar = nearest(name, known);
  return similar === null ? `use ${known.join(", ")}` : `did you mean ${similar}?`;
}
