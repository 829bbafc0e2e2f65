// WriteTxnMarkers (27), v1-2: appends markers to partitions that this node leads. Admin tools use
// it to abort a hanging transaction (KIP-664). Coordinators send their markers as peer messages.
//
// Errors per partition: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, INVALID_PRODUCER_EPOCH,
// TRANSACTION_COORDINATOR_FENCED, NOT_ENOUGH_REPLICAS, KAFKA_STORAGE_ERROR, REQUEST_TIMED_OUT,
// INVALID_REQUEST (no producer can have this id or epoch), POLICY_VIOLATION (too many producers).

import type {
  WriteTxnMarkersRequest,
  WriteTxnMarkersResponse,
} from "../../../../proto/kafka/27_write_txn_markers.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { keyedProducerIdMin, type PartitionIndex } from "../../../base/ids.ts";
import { type Broker, defineHandler } from "../broker.ts";

/** Kafka's default for request.timeout.ms. */
const timeoutMs = 30_000;

type Entry = WriteTxnMarkersRequest["markers"][number];

function handle(broker: Broker, call: Call<WriteTxnMarkersRequest, WriteTxnMarkersResponse>): void {
  const inDoubt = new Set<object>();
  const pending = {
    deadline: broker.now + timeoutMs,
    expire(): void {
      if (!broker.expiring.delete(pending)) return;
      const audited = markers.map((marker) => ({
        ...marker,
        topics: marker.topics.map(({ name, partitions }) => ({
          name,
          partitions: partitions.map((each) =>
            inDoubt.has(each) ? { ...each, errorCode: ErrorCode.REQUEST_TIMED_OUT } : each,
          ),
        })),
      }));
      broker.replyInDoubt(call, { markers }, { markers: audited });
    },
  };
  // One extra until all markers have been submitted.
  let remaining = 1;
  const finishOne = (): void => {
    remaining -= 1;
    if (remaining === 0) pending.expire();
  };
  const markers = call.request.markers.map((entry) => ({
    producerId: entry.producerId,
    topics: entry.topics.map(({ name, partitionIndexes }) => ({
      name,
      partitions: [...new Set(partitionIndexes)].map((partitionIndex) => {
        const result: { partitionIndex: PartitionIndex; errorCode: number } = {
          partitionIndex,
          errorCode: ErrorCode.REQUEST_TIMED_OUT,
        };
        remaining += 1;
        write(broker, entry, name, partitionIndex, (code, isInDoubt) => {
          if (isInDoubt === true) inDoubt.add(result);
          result.errorCode = code;
          finishOne();
        });
        return result;
      }),
    })),
  }));
  broker.expiring.add(pending);
  finishOne();
}

function write(
  broker: Broker,
  entry: Entry,
  topic: string,
  partition: PartitionIndex,
  done: (code: number, isInDoubt?: boolean) => void,
): void {
  const slot = broker.image.topicByName(topic)?.slotOf(partition);
  if (slot === undefined) return done(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
  if (entry.producerId < 0 || entry.producerId >= keyedProducerIdMin || entry.producerEpoch < 0)
    return done(ErrorCode.INVALID_REQUEST);
  broker.transactions.markerWriter.write(
    slot,
    { ...entry, isCommit: entry.transactionResult },
    done,
  );
}

export const writeTxnMarkers = defineHandler("WriteTxnMarkers", handle);
