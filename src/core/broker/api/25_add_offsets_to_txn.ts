// AddOffsetsToTxn (25), v0-4: adds a group's `__consumer_offsets` partition to a transaction.
//
// Errors: coordinator errors, INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED, CONCURRENT_TRANSACTIONS.

import type {
  AddOffsetsToTxnRequest,
  AddOffsetsToTxnResponse,
} from "../../../../proto/kafka/25_add_offsets_to_txn.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { downgradeFenced } from "./producer_fenced.ts";

const producerFencedSince = 2;

function handle(broker: Broker, call: Call<AddOffsetsToTxnRequest, AddOffsetsToTxnResponse>): void {
  const { request, version } = call;
  const { groups, image, transactions } = broker;
  const reply = (code: number): void =>
    broker.reply(call, {
      throttleTimeMs: 0,
      errorCode: downgradeFenced(code, version, producerFencedSince),
    });
  groups.whenTopicExists((code) => {
    const slot = groups.slotOf(request.groupId);
    if (slot === undefined) return reply(code);
    const partition = { topic: groups.topic, partition: image.slotPartition(slot) };
    transactions.submit(
      request.transactionalId,
      (shard, operation) => shard.addPartitions(operation, request, [partition]),
      reply,
      ownerOf(call),
    );
  });
}

export const addOffsetsToTxn = defineHandler("AddOffsetsToTxn", handle);
