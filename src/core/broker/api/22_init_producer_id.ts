// InitProducerId (22), v0-5: allocates an id for an idempotent producer. As in Kafka, a request
// without a transactional id always gets a new id with epoch 0. Transactions are not supported.
//
// Errors: COORDINATOR_LOAD_IN_PROGRESS (allocating a block of ids timed out), UNSUPPORTED_VERSION
// (transactional id), INVALID_REQUEST (only one of producer id and epoch).

import type {
  InitProducerIdRequest,
  InitProducerIdResponse,
} from "../../../../proto/kafka/22_init_producer_id.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, type None, type ProducerId } from "../../../base/ids.ts";
import type { Call } from "../../../base/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

const noEpoch = -1;

function handle(broker: Broker, call: Call<InitProducerIdRequest, InitProducerIdResponse>): void {
  const reply = (errorCode: number, producerId: ProducerId | None, producerEpoch: number): void => {
    broker.reply(call, { throttleTimeMs: 0, errorCode, producerId, producerEpoch });
  };
  const { transactionalId, producerId, producerEpoch } = call.request;
  if (transactionalId === "") return reply(ErrorCode.INVALID_REQUEST, none, noEpoch);
  if (transactionalId !== null) return reply(ErrorCode.UNSUPPORTED_VERSION, none, noEpoch);
  if (producerId < 0 !== producerEpoch < 0) return reply(ErrorCode.INVALID_REQUEST, none, noEpoch);
  broker.producerIds.allocate((id) => {
    if (id === null) return reply(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, none, noEpoch);
    reply(ErrorCode.NONE, id, 0);
  });
}

export const initProducerId = defineHandler("InitProducerId", handle);
