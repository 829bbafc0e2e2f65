// The optional figures of the topic and group listings, which take requests to every node (ADR 162).

import { Type } from "@sinclair/typebox";
import type { GroupSummary } from "../../../admin/admin.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { collectLagTotals } from "../../gateway/groups/lag_totals.ts";
import type { Session } from "../../gateway/session.ts";
import { collectTopicStats } from "../../gateway/topic_stats.ts";
import { model, nodeSchema, nullable } from "../schemas.ts";

const integer = (description: string) => Type.Integer({ description });

export const topicRates = {
  recordsPerSecond: Type.Number({ description: "Produced records, averaged over 5 s." }),
  bytesInPerSecond: Type.Number({ description: "Produced bytes." }),
  bytesOutPerSecond: Type.Number({ description: "Bytes that consumers fetched." }),
};

export const topicStatsQuery = {
  stats: Type.Optional(
    Type.Boolean({ description: "Include each topic's state, size and traffic." }),
  ),
  node: Type.Optional({
    ...nodeSchema,
    description: "With stats=true, count only this node's replicas, records, bytes and traffic.",
  }),
};

export const topicStats = Type.Optional(
  model(
    "TopicStats",
    {
      unavailablePartitions: integer("Partitions whose reads or writes fail."),
      rejectsWrites: Type.Boolean({
        description:
          "Whether min.insync.replicas exceeds the replication factor, so that writes with acks=all fail.",
      }),
      underReplicatedPartitions: integer("Partitions with a replica that is not in sync."),
      leaders: integer("Partitions that have a leader."),
      replicas: integer("Replicas of all partitions."),
      outOfSyncReplicas: integer("Those of `replicas` that are not in sync."),
      records: integer(
        "Retained offsets. They include transaction markers, and records that compaction has removed.",
      ),
      waiting: nullable(
        Type.Integer(),
        "The delayed records and schedules, which `records` leaves out. null if their leader has not responded.",
      ),
      localBytes: integer("The size of all replicas."),
      remoteBytes: integer("The size in the bucket."),
      ...topicRates,
      uncountedPartitions: integer(
        "Partitions that `records` and `remoteBytes` leave out, because no leader has responded.",
      ),
      missingNodes: Type.Array(nodeSchema, {
        description: "Nodes whose share of `localBytes` and of the rates is missing.",
      }),
    },
    { description: "Only with stats=true." },
  ),
);

/** Returns a function that gives the `stats` field of a topic's item, if the query requests it. */
export async function topicStatsOf(
  session: Session,
  topics: readonly Topic[],
  query: { readonly stats?: boolean; readonly node?: number },
) {
  const all = query.stats === true ? await collectTopicStats(session, topics, query.node) : null;
  return ({ name }: Topic) => {
    const stats = all?.get(name);
    return stats === undefined ? {} : { stats };
  };
}

export const groupLagQuery = {
  lag: Type.Optional(Type.Boolean({ description: "Include each group's topics and total lag." })),
};

export const groupLagTotal = Type.Optional(
  model(
    "GroupLagTotal",
    {
      topics: Type.Array(Type.String(), { description: "The topics with committed offsets." }),
      records: integer("The total lag of the committed offsets."),
      uncountedPartitions: integer(
        "Partitions that `records` leaves out, because no leader has responded, or because they have records but no committed offset.",
      ),
      unavailablePartitions: integer("The group's partitions whose reads or writes fail."),
    },
    { description: "Only with lag=true, and only if the group's coordinator has responded." },
  ),
);

export async function withLagTotals(session: Session, groups: readonly GroupSummary[]) {
  const totals = await collectLagTotals(session, groups);
  return groups.map((each) => {
    const lag = totals.get(each.group);
    return lag === undefined ? each : { ...each, lag };
  });
}
