// Reports the owners that have used their share of a pool of state. The share is less than what health
// reports as full, and most of these clients get only a retriable error code.

import type { Budgets } from "../../contracts/host/memory_plan.ts";

const remedies = {
  producers:
    "reuse its producers, lower producer.id.expiration.ms, or raise server.producer_state_size or server.memory_limit",
  groups: "delete its unused groups, or raise server.memory_limit",
  transactions:
    'reuse its transactional IDs, check "pyralog txn list" for open transactions, lower transactional.id.expiration.ms, or raise server.memory_limit',
  schemas: "delete its unused versions permanently, or raise server.memory_limit",
} as const;

const pools = ["producers", "groups", "transactions", "schemas"] as const;

/** Samples of `pyralog_rejections_total`. They start at 0, so that an alert sees the first rejection. */
export function stateRejectionCounts(budgets: Budgets): [reason: string, count: number][] {
  return pools.map((pool) => [`${pool} memory exhausted`, budgets[pool].rejections]);
}

/**
 * Returns a function that gives the fields of a log line for each pool that has rejected something since
 * its last call. `owner` is that of the last rejection.
 */
export function followStateRejections(budgets: Budgets) {
  const reported = { producers: 0, groups: 0, transactions: 0, schemas: 0 };
  return () =>
    pools.flatMap((pool) => {
      const { rejections, lastRejected: owner } = budgets[pool];
      const count = rejections - reported[pool];
      reported[pool] = rejections;
      if (count === 0) return [];
      const reason = `${owner} has used its share of the ${pool} pool; ${remedies[pool]}`;
      return [{ count, owner, pool, reason }];
    });
}
