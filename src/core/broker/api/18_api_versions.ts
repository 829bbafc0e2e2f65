// ApiVersions (18), v0-5: the supported version range of every API. An unknown request version gets
// a v0 response with UNSUPPORTED_VERSION and the range of ApiVersions itself.
//
// Other errors: INVALID_REQUEST (invalid client software name or version, or only one of cluster id
// and node id), REBOOTSTRAP_REQUIRED (the client expected another cluster or node, KIP-1242).

import type {
  ApiVersionsRequest,
  ApiVersionsResponse,
} from "../../../../proto/kafka/18_api_versions.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { featureName } from "../../../contracts/operations/features.ts";
import { featureLevelMax } from "../../metadata/metadata.ts";
import { type Broker, defineHandler } from "../broker.ts";

/** Valid client software names and versions (KIP-511). */
const softwareName = /^[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?$/;
const latestVersion = 5;
/** Older Java clients throw on a feature whose minimum version is 0 (KAFKA-17011). */
const featureLevelZeroSince = 4;

/** Clients choose protocols by these levels (KIP-584). They cannot be changed. */
export const fixedFeatures = [
  { name: "group.version", level: 1 },
  { name: "share.version", level: 2 },
  { name: "transaction.version", level: 2 },
];

function handle(broker: Broker, call: Call<ApiVersionsRequest, ApiVersionsResponse>): void {
  const { ranges } = broker;
  if (call.version > latestVersion) {
    return broker.reply(
      call,
      response(
        ErrorCode.UNSUPPORTED_VERSION,
        ranges.filter((range) => range.apiKey === 18),
      ),
    );
  }
  const code = validate(broker, call);
  if (code !== ErrorCode.NONE) return broker.reply(call, response(code, ranges));
  const supported = call.version >= featureLevelZeroSince ? fixedFeatures : [];
  const features = [...fixedFeatures, { name: featureName, level: broker.image.featureLevel }];
  broker.reply(call, {
    ...response(code, ranges),
    supportedFeatures: [
      ...supported.map(({ name, level }) => ({
        name,
        minVersion: 0,
        maxVersion: level,
      })),
      { name: featureName, minVersion: 1, maxVersion: featureLevelMax },
    ],
    finalizedFeaturesEpoch: Math.max(0, broker.image.index),
    finalizedFeatures: features.map(({ name, level }) => ({
      name,
      minVersionLevel: level,
      maxVersionLevel: level,
    })),
  });
}

function validate(broker: Broker, call: Call<ApiVersionsRequest, ApiVersionsResponse>): number {
  const { request, version } = call;
  if (version >= 3 && !softwareName.test(request.clientSoftwareName))
    return ErrorCode.INVALID_REQUEST;
  if (version >= 3 && !softwareName.test(request.clientSoftwareVersion))
    return ErrorCode.INVALID_REQUEST;
  if (version < 5) return ErrorCode.NONE;
  if ((request.clusterId === null) !== (request.nodeId === none)) return ErrorCode.INVALID_REQUEST;
  if (request.clusterId === null) return ErrorCode.NONE;
  const isThisNode =
    request.clusterId === broker.image.clusterId && request.nodeId === broker.settings.nodeId;
  return isThisNode ? ErrorCode.NONE : ErrorCode.REBOOTSTRAP_REQUIRED;
}

function response(errorCode: number, apiKeys: ApiVersionsResponse["apiKeys"]): ApiVersionsResponse {
  return {
    errorCode,
    apiKeys,
    throttleTimeMs: 0,
    supportedFeatures: [],
    finalizedFeaturesEpoch: -1,
    finalizedFeatures: [],
    zkMigrationReady: false,
  };
}

export const apiVersions = defineHandler<ApiVersionsRequest, ApiVersionsResponse>(
  "ApiVersions",
  handle,
);
