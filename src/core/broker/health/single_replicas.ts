// Reports the topics that still have one replica in a cluster that could give them more (ADR 228).

import { none } from "../../../base/ids.ts";
import type { HealthReason } from "../../../contracts/operations/health.ts";
import { pluralWithExample } from "../../../text/plural.ts";
import {
  type ClusterImage,
  singleReplicaConfig,
  storageNodes,
  type Topic,
} from "../../metadata/metadata.ts";

/** `topics` are those for which `isAwaitingReplicas` holds. */
export function* singleReplicas(
  image: ClusterImage,
  topics: readonly Topic[],
): Iterable<HealthReason> {
  const [first] = topics;
  const factor = image.configs.brokerNumber("default.replication.factor");
  if (first === undefined || storageNodes(image.nodes()).length < factor) return;
  yield {
    code: "single-replica",
    severity: "degraded",
    node: none,
    message: `${pluralWithExample(topics.length, "topic", first.name)} ${topics.length === 1 ? "has" : "have"} one replica instead of the default of ${factor}, so one lost disk loses records`,
    remedy: `pyralog cluster config --set ${singleReplicaConfig}=replicate, or =keep to confirm the single replica`,
  };
}
