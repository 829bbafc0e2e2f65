// DescribeCopysets (1000), v0, a Pyralog extension: which nodes store which offset ranges. Any node
// responds from its own metadata, and a client that acts on a stale response is still served. A
// repeated topic is returned once.
//
// Errors per topic: UNKNOWN_TOPIC_OR_PARTITION.

import type {
  DescribeCopysetsRequest,
  DescribeCopysetsResponse,
} from "../../../../proto/kafka/1000_describe_copysets.ts";
import { type CopysetTable, samePlacement } from "../../../contracts/log/copyset.ts";
import type { EpochRange, PartitionEpochs } from "../../../contracts/log/epochs.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, offset, type Slot } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

type Topic = DescribeCopysetsResponse["topics"][number];
type Range = Topic["partitions"][number]["ranges"][number];
type NumberOf = (table: CopysetTable) => number;

function handle(
  broker: Broker,
  call: Call<DescribeCopysetsRequest, DescribeCopysetsResponse>,
): void {
  const { image } = broker;
  const numbers = new Map<CopysetTable, number>();
  const numberOf: NumberOf = (table) => {
    const known = numbers.get(table) ?? numbers.size;
    numbers.set(table, known);
    return known;
  };
  const topics: Topic[] = [];
  for (const name of new Set(call.request.topics)) {
    const denial = broker.access.check(call, "Topic", name);
    if (denial !== null) {
      topics.push({ name, errorCode: denial.code, partitions: [] });
      continue;
    }
    const topic = image.topicByName(name);
    const partitions: Topic["partitions"][number][] = [];
    for (const slot of topic?.slots ?? []) {
      const epochs = image.epochsOf(slot as Slot); // proof: a topic has slots of the image
      const ranges = rangesOf(epochs, numberOf);
      partitions.push({ leaderEpoch: epochs.current, ranges });
    }
    const errorCode = topic === undefined ? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION : ErrorCode.NONE;
    topics.push({ name, errorCode, partitions });
  }
  const tables = [...numbers.keys()].map(({ width, members }) => ({
    width,
    members: [...members] as NodeId[], // proof: tables name nodes
  }));
  broker.reply(call, { tables, topics });
}

function rangesOf(epochs: PartitionEpochs, numberOf: NumberOf): readonly Range[] {
  const ranges: Range[] = [];
  let last: EpochRange | undefined;
  for (const each of epochs.ranges) {
    // A recovering epoch has no start offset yet.
    if (each.start < 0) continue;
    if (last !== undefined && samePlacement(last.placement, each.placement)) continue;
    last = each;
    const { table, salt, shift } = each.placement;
    ranges.push({ startOffset: offset(each.start), table: numberOf(table), salt, shift });
  }
  return ranges;
}

export const describeCopysets = defineHandler<DescribeCopysetsRequest, DescribeCopysetsResponse>(
  "DescribeCopysets",
  handle,
);
