// TxnOffsetCommit (28), v0-6: stores a group's offsets, which take effect when the transaction
// commits. Up to v4 the producer sends AddOffsetsToTxn first; v5+ adds the group implicitly.
//
// Errors per partition: those of OffsetCommit, INVALID_PRODUCER_EPOCH, INVALID_PRODUCER_ID_MAPPING,
// CONCURRENT_TRANSACTIONS, TRANSACTION_ABORTABLE (the group is not in the transaction).

import type {
  TxnOffsetCommitRequest,
  TxnOffsetCommitResponse,
} from "../../../../proto/kafka/28_txn_offset_commit.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { keyedProducerIdMin } from "../../../base/ids.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { commitExisting } from "./08_offset_commit.ts";

const implicitAddSince = 5;
/** KIP-1319, which also added GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH. */
const topicIdsSince = 6;

/** Errors that older clients do not handle, and what they get instead. */
const downgrades = new Map<number, { readonly since: number; readonly code: number }>([
  [ErrorCode.TRANSACTION_ABORTABLE, { since: 4, code: ErrorCode.INVALID_TXN_STATE }],
  [ErrorCode.CONCURRENT_TRANSACTIONS, { since: 5, code: ErrorCode.COORDINATOR_NOT_AVAILABLE }],
  [ErrorCode.GROUP_ID_NOT_FOUND, { since: 6, code: ErrorCode.ILLEGAL_GENERATION }],
  [ErrorCode.STALE_MEMBER_EPOCH, { since: 6, code: ErrorCode.ILLEGAL_GENERATION }],
]);

function handle(broker: Broker, call: Call<TxnOffsetCommitRequest, TxnOffsetCommitResponse>): void {
  const { request, version } = call;
  const { groupId, producerId, producerEpoch } = request;
  const downgrade = (code: number): number => {
    const older = downgrades.get(code);
    return older !== undefined && version < older.since ? older.code : code;
  };
  commitExisting(broker, call, version >= topicIdsSince, (topics, done) => {
    if (groupId === "") return done(ErrorCode.INVALID_GROUP_ID, null);
    // Verification would catch these, but it can be disabled.
    if (producerId < 0 || producerId >= keyedProducerIdMin)
      return done(ErrorCode.INVALID_PRODUCER_ID_MAPPING, null);
    if (producerEpoch < 0) return done(ErrorCode.INVALID_PRODUCER_EPOCH, null);
    const commit = {
      groupId,
      generation: request.generationIdOrMemberEpoch,
      memberId: request.memberId,
      instanceId: request.groupInstanceId,
      retentionMs: -1,
      supportsGroupIdNotFound: true,
      topics,
      producer: { producerId, producerEpoch },
    };
    const mode = version >= implicitAddSince ? "add" : "verify";
    const producer = {
      transactionalId: request.transactionalId,
      producerId,
      producerEpoch,
      owner: ownerOf(call),
    };
    broker.transactions.verifyGroup(groupId, producer, mode, (error) => {
      // A marker could overtake a commit that waits after its verification, so it starts again.
      if (error === ErrorCode.COORDINATOR_LOAD_IN_PROGRESS) return broker.postpone(call);
      if (error !== ErrorCode.NONE) return done(downgrade(error), null);
      broker.groups.execute(
        groupId,
        (shard, operation) => shard.commit(operation, commit).map((codes) => codes.map(downgrade)),
        (code, codes, inDoubt) => done(downgrade(code), codes, inDoubt),
        ownerOf(call),
      );
    });
  });
}

export const txnOffsetCommit = defineHandler("TxnOffsetCommit", handle);
