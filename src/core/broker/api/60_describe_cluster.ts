// DescribeCluster (60), v0-2: the brokers and their advertised addresses.
//
// Errors: MISMATCHED_ENDPOINT_TYPE (controllers were requested), UNSUPPORTED_ENDPOINT_TYPE.

import type {
  DescribeClusterRequest,
  DescribeClusterResponse,
} from "../../../../proto/kafka/60_describe_cluster.ts";
import { isOffline } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { addressOf, operationsNotRequested } from "./admin.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { formatAddress } from "../../../base/address.ts";

const EndpointType = { brokers: 1, controllers: 2 } as const;

function handle(broker: Broker, call: Call<DescribeClusterRequest, DescribeClusterResponse>): void {
  const { endpointType, includeClusterAuthorizedOperations, includeFencedBrokers } = call.request;
  if (endpointType !== EndpointType.brokers) return reject(broker, call, endpointType);
  const { image } = broker;
  const live = broker.availability.liveNodes();
  broker.reply(call, {
    throttleTimeMs: 0,
    errorCode: ErrorCode.NONE,
    errorMessage: null,
    endpointType,
    clusterId: image.clusterId,
    controllerId: broker.controller,
    brokers: (includeFencedBrokers ? [...image.nodes()] : live).flatMap((node) => {
      const address = addressOf(broker, call, node);
      return address === null
        ? []
        : {
            brokerId: node.node,
            ...address,
            isFenced: isOffline(node.state) || !live.includes(node),
          };
    }),
    clusterAuthorizedOperations: includeClusterAuthorizedOperations
      ? broker.access.authorizedOperations(call, "Cluster")
      : operationsNotRequested,
    httpUrl: call.request.includeHttpUrl ? httpUrlOf(broker, call) : "",
  });
}

function httpUrlOf({ http }: Broker, call: Call): string {
  if (http === null) return "";
  return `${http.scheme}://${formatAddress({ host: http.host ?? call.host, port: http.port })}`;
}

function reject(
  broker: Broker,
  call: Call<DescribeClusterRequest, DescribeClusterResponse>,
  endpointType: number,
): void {
  const isMismatched = endpointType === EndpointType.controllers;
  broker.reply(call, {
    throttleTimeMs: 0,
    errorCode: isMismatched
      ? ErrorCode.MISMATCHED_ENDPOINT_TYPE
      : ErrorCode.UNSUPPORTED_ENDPOINT_TYPE,
    errorMessage: isMismatched
      ? "this is a broker endpoint, not a controller endpoint"
      : `unknown endpoint type ${endpointType}`,
    endpointType: EndpointType.brokers,
    clusterId: "",
    controllerId: none,
    brokers: [],
    clusterAuthorizedOperations: operationsNotRequested,
    httpUrl: "",
  });
}

export const describeCluster = defineHandler("DescribeCluster", handle);
