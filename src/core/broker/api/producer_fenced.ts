// PRODUCER_FENCED (KIP-588) for clients that predate it.

import { ErrorCode } from "../../../base/error_code.ts";

/** Replaces PRODUCER_FENCED with INVALID_PRODUCER_EPOCH in API versions below `since`. */
export function downgradeFenced(code: number, version: number, since: number): number {
  return code === ErrorCode.PRODUCER_FENCED && version < since
    ? ErrorCode.INVALID_PRODUCER_EPOCH
    : code;
}
