// DescribeHealth (1002), v0, a Pyralog extension. Only a node itself knows the state of its disk and
// its repairs, so a client sends the request to every node.

import type {
  DescribeHealthRequest,
  DescribeHealthResponse,
} from "../../../../proto/kafka/1002_describe_health.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { nodeId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import {
  metadataWeightMaxOf,
  metadataWeightsOf,
  totalMetadataWeightOf,
} from "../../metadata/metadata.ts";
import { type Broker, defineHandler } from "../broker.ts";

const holdersMax = 5;

type HealthCall = Call<DescribeHealthRequest, DescribeHealthResponse>;

function handle(broker: Broker, call: HealthCall): void {
  const scope = call.request.includeCluster ? "cluster" : "local";
  broker.shares.standstills.refresh(() =>
    broker.clusterHealth.refresh(scope, () => respond(broker, call, scope)),
  );
}

function respond(broker: Broker, call: HealthCall, scope: "cluster" | "local"): void {
  const { health, clusterHealth, partitions, peerProbes, settings } = broker;
  broker.reply(call, {
    errorCode: ErrorCode.NONE,
    nodeId: settings.nodeId,
    reasons: [...health.reasons()],
    diskTotalBytes: partitions.disk.totalBytes,
    diskFreeBytes: partitions.disk.freeBytes,
    ...health.repairProgress(),
    cluster: call.request.includeCluster ? clusterHealth.describe() : null,
    openPorts: settings.openPorts ?? "",
    oversizedBatches: health.oversizedBatches(),
    links: health.links.map((link) => ({
      ...link,
      isUnreachable: !peerProbes.isReachable(nodeId(link.peer)),
    })),
    problems: clusterHealth.problems(scope),
    pools: [
      ...Object.entries(broker.budgets).map(([name, budget]) => ({
        name,
        capacity: budget.capacity,
        used: Math.ceil(budget.used),
        evictions: "evictions" in budget ? budget.evictions : 0,
        holders: budget
          .holders()
          .slice(0, holdersMax)
          .map(({ owner, held }) => ({ owner, held: Math.ceil(held) })),
      })),
      describeMetadata(broker),
    ],
  });
}

/** The metadata does not record who created it, so its holders are its kinds. */
function describeMetadata({ image, settings }: Broker): DescribeHealthResponse["pools"][number] {
  return {
    name: "metadata",
    capacity: Math.min(Math.floor(metadataWeightMaxOf(settings)), Number.MAX_SAFE_INTEGER),
    used: totalMetadataWeightOf(image),
    evictions: 0,
    holders: Object.entries(metadataWeightsOf(image))
      .flatMap(([owner, held]) => (held > 0 ? { owner, held } : []))
      .sort((a, b) => b.held - a.held)
      .slice(0, holdersMax),
  };
}

export const describeHealth = defineHandler("DescribeHealth", handle);
