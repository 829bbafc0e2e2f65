// UpdateFeatures (57): changes finalized feature levels (KIP-584). Flexible from v0.
// v1 adds the upgrade type and dry runs (KIP-778). v2 drops the results per feature (KIP-1022).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int8,
  int16,
  int32,
  string,
} from "../schema.ts";

export const UpdateFeatures = api("UpdateFeatures", {
  key: 57,
  versions: [0, 2],
  flexible: 0,
  request: {
    timeoutMs: int32.default(60_000),
    featureUpdates: array({
      feature: string,
      /** The new level. 0 disables the feature. */
      maxVersionLevel: int16,
      allowDowngrade: bool.until(0),
      /** 1 = upgrade, 2 = safe downgrade, 3 = unsafe downgrade. */
      upgradeType: int8.since(1).default(1),
    }),
    validateOnly: bool.since(1),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /** If any update is invalid, none is applied. */
    errorCode: int16,
    errorMessage: string.nullable(),
    results: array({ feature: string, errorCode: int16, errorMessage: string.nullable() })
      .until(1)
      .ignorable(),
  },
});
export type UpdateFeaturesRequest = RequestOf<typeof UpdateFeatures>;
export type UpdateFeaturesResponse = ResponseOf<typeof UpdateFeatures>;
