// DescribeTraffic (1010), v0, a Pyralog extension: this node's traffic counters. A client sends the
// request to every node, and computes rates from two responses.

import type {
  DescribeTrafficRequest,
  DescribeTrafficResponse,
} from "../../../../proto/kafka/1010_describe_traffic.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<DescribeTrafficRequest, DescribeTrafficResponse>): void {
  const { count, buckets } = broker.effects.produceLatency();
  const { includeHistory, copyAfterMs } = call.request;
  const { traffic } = broker.effects.recentActivity();
  const samples = includeHistory ? traffic.samples() : [];
  broker.reply(call, {
    errorCode: ErrorCode.NONE,
    ...broker.topicCounts.total,
    produceCount: count,
    produceLatency: buckets,
    history: samples.flatMap(({ node, ...sample }) =>
      node === broker.settings.nodeId ? sample : [],
    ),
    peerHistory: samples.filter(({ node }) => node !== broker.settings.nodeId),
    copies: copyAfterMs < 0 ? [] : traffic.copiesAfter(copyAfterMs),
  });
}

export const describeTraffic = defineHandler("DescribeTraffic", handle);
