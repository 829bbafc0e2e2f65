// EndTxn (26), v0-5: commits or aborts a transaction. As in Kafka, the response is sent once the
// decision is durable, and the markers follow. v5 returns the epoch for the next transaction.
//
// Errors: coordinator errors, INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED, CONCURRENT_TRANSACTIONS,
// INVALID_TXN_STATE (there is no transaction, or it had the opposite outcome). A commit that arrives
// after its transaction has timed out gets PRODUCER_FENCED in every version.

import type { EndTxnRequest, EndTxnResponse } from "../../../../proto/kafka/26_end_txn.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { none } from "../../../base/ids.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { downgradeFenced } from "./producer_fenced.ts";

const producerFencedSince = 2;
const epochBumpSince = 5;

function handle(broker: Broker, call: Call<EndTxnRequest, EndTxnResponse>): void {
  const { request, version } = call;
  broker.transactions.submit(
    request.transactionalId,
    (shard, operation, unusedId) =>
      version >= epochBumpSince
        ? shard.endAndBumpEpoch(operation, request, request.committed, unusedId)
        : shard.end(operation, request, request.committed),
    (code, transaction) =>
      broker.reply(call, {
        throttleTimeMs: 0,
        errorCode: downgradeFenced(code, version, producerFencedSince),
        producerId: transaction?.producerId ?? none,
        producerEpoch: transaction?.producerEpoch ?? none,
      }),
    ownerOf(call),
  );
}

export const endTxn = defineHandler("EndTxn", handle);
