// Drops the contents of a request whose call outlives its charge.

import type { Call } from "../../contracts/host/node_contract.ts";

/**
 * Replaces the request of a call that may wait for minutes. After a disconnect nothing is charged for
 * it, so it must not keep the client's bytes alive. Only quotas need the client ID.
 */
export function releaseRequest<Q>(call: Call<Q, unknown>, kept: Partial<Q>): void {
  const clientId = (call.clientId?.length ?? 0) > keptClientIdCharsMax ? null : call.clientId;
  Object.assign(call, { request: kept, clientId });
}

const keptClientIdCharsMax = 255;
