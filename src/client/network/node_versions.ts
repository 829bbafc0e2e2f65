// What a node supports, according to its ApiVersions response or to an assumption before that (ADR 366).

import type { ApiVersionsResponse } from "../../../proto/kafka/18_api_versions.ts";
import { featureName } from "../../contracts/operations/features.ts";
import { apis } from "../../wire/apis.ts";

export interface NodeVersions {
  /** By API key. */
  readonly ranges: ReadonlyMap<number, readonly [min: number, max: number]>;
  /** The highest feature level of a Pyralog node, or 0 for any other broker. */
  readonly level: number;
  /** The cluster has finalized `level`, so each of its nodes supports at least these versions. */
  readonly isCommon: boolean;
}

export const noVersions: NodeVersions = { ranges: new Map(), level: 0, isCommon: false };

/** The lookups that a client sends before its first node has responded. Apache Kafka has these versions since 3.1. */
export const lookupVersions: NodeVersions = {
  ...noVersions,
  ranges: new Map([
    [apis.Metadata.key, [12, 12]],
    [apis.FindCoordinator.key, [4, 4]],
    [apis.InitProducerId.key, [4, 4]],
  ]),
};

export function versionsOf(response: ApiVersionsResponse): NodeVersions {
  const supported = response.supportedFeatures.find(({ name }) => name === featureName);
  const finalized = response.finalizedFeatures.find(({ name }) => name === featureName);
  const level = supported?.maxVersion ?? 0;
  return {
    ranges: new Map(
      response.apiKeys.map(({ apiKey, minVersion, maxVersion }) => [
        apiKey,
        [minVersion, maxVersion],
      ]),
    ),
    level,
    isCommon: finalized?.maxVersionLevel === level,
  };
}

/** Whether a node with `actual` versions accepts the requests that `assumed` ones lead to. */
export function canServe(actual: NodeVersions, assumed: NodeVersions): boolean {
  return assumed.ranges.entries().every(([key, [, version]]) => {
    const range = actual.ranges.get(key);
    return range !== undefined && range[0] <= version && version <= range[1];
  });
}
