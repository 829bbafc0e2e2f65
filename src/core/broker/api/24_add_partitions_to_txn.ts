// AddPartitionsToTxn (24), v0-5: adds partitions to a transaction, and starts it if necessary.
// Producers send v0-3. Kafka brokers send v4+, which batches transactions and can also verify.
//
// Errors per partition: coordinator errors, UNKNOWN_TOPIC_OR_PARTITION (the other partitions get
// OPERATION_NOT_ATTEMPTED), INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED, CONCURRENT_TRANSACTIONS,
// TRANSACTION_ABORTABLE (verification failed), POLICY_VIOLATION (too many partitions).
// Top-level error: INVALID_REQUEST (a transactional id is repeated).

import type {
  AddPartitionsToTxnRequest,
  AddPartitionsToTxnResponse,
} from "../../../../proto/kafka/24_add_partitions_to_txn.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { elementAt } from "../../../base/arrays.ts";
import { countdown } from "../../coordinator/groups.ts";
import { isInternalTopic } from "../../metadata/metadata.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { downgradeFenced } from "./producer_fenced.ts";

const producerFencedSince = 2;
const batchedSince = 4;

type Entry = AddPartitionsToTxnRequest["transactions"][number];
type Result = AddPartitionsToTxnResponse["resultsByTransaction"][number];

function handle(
  broker: Broker,
  call: Call<AddPartitionsToTxnRequest, AddPartitionsToTxnResponse>,
): void {
  const { request, version } = call;
  const empty = {
    throttleTimeMs: 0,
    errorCode: ErrorCode.NONE,
    resultsByTransaction: [],
    resultsByTopicV3AndBelow: [],
  };
  if (version < batchedSince) {
    const entry = {
      transactionalId: request.v3AndBelowTransactionalId,
      producerId: request.v3AndBelowProducerId,
      producerEpoch: request.v3AndBelowProducerEpoch,
      verifyOnly: false,
      topics: request.v3AndBelowTopics,
    };
    return add(broker, call, entry, ({ topicResults }) =>
      broker.reply(call, { ...empty, resultsByTopicV3AndBelow: topicResults }),
    );
  }
  // Each entry rewrites its whole transaction, so repeating an id would take quadratic time.
  const ids = new Set(request.transactions.map(({ transactionalId }) => transactionalId));
  if (ids.size < request.transactions.length)
    return broker.reply(call, { ...empty, errorCode: ErrorCode.INVALID_REQUEST });
  const results: Result[] = [];
  const finishOne = countdown(request.transactions.length, () =>
    broker.reply(call, { ...empty, resultsByTransaction: results }),
  );
  for (const entry of request.transactions) {
    add(broker, call, entry, (result) => {
      results.push(result);
      finishOne();
    });
  }
}

function add(broker: Broker, call: Call, entry: Entry, done: (result: Result) => void): void {
  const { version } = call;
  const partitions = entry.topics.flatMap(({ name, partitions: indexes }) =>
    indexes.map((partition) => ({ topic: name, partition })),
  );
  const respond = (codes: readonly number[]): void => {
    let next = 0;
    const topicResults = entry.topics.map(({ name, partitions: indexes }) => ({
      name,
      resultsByPartition: indexes.map((partitionIndex) => ({
        partitionIndex,
        partitionErrorCode: downgradeFenced(elementAt(codes, next++), version, producerFencedSince),
      })),
    }));
    done({ transactionalId: entry.transactionalId, topicResults });
  };
  const errors = partitions.map(({ topic, partition }) => {
    // As in Kafka, a producer adds an offsets partition only with AddOffsetsToTxn.
    if (version < batchedSince && isInternalTopic(topic))
      return ErrorCode.TOPIC_AUTHORIZATION_FAILED;
    const denial = version < batchedSince ? broker.access.check(call, "Topic", topic) : null;
    if (denial !== null) return denial.code;
    return broker.image.topicByName(topic)?.slotOf(partition) === undefined
      ? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
      : ErrorCode.OPERATION_NOT_ATTEMPTED;
  });
  if (errors.some((code) => code !== ErrorCode.OPERATION_NOT_ATTEMPTED)) respond(errors);
  else {
    const producer = { ...entry, owner: ownerOf(call) };
    broker.transactions.addPartitions(producer, partitions, entry.verifyOnly, respond);
  }
}

export const addPartitionsToTxn = defineHandler("AddPartitionsToTxn", handle);
