// InitProducerId (22): allocates a producer id or bumps its epoch (KIP-98, KIP-360). v2 flexible;
// v3 the current id and epoch; v4 PRODUCER_FENCED. v6 (two-phase commit, KIP-939) is unstable in
// Kafka 4.4 and not supported.

import {
  type RequestOf,
  type ResponseOf,
  api,
  int16,
  int32,
  producerId,
  string,
} from "../schema.ts";

export const InitProducerId = api("InitProducerId", {
  key: 22,
  versions: [0, 5],
  flexible: 2,
  request: {
    /** Null: idempotent only. */
    transactionalId: string.nullable(),
    /** A transaction is aborted after this long. Ignored without a transactional id. */
    transactionTimeoutMs: int32,
    /** The producer's current id, or -1. */
    producerId: producerId.since(3).default(-1),
    /** The producer's current epoch, or -1. */
    producerEpoch: int16.since(3).default(-1),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /**
     * NONE, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
     * CLUSTER_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED, UNSUPPORTED_VERSION,
     * INVALID_REQUEST, INVALID_PRODUCER_EPOCH, PRODUCER_FENCED, INVALID_PRODUCER_ID_MAPPING,
     * INVALID_TRANSACTION_TIMEOUT or CONCURRENT_TRANSACTIONS.
     */
    errorCode: int16,
    /** -1 on error. */
    producerId: producerId.default(-1),
    /** -1 on error. */
    producerEpoch: int16,
  },
});
export type InitProducerIdRequest = RequestOf<typeof InitProducerId>;
export type InitProducerIdResponse = ResponseOf<typeof InitProducerId>;
