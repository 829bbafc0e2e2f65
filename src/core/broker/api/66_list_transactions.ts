// ListTransactions (66), v0-2: the transactional ids that this node coordinates (KIP-664), filtered
// by state, producer id, duration (v1) and a regular expression (v2).
//
// Errors: COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, INVALID_REGULAR_EXPRESSION
// (malformed or too expensive).

import type { Job } from "../../../limits/work_queue.ts";
import type {
  ListTransactionsRequest,
  ListTransactionsResponse,
} from "../../../../proto/kafka/66_list_transactions.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { filterByRegex } from "../../../text/regex.ts";
import { transactionStates } from "../../coordinator/transactions.ts";
import { type Broker, defineHandler } from "../broker.ts";

/** Kafka has two more states, which exist only during a transition. */
const knownStates = new Set([...transactionStates, "Dead", "PrepareEpochFence"]);

type Listing = ListTransactionsResponse["transactionStates"][number];

function handle(
  broker: Broker,
  call: Call<ListTransactionsRequest, ListTransactionsResponse>,
): void {
  const { stateFilters, producerIdFilters, durationFilter, transactionalIdPattern } = call.request;
  const states = new Set(stateFilters);
  const producerIds = new Set(producerIdFilters);
  const isVisible = (id: string): boolean => broker.access.isVisible(call, "TransactionalId", id);
  const reply = (errorCode: number, listings: readonly Listing[]): void => {
    const unknownStateFilters =
      errorCode === ErrorCode.NONE ? [...states.difference(knownStates)] : [];
    broker.reply(call, {
      throttleTimeMs: 0,
      errorCode,
      unknownStateFilters,
      transactionStates: listings,
    });
  };
  broker.transactions.executeOnAll(
    call,
    (shard) => {
      const listings: Listing[] = [];
      for (const [transactionalId, { state, producerId, startedAt }] of shard.transactions) {
        if (states.size > 0 && !states.has(state)) continue;
        if (producerIds.size > 0 && !producerIds.has(producerId)) continue;
        if (durationFilter >= 0 && broker.wall - startedAt <= durationFilter) continue;
        if (!isVisible(transactionalId)) continue;
        listings.push({ transactionalId, producerId, transactionState: state });
      }
      return listings;
    },
    (code, results) => {
      if (code !== ErrorCode.NONE) return reply(code, []);
      const listings = results.flat();
      if (!transactionalIdPattern) return reply(code, listings);
      const job = filterByPattern(listings, transactionalIdPattern, reply);
      broker.work.runJob(ownerOf(call), call.connection, job);
    },
  );
}

function* filterByPattern(
  listings: readonly Listing[],
  pattern: string,
  reply: (errorCode: number, listings: readonly Listing[]) => void,
): Job {
  const ids = listings.map(({ transactionalId }) => transactionalId);
  const matches = yield* filterByRegex(pattern, ids);
  if (typeof matches === "string") return reply(ErrorCode.INVALID_REGULAR_EXPRESSION, []);
  const matching = listings.filter(({ transactionalId }) => matches.has(transactionalId));
  reply(ErrorCode.NONE, matching);
}

export const listTransactions = defineHandler("ListTransactions", handle);
