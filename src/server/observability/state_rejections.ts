// Reports the owners whose new state was rejected, because most of their clients get only a retriable
// error code.

import type { Budgets } from "../../limits/memory_plan.ts";

/** Samples of `pyralog_rejections_total`. They start at 0, so that an alert sees the first rejection. */
export function stateRejectionCounts({ state }: Budgets): [reason: string, count: number][] {
  return [["state memory exhausted", state.rejections]];
}

/**
 * Returns a function that gives the fields of a log line if state was rejected since its last call.
 * `owner` is that of the last rejection.
 */
export function followStateRejections({ state }: Budgets) {
  let reported = 0;
  return () => {
    const { rejections, lastRejected: owner } = state;
    const count = rejections - reported;
    reported = rejections;
    const reason = `no memory is left for the producers, groups, transactional IDs or schemas of ${owner}; delete unused ones, or raise server.memory_limit`;
    return count === 0 ? [] : [{ count, owner, reason }];
  };
}
