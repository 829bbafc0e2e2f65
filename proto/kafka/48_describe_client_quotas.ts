// DescribeClientQuotas (48): lists client quotas (KIP-546). Flexible from v1.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  float64,
  int8,
  int16,
  int32,
  string,
} from "../schema.ts";

/** The types are user, client-id and ip. A null name is the default of its type. */
export const entity = array({ entityType: string, entityName: string.nullable() });

export const DescribeClientQuotas = api("DescribeClientQuotas", {
  key: 48,
  versions: [0, 1],
  flexible: 1,
  request: {
    components: array({
      entityType: string,
      /** 0 = the name in `match`, 1 = the default, 2 = any. */
      matchType: int8,
      match: string.nullable(),
    }),
    /** Excludes entities that also have other types. */
    strict: bool,
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    errorCode: int16,
    errorMessage: string.nullable(),
    entries: array({ entity, values: array({ key: string, value: float64 }) }).nullable(),
  },
});
export type DescribeClientQuotasRequest = RequestOf<typeof DescribeClientQuotas>;
export type DescribeClientQuotasResponse = ResponseOf<typeof DescribeClientQuotas>;
