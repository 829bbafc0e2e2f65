// The state, size and traffic of topics. A figure that lacks a node's share is marked as a minimum.

import { nodeList } from "../../text/plural.ts";
import { type Query, useList, useTopics } from "../api/queries.ts";
import type { ItemOf } from "../api/request.ts";
import type { Column } from "../ui/columns.tsx";
import { byteRate, bytes, count, largeCount, plural, rate, sum, unknown } from "../ui/format.ts";
import { Badge, Figure } from "../ui/layout.tsx";

export type Topic = ItemOf<"GET /v1/topics">;
type Stats = NonNullable<Topic["stats"]>;

/** All topics. Their names come first, because the figures can wait for a node that hangs. */
export function useTopicStats(node?: number): Query<Topic[]> {
  const names = useTopics();
  // The nodes visit every partition, so a large cluster refreshes less often.
  const intervalMs = sum(names.data ?? [], ({ partitions }) => 10 + 2 * partitions);
  const query = { internal: true, stats: true, ...(node !== undefined && { node }) };
  const { data, error } = useList("GET /v1/topics", { query }, Math.max(3000, intervalMs));
  return { data: data ?? names.data, error: error ?? names.error };
}

function uncounted({ uncountedPartitions }: Stats): string | null {
  if (uncountedPartitions === 0) return null;
  return `no leader has responded for ${plural(uncountedPartitions, "partition")}`;
}

function unmeasured({ missingNodes }: Stats): string | null {
  return missingNodes.length === 0 ? null : `${nodeList(missingNodes)} did not respond`;
}

/** A dead node serves no traffic, so a rate is complete once its partitions have new leaders. */
const figures = {
  records: [largeCount, uncounted],
  recordsPerSecond: [rate, uncounted],
  bytesInPerSecond: [byteRate, uncounted],
  bytesOutPerSecond: [byteRate, uncounted],
  localBytes: [bytes, unmeasured],
  remoteBytes: [bytes, uncounted],
} as const;

export function TopicFigure({ topic, name }: { topic: Topic; name: keyof typeof figures }) {
  const { stats } = topic;
  if (stats === undefined) return <>{unknown}</>;
  const [format, lackOf] = figures[name];
  return <Figure value={stats[name]} format={format} lack={lackOf(stats)} />;
}

export function figureColumn(
  title: string,
  name: keyof typeof figures,
  width = 116,
): Column<Topic> {
  return {
    title,
    width,
    kind: "number",
    sortBy: ({ stats }) => stats?.[name],
    cell: (topic) => <TopicFigure topic={topic} name={name} />,
  };
}

export function TopicStatus({ topic: { stats, partitions } }: { readonly topic: Topic }) {
  if (stats === undefined) return <>{unknown}</>;
  const { unavailablePartitions: unavailable, underReplicatedPartitions: underReplicated } = stats;
  const all = plural(partitions, "partition");
  if (unavailable > 0)
    return (
      <Badge tone="bad" title={`${count(unavailable)} of ${all} unavailable`}>
        {unavailable < partitions
          ? `Unavailable · ${count(unavailable)} of ${count(partitions)}`
          : "Unavailable"}
      </Badge>
    );
  if (stats.rejectsWrites)
    return (
      <Badge tone="bad" title="min.insync.replicas exceeds the replication factor">
        Rejects writes
      </Badge>
    );
  if (underReplicated > 0)
    return (
      <Badge tone="warn" title={`${count(underReplicated)} of ${all} under-replicated`}>
        Under-replicated
      </Badge>
    );
  return <Badge tone="good">Healthy</Badge>;
}

export const statusColumn: Column<Topic> = {
  title: "Status",
  width: 176,
  narrowWidth: 136,
  isLargestFirst: true,
  // One unavailable partition outweighs any number of under-replicated ones.
  sortBy: ({ stats }) =>
    stats &&
    2 ** 24 * (stats.unavailablePartitions + Number(stats.rejectsWrites)) +
      stats.underReplicatedPartitions,
  cell: (topic) => <TopicStatus topic={topic} />,
};

/** Explains the marks, if any of the topics has one. */
export function IncompleteNote({ topics }: { readonly topics: readonly Topic[] }) {
  const nodes = [...new Set(topics.flatMap(({ stats }) => stats?.missingNodes ?? []))];
  const partitionCount = sum(topics, ({ stats }) => stats?.uncountedPartitions ?? 0);
  const causes = [
    ...(nodes.length > 0 ? [`the replicas on ${nodeList(nodes)}`] : []),
    ...(partitionCount > 0
      ? [`${plural(partitionCount, "partition")} for which no leader responds`]
      : []),
  ];
  if (causes.length === 0) return null;
  return (
    <p class="footnote">
      Figures with <b>≥</b> or <b>?</b> are incomplete. They leave out {causes.join(", and ")}.
    </p>
  );
}
