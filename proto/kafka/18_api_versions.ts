// ApiVersions (18): the APIs and versions that this broker supports. v3 flexible, client name,
// features; v5 expected cluster and node id (KIP-1242). The response header is always v0. An
// unsupported version gets a v0 response with UNSUPPORTED_VERSION and the supported ranges.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  int16,
  int32,
  int64,
  nodeId,
  string,
} from "../schema.ts";

export const ApiVersions = api("ApiVersions", {
  key: 18,
  versions: [0, 5],
  flexible: 3,
  request: {
    /** Letters, digits, "-" and "."; starts and ends with a letter or digit. */
    clientSoftwareName: string.since(3).ignorable(),
    clientSoftwareVersion: string.since(3).ignorable(),
    /** The expected cluster, or null for any. Set together with `nodeId` or not at all. */
    clusterId: string.since(5).nullable(5).ignorable(),
    /** The expected node, or -1 for any. */
    nodeId: nodeId.since(5).default(-1).ignorable(),
  },
  response: {
    /** NONE, UNSUPPORTED_VERSION, INVALID_REQUEST or REBOOTSTRAP_REQUIRED. */
    errorCode: int16,
    apiKeys: array({ apiKey: int16, minVersion: int16, maxVersion: int16 }),
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32.since(1).ignorable(),
    /**
     * Before v4, features with minimum version 0 are omitted, because old Java clients throw on
     * them.
     */
    supportedFeatures: array({ name: string, minVersion: int16, maxVersion: int16 })
      .since(3)
      .tag(0)
      .ignorable(),
    /** Increases whenever the finalized features change; -1 if unknown. */
    finalizedFeaturesEpoch: int64.since(3).default(-1).tag(1).ignorable(),
    /** Features that the whole cluster uses. */
    finalizedFeatures: array({ name: string, maxVersionLevel: int16, minVersionLevel: int16 })
      .since(3)
      .tag(2)
      .ignorable(),
    /** Always false: Pyralog does not use ZooKeeper. */
    zkMigrationReady: bool.since(3).tag(3).ignorable(),
  },
});
export type ApiVersionsRequest = RequestOf<typeof ApiVersions>;
export type ApiVersionsResponse = ResponseOf<typeof ApiVersions>;
