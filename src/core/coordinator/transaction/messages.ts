// Sends the messages between transaction coordinators and partition leaders. They can be lost,
// delayed or repeated, so the side that needs a response retries.

import {
  type TransactionMessage,
  transactionTables,
} from "../../../../proto/records/transaction_messages.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { UnionCodec } from "../../../wire/union_codec.ts";
import type { CoordinatorHost } from "../runtime/shard_log.ts";

/** Backoff after a retriable error. */
export const retryBackoffMs = 30;
/** A request without a response is sent again after this long, or at once if its leader changes. */
export const responseTimeoutMs = 1500;

export const messageCodec = new UnionCodec<TransactionMessage>(transactionTables);

/** `shard` is the coordinator's partition of `__transaction_state`. */
export function send(
  host: CoordinatorHost,
  to: NodeId,
  shard: Slot,
  message: TransactionMessage,
): void {
  const body = messageCodec.encode(message);
  host.partitions.peers.send(to, { kind: "transaction", slot: shard, body });
}
