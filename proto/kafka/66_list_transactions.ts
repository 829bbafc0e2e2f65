// ListTransactions (66): the transactional ids of one coordinator (KIP-664). v1 duration filter
// (KIP-994); v2 id pattern (KIP-1152). An empty filter matches everything.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  int64Saturated,
  producerId,
  string,
} from "../schema.ts";

export const ListTransactions = api("ListTransactions", {
  key: 66,
  versions: [0, 2],
  flexible: 0,
  request: {
    stateFilters: array(string),
    producerIdFilters: array(producerId),
    /** Only transactions that started more than this many ms ago; negative = all. */
    durationFilter: int64Saturated.since(1).default(-1),
    /** An RE2 expression that must match the whole id. */
    transactionalIdPattern: string.since(2).nullable(2),
  },
  response: {
    throttleTimeMs: int32,
    errorCode: int16,
    unknownStateFilters: array(string),
    transactionStates: array({ transactionalId: string, producerId, transactionState: string }),
  },
});
export type ListTransactionsRequest = RequestOf<typeof ListTransactions>;
export type ListTransactionsResponse = ResponseOf<typeof ListTransactions>;
