// The state of the cluster at a glance.

import { useApi } from "../api/queries.ts";
import { hasStatus, type Output } from "../api/request.ts";
import { count, plural } from "../ui/format.ts";
import { Card, Empty, Loaded, Notice, Page, Stats } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Faults } from "./faults.tsx";
import { NodeTable } from "./nodes_page.tsx";
import { TrafficCharts } from "./traffic_charts.tsx";

function Health({ status, reasons }: Output<"GET /v1/cluster/health">) {
  const tone = status === "degraded" ? "warn" : "bad";
  return (
    <Notice tone={status === "healthy" ? "good" : tone} title={`The cluster is ${status}`}>
      {reasons.length === 0 && "Every partition has a leader, and all replicas are in sync."}
      <ul>
        {reasons.map(({ message, remedy }) => (
          <li>
            {message} <small>Next: {remedy}</small>
          </li>
        ))}
      </ul>
    </Notice>
  );
}

export function OverviewPage() {
  const cluster = useApi("GET /v1/cluster", {}, 5000).data;
  const health = useApi("GET /v1/cluster/health", {}, 1000);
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
            <Health {...data} />
            <Stats
              values={{
                "Nodes online": `${data.nodes.filter((node) => node.reachable).length} of ${data.nodes.length}`,
                Controller: data.controller === null ? "None" : `Node ${data.controller}`,
                Topics: count(cluster?.topics),
                Partitions: count(data.partitions.total),
                "Under-replicated": count(data.partitions.underReplicated),
                Unavailable: count(data.partitions.unavailable),
              }}
            />
            <TrafficCharts />
            <NodeTable />
          </>
        )}
      </Loaded>
    </Page>
  );
}
