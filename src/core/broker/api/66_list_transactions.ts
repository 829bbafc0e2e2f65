// ListTransactions (66), v0-2: the transactional ids that this node coordinates (KIP-664), filtered
// by state, producer id, duration (v1) and a regular expression (v2).
//
// Errors: COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, INVALID_REGULAR_EXPRESSION
// (malformed or too expensive).

import type {
  ListTransactionsRequest,
  ListTransactionsResponse,
} from "../../../../proto/kafka/66_list_transactions.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { compileRegex, type Regex } from "../../../text/regex.ts";
import { type Job, runSlice, transactionStates } from "../../coordinator/transactions.ts";
import { type Broker, defineHandler } from "../broker.ts";

/** Kafka has two more states, which exist only during a transition. */
const knownStates = new Set([...transactionStates, "Dead", "PrepareEpochFence"]);
/** Bounds on a pattern's size times the length of all ids, and of one id, which is matched in one step. */
const matchStepsMax = 100_000_000;
const matchStepsPerIdMax = 1_000_000;
/** Requests whose pattern is being matched in the background. Each holds a list of ids. */
const jobsMax = 16;

type Listing = ListTransactionsResponse["transactionStates"][number];

function handle(
  broker: Broker,
  call: Call<ListTransactionsRequest, ListTransactionsResponse>,
): void {
  const { stateFilters, producerIdFilters, durationFilter, transactionalIdPattern } = call.request;
  const states = new Set(stateFilters);
  const producerIds = new Set(producerIdFilters);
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
  const regex = transactionalIdPattern ? compileRegex(transactionalIdPattern) : null;
  if (typeof regex === "string") return reply(ErrorCode.INVALID_REGULAR_EXPRESSION, []);
  broker.transactions.executeOnAll(
    (shard) => {
      const listings: Listing[] = [];
      for (const [transactionalId, { state, producerId, startedAt }] of shard.transactions) {
        if (states.size > 0 && !states.has(state)) continue;
        if (producerIds.size > 0 && !producerIds.has(producerId)) continue;
        if (durationFilter >= 0 && broker.wall - startedAt <= durationFilter) continue;
        if (!broker.access.isVisible(call, "TransactionalId", transactionalId)) continue;
        listings.push({ transactionalId, producerId, transactionState: state });
      }
      return listings;
    },
    (code, results) => {
      if (code !== ErrorCode.NONE) return reply(code, []);
      const listings = results.flat();
      if (regex === null) return reply(code, listings);
      const { background } = broker.transactions;
      if (background.size >= jobsMax) return reply(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, []);
      const job = filterByPattern(listings, regex, reply);
      if (!runSlice(job).done) background.start(null, job);
    },
  );
}

function* filterByPattern(
  listings: readonly Listing[],
  regex: Regex,
  reply: (errorCode: number, listings: readonly Listing[]) => void,
): Job {
  const costOf = ({ transactionalId }: Listing): number =>
    transactionalId.length * regex.instructions;
  const costs = listings.map(costOf);
  if (
    costs.reduce((a, b) => a + b, 0) > matchStepsMax ||
    costs.some((cost) => cost > matchStepsPerIdMax)
  )
    return reply(ErrorCode.INVALID_REGULAR_EXPRESSION, []);
  const matches: Listing[] = [];
  for (const listing of listings) {
    if (regex.matches(listing.transactionalId)) matches.push(listing);
    yield costOf(listing);
  }
  reply(ErrorCode.NONE, matches);
}

export const listTransactions = defineHandler("ListTransactions", handle);
