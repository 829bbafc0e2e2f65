// UpdateFeatures (57), v0-2: raises the cluster's feature level. Kafka's own features are fixed, and
// no feature can be downgraded.
//
// Errors: INVALID_UPDATE_VERSION, REQUEST_TIMED_OUT.

import type {
  UpdateFeaturesRequest,
  UpdateFeaturesResponse,
} from "../../../../proto/kafka/57_update_features.ts";
import { ErrorCode, truncateMessage } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { featureName } from "../../../contracts/operations/features.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { fixedFeatures } from "./18_api_versions.ts";

function handle(broker: Broker, call: Call<UpdateFeaturesRequest, UpdateFeaturesResponse>): void {
  const { featureUpdates, validateOnly } = call.request;
  const reply = (errorCode: number, message: string | null): void => {
    const applied = errorCode === ErrorCode.NONE ? featureUpdates : [];
    const results = applied.map(({ feature }) => ({ feature, errorCode, errorMessage: null }));
    broker.reply(call, {
      throttleTimeMs: 0,
      errorCode,
      errorMessage: truncateMessage(message),
      results,
    });
  };
  let level: number | null = null;
  for (const { feature, maxVersionLevel } of featureUpdates) {
    if (feature === featureName) level = maxVersionLevel;
    else if (maxVersionLevel !== (fixedFeatures.find(({ name }) => name === feature)?.level ?? 0))
      return reply(
        ErrorCode.INVALID_UPDATE_VERSION,
        `only ${featureName} can be changed, not ${feature}`,
      );
  }
  if (level === null) return reply(ErrorCode.NONE, null);
  broker.clientProposals.propose(
    call,
    { kind: "update-features", level, validateOnly },
    ({ result }) => reply(result.code, result.message),
  );
}

export const updateFeatures = defineHandler("UpdateFeatures", handle);
