// A request that waits for another request must not hold the memory that the other one needs (ADR 78):
//
// 1. A JoinGroup request waits for the other members, and keeps its reservation.
// 2. Producers of the same user fill the pool, and their next requests wait for that reservation.
// 3. The JoinGroup request of the last member waits after theirs, until the member is expelled.

import type { Call } from "./node_contract.ts";
import { retryIntervalMs } from "../../limits/limits.ts";

/**
 * For a JoinGroup or SyncGroup request that waits for other members. Its group has what it needs in
 * the `state` pool, so the request keeps only the IDs for its response.
 */
export function parkGroupRequest(call: Call<{ groupId: string; memberId: string }>): void {
  const { groupId, memberId } = call.request;
  Object.assign(call, { request: { groupId, memberId } });
  call.reservation?.release();
}

/** Returns the deadline of a long poll that starts to wait. It is soon if too many are parked. */
export function parkLongPoll(call: Call, deadline: number, now: number): number {
  return call.reservation?.park() === false ? Math.min(deadline, now + retryIntervalMs) : deadline;
}
