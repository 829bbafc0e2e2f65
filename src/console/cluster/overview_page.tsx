// The state of the cluster at a glance.

import { useApi, useTopics } from "../api/queries.ts";
import { hasStatus } from "../api/request.ts";
import { AttentionCard } from "../queues/attention_card.tsx";
import { count, plural, sum, unknown } from "../ui/format.ts";
import { Card, Empty, Loaded, Page, Stats } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Faults } from "./faults.tsx";
import { type Health, HealthReport, useHealth } from "./health.tsx";
import { NodeTable } from "./nodes_page.tsx";
import { TrafficCharts } from "./traffic_charts.tsx";

function Summary({ nodes, controller, partitions }: Health) {
  const topics = useTopics().data;
  /** Counts like the topic list, which hides internal topics by default. */
  const counted = (sizeOf: (topic: { partitions: number }) => number) => {
    if (topics === undefined) return unknown;
    const internal = sum(topics, (topic) => (topic.internal ? sizeOf(topic) : 0));
    return (
      <>
        <a href={href("topics")}>{count(sum(topics, sizeOf) - internal)}</a>{" "}
        {internal > 0 && <small>+ {count(internal)} internal</small>}
      </>
    );
  };
  const affected = (value: number, tone: string) =>
    value === 0 ? (
      "0"
    ) : (
      <a class={`toned ${tone}`} href={`${href("topics")}?internal=true&sort.topics=-status`}>
        {count(value)}
      </a>
    );
  const onlineCount = nodes.filter((node) => node.reachable).length;
  return (
    <Stats
      values={{
        "Nodes online": (
          <a class={onlineCount < nodes.length ? "toned bad" : ""} href={href("nodes")}>
            {onlineCount} of {nodes.length}
          </a>
        ),
        Controller:
          controller === null ? <span class="toned bad">None</span> : `Node ${controller}`,
        Topics: counted(() => 1),
        Partitions: counted((topic) => topic.partitions),
        "Under-replicated": affected(partitions.underReplicated, "warn"),
        Unavailable: affected(partitions.unavailable, "bad"),
      }}
    />
  );
}

export function OverviewPage() {
  const cluster = useApi("GET /v1/cluster", {}, 5000).data;
  const health = useHealth(1000);
  if (hasStatus(health.error, 403)) {
    return (
      <Page title="Overview">
        <Card>
          <Empty title="Cluster status is restricted">
            It needs the Describe permission on the cluster. You can still open{" "}
            <a href={href("topics")}>your topics</a>.
          </Empty>
        </Card>
      </Page>
    );
  }
  return (
    <Page
      title="Overview"
      note={
        cluster &&
        `Pyralog ${cluster.version} · ${plural(cluster.nodes, "node")} · cluster ${cluster.clusterId}`
      }
    >
      <Faults />
      <Loaded query={health}>
        {(data) => (
          <>
            {health.error === null && <HealthReport {...data} />}
            <Summary {...data} />
            <AttentionCard />
            <TrafficCharts />
            <NodeTable />
          </>
        )}
      </Loaded>
    </Page>
  );
}
