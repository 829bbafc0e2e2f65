// DescribeTransactions (65), v0: the state and partitions of transactional ids (KIP-664). A repeated
// id is returned once, because its result may be large.
//
// Errors per id: coordinator errors, TRANSACTIONAL_ID_NOT_FOUND, INVALID_REQUEST (empty id).

import type {
  DescribeTransactionsRequest,
  DescribeTransactionsResponse,
} from "../../../../proto/kafka/65_describe_transactions.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { producerId } from "../../../base/ids.ts";
import { countdown } from "../../coordinator/groups.ts";
import type { Transaction } from "../../coordinator/transactions.ts";
import { type Broker, defineHandler } from "../broker.ts";

type Description = DescribeTransactionsResponse["transactionStates"][number];

function handle(
  broker: Broker,
  call: Call<DescribeTransactionsRequest, DescribeTransactionsResponse>,
): void {
  const ids = [...new Set(call.request.transactionalIds)];
  const transactionStates = new Array<Description>(ids.length);
  const finishOne = countdown(ids.length, () =>
    broker.reply(call, { throttleTimeMs: 0, transactionStates }),
  );
  for (const [at, id] of ids.entries()) {
    const done = (code: number, found: Description | null): void => {
      const isMissing = code === ErrorCode.NONE && found === null;
      const description =
        found ?? describe(id, isMissing ? ErrorCode.TRANSACTIONAL_ID_NOT_FOUND : code, null);
      const topics = description.topics.filter(({ topic }) =>
        broker.access.isVisible(call, "Topic", topic),
      );
      transactionStates[at] = { ...description, topics };
      finishOne();
    };
    const denial = broker.access.check(call, "TransactionalId", id);
    if (denial !== null) done(denial.code, null);
    else if (id === "") done(ErrorCode.INVALID_REQUEST, null);
    else
      broker.transactions.execute<Description | null>(
        id,
        ({ transactions }) => {
          const transaction = transactions.get(id);
          return transaction === undefined ? null : describe(id, ErrorCode.NONE, transaction);
        },
        done,
        call,
      );
  }
}

function describe(
  transactionalId: string,
  errorCode: number,
  transaction: Transaction | null,
): Description {
  return {
    errorCode,
    transactionalId,
    transactionState: transaction?.state ?? "",
    transactionTimeoutMs: transaction?.timeoutMs ?? 0,
    transactionStartTimeMs: transaction?.startedAt ?? 0,
    producerId: transaction?.producerId ?? producerId(0),
    producerEpoch: transaction?.producerEpoch ?? 0,
    topics: [...(transaction?.partitions ?? [])].map(([topic, partitions]) => ({
      topic,
      partitions: [...partitions].sort((a, b) => a - b),
    })),
  };
}

export const describeTransactions = defineHandler("DescribeTransactions", handle);
