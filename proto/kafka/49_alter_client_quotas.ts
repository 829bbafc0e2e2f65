// AlterClientQuotas (49): sets and removes client quotas (KIP-546). Flexible from v1.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  float64,
  int16,
  int32,
  string,
} from "../schema.ts";
import { entity } from "./48_describe_client_quotas.ts";

/** `value` is ignored if `remove` is set. */
export const quotaChanges = array({
  entity,
  ops: array({ key: string, value: float64, remove: bool }),
});

export const AlterClientQuotas = api("AlterClientQuotas", {
  key: 49,
  versions: [0, 1],
  flexible: 1,
  request: { entries: quotaChanges, validateOnly: bool },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    entries: array({ errorCode: int16, errorMessage: string.nullable(), entity }),
  },
});
export type AlterClientQuotasRequest = RequestOf<typeof AlterClientQuotas>;
export type AlterClientQuotasResponse = ResponseOf<typeof AlterClientQuotas>;
