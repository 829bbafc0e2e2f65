// InitProducerId (22), v0-5: gives a producer its id and epoch. Without a transactional id, any node
// returns a new id with epoch 0. With one, the coordinator fences the previous producer and aborts
// its transaction.
//
// Errors: coordinator errors, PRODUCER_FENCED, CONCURRENT_TRANSACTIONS, INVALID_TRANSACTION_TIMEOUT,
// INVALID_REQUEST (empty transactional id, or only one of producer id and epoch).

import type {
  InitProducerIdRequest,
  InitProducerIdResponse,
} from "../../../../proto/kafka/22_init_producer_id.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, type None, type ProducerId } from "../../../base/ids.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { downgradeFenced } from "./producer_fenced.ts";

const noEpoch = -1;
const producerFencedSince = 4;

function handle(broker: Broker, call: Call<InitProducerIdRequest, InitProducerIdResponse>): void {
  const reply = (errorCode: number, producerId: ProducerId | None, producerEpoch: number): void => {
    broker.reply(call, { throttleTimeMs: 0, errorCode, producerId, producerEpoch });
  };
  const { transactionalId, producerId, producerEpoch, transactionTimeoutMs } = call.request;
  if (transactionalId === null && !broker.image.authorizer.isAllowedOnAny(call, "Write", "Topic")) {
    const denial = broker.access.check(call, "Cluster");
    if (denial !== null) return reply(denial.code, none, noEpoch);
  }
  if (transactionalId === "") return reply(ErrorCode.INVALID_REQUEST, none, noEpoch);
  if (producerId < 0 !== producerEpoch < 0) return reply(ErrorCode.INVALID_REQUEST, none, noEpoch);
  if (transactionalId !== null) {
    const timeoutMsMax = broker.image.configs.brokerNumber("transaction.max.timeout.ms");
    if (transactionTimeoutMs <= 0 || transactionTimeoutMs > timeoutMsMax)
      return reply(ErrorCode.INVALID_TRANSACTION_TIMEOUT, none, noEpoch);
    const producer = { transactionalId, producerId, producerEpoch };
    return broker.transactions.submit(
      transactionalId,
      (shard, operation, unusedId) =>
        shard.initProducer(operation, producer, transactionTimeoutMs, unusedId),
      (code, transaction) =>
        reply(
          downgradeFenced(code, call.version, producerFencedSince),
          transaction?.producerId ?? none,
          transaction?.producerEpoch ?? noEpoch,
        ),
      ownerOf(call),
    );
  }
  broker.producerIds.allocate((id) => {
    if (id === null) return reply(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, none, noEpoch);
    reply(ErrorCode.NONE, id, 0);
  });
}

export const initProducerId = defineHandler("InitProducerId", handle);
