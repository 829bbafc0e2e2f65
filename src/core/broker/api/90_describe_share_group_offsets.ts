// DescribeShareGroupOffsets (90), v0-1: the start offsets of share groups, and in v1 their lag. A
// partition that the group has not used has -1 for both, as does an unknown group, topic or partition. A
// repeated group is returned once.
//
// Errors per group: coordinator errors. Per partition: TOPIC_AUTHORIZATION_FAILED.

import type {
  DescribeShareGroupOffsetsRequest as Request,
  DescribeShareGroupOffsetsResponse as Response,
} from "../../../../proto/kafka/90_describe_share_group_offsets.ts";
import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { noTopicId } from "../../../base/ids.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { countdown } from "../../coordinator/groups.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { describeProgress, type PartitionProgress } from "../../queue/queue.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

type Group = Response["groups"][number];

/** The job costs of a survey, which continues on other nodes and outside the request's time slice. */
const surveyCost = { group: 1000, partition: 100 } as const;

function handle(broker: Broker, call: Call<Request, Response>): void {
  const requested = [
    ...new Map(call.request.groups.map(({ groupId, topics }) => [groupId, topics])),
  ];
  const groups = new Array<Group>(requested.length);
  const finishOne = countdown(groups.length, () =>
    broker.reply(call, { throttleTimeMs: 0, groups }),
  );
  let startedCount = 0;
  /** Starts the next group. Returns the number of its partitions. */
  const startNext = (): number => {
    const at = startedCount++;
    const [groupId, wanted] = elementAt(requested, at);
    const finish = (code: number, progress: readonly PartitionProgress[] | null): void => {
      const topics = code === ErrorCode.NONE ? topicsOf(broker, call, wanted, progress ?? []) : [];
      groups[at] = { groupId, topics, ...groupErrorOf(groupId, code) };
      finishOne();
    };
    const code = broker.access.check(call, "Group", groupId)?.code ?? checkGroupId(groupId);
    if (code === ErrorCode.NONE) return describeProgress(broker, call, groupId, finish);
    finish(code, null);
    return 0;
  };
  if (requested.length === 1) return void startNext();
  function* startAll() {
    while (startedCount < requested.length)
      yield surveyCost.group + surveyCost.partition * startNext();
  }
  broker.work.runJob(ownerOf(call), call.connection, startAll());
}

function topicsOf(
  { access, image }: Broker,
  call: Call,
  wanted: Request["groups"][number]["topics"],
  progress: readonly PartitionProgress[],
): Group["topics"] {
  const byTopic = Map.groupBy(progress, ({ topic }) => topic);
  const topics =
    wanted ??
    [...byTopic]
      .filter(([name]) => access.isVisible(call, "Topic", name))
      .map(([topicName, all]) => ({
        topicName,
        partitions: all.map(({ partition }) => partition),
      }));
  const indexed = new Map(
    Array.from(byTopic, ([name, all]) => [
      name,
      new Map(all.map((each) => [each.partition, each])),
    ]),
  );
  return topics.map(({ topicName, partitions }) => {
    const denial = access.check(call, "Topic", topicName);
    const byPartition = denial === null ? indexed.get(topicName) : undefined;
    return {
      topicName,
      topicId: (denial === null ? image.topicByName(topicName)?.id : undefined) ?? noTopicId,
      partitions: partitions.map((partitionIndex) => {
        const found = byPartition?.get(partitionIndex);
        return {
          partitionIndex,
          startOffset: found?.startOffset ?? -1,
          leaderEpoch: found?.leaderEpoch ?? 0,
          lag: found?.lag ?? -1,
          errorCode: denial?.code ?? ErrorCode.NONE,
          errorMessage: denial?.message ?? null,
        };
      }),
    };
  });
}

export const describeShareGroupOffsets = defineHandler<Request, Response>(
  "DescribeShareGroupOffsets",
  handle,
);
