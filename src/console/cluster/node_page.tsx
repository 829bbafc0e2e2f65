// One node: what it is doing, and its broker configs.

import { useMemo } from "preact/hooks";
import {
  formatLinkRate,
  formatRetransmitted,
  formatRoundTrip,
  linkStateOf,
} from "../../text/link_summary.ts";
import { useApi, useList } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { ConfigTable, type Scope } from "../topics/config_tab.tsx";
import { figureColumn, type Topic, useTopicStats } from "../topics/stats.tsx";
import type { Column } from "../ui/columns.tsx";
import { bytes, count, sum, unknown } from "../ui/format.ts";
import { Badge, Card, Empty, Loaded, Meter, Page, State, Stats, Tabs } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { Reasons, useHealth } from "./health.tsx";
import { BlockedDrains, Drain, type Node, type NodeHealth, stateOf } from "./nodes_page.tsx";
import { TrafficCharts } from "./traffic_charts.tsx";

/** The pools that divide the memory limit. Health also reports limits that count other things. */
const poolContents = new Map([
  ["requests", "Requests, until their response"],
  ["responses", "What clients have not read yet"],
  ["state", "Producers, groups, transactions and schemas"],
  ["replication", "Messages between nodes"],
  ["background", "Compaction, uploads and searches"],
  ["connections", "Client sockets and streams"],
  ["metadata", "Topics, partitions and ACLs"],
]);

function ConfigurationTab({ node, health }: { node: number; health: NodeHealth }) {
  if (health?.reachable !== false) return <Configs node={node} />;
  return (
    <Card>
      <Empty title={`Node ${node} is offline`}>
        Only the node itself can report its configs. To change a config for all nodes, open{" "}
        <a href={href("nodes")}>another node</a>.
      </Empty>
    </Card>
  );
}

function Configs({ node }: { readonly node: number }) {
  const params = { node };
  const allNodes: Scope = {
    source: "cluster",
    label: "All nodes",
    alter: (body, query) => request("PATCH /v1/cluster/config", { body, query }),
  };
  const thisNode: Scope = {
    source: "node",
    label: `Only node ${node}`,
    alter: (body, query) => request("PATCH /v1/nodes/:node/config", { params, body, query }),
  };
  return (
    <>
      <p class="muted">A broker config without an Edit button is set in node.toml.</p>
      <ConfigTable
        configs={useList("GET /v1/nodes/:node/config", { params })}
        scopes={[allNodes, thisNode]}
      />
    </>
  );
}

function Usage({ used, total }: { readonly used: number; readonly total: number }) {
  if (total === 0) return <>{unknown}</>;
  return (
    <>
      {bytes(used)} <small>of {bytes(total)}</small>
    </>
  );
}

function Replicas({ topics }: { readonly topics: readonly Topic[] }) {
  const rows = useMemo(
    () =>
      topics
        .filter(({ stats }) => stats !== undefined && stats.replicas + stats.leaders > 0)
        .sort((a, b) => (b.stats?.outOfSyncReplicas ?? 0) - (a.stats?.outOfSyncReplicas ?? 0)),
    [topics],
  );
  return (
    <Table
      label="Replicas"
      rows={rows}
      keyOf={(row) => row.id}
      empty={<Empty title="No replicas">The node stores no partition.</Empty>}
      columns={(column) => [
        column.link("Topic", "topics", (row) => row.name, "partitions"),
        {
          title: "Replication",
          width: 140,
          isLargestFirst: true,
          sortBy: ({ stats }) => stats?.outOfSyncReplicas,
          cell: ({ stats }) =>
            stats?.outOfSyncReplicas ? (
              <Badge tone="warn">{count(stats.outOfSyncReplicas)} out of sync</Badge>
            ) : (
              <span class="muted">In sync</span>
            ),
        },
        column.optional(
          column.number("Leaders", (row) => row.stats?.leaders, 88),
          3,
        ),
        column.optional(
          column.number("Replicas", (row) => row.stats?.replicas, 88),
          1,
        ),
        column.optional(figureColumn("In", "bytesInPerSecond"), 2),
        column.optional(figureColumn("Out", "bytesOutPerSecond")),
        column.optional(figureColumn("Size", "localBytes"), 2),
      ]}
    />
  );
}

function Pools({ pools }: { readonly pools: NonNullable<NodeHealth>["pools"] }) {
  return (
    <Card title="Memory pools">
      <Table
        label="Pools"
        rows={pools}
        keyOf={(row) => row.name}
        columns={(column) => [
          column.text("Pool", (row) => row.name, 124),
          column.optional(
            column.text("Holds", (row) => poolContents.get(row.name) ?? ""),
            1,
          ),
          column.optional(
            column.text("Largest holder", (row) => row.holders[0]?.owner ?? unknown, 180),
          ),
          {
            title: "Used",
            width: 232,
            isLargestFirst: true,
            sortBy: ({ used, capacity }) => used / capacity,
            cell: ({ used, capacity }) => (
              <Meter
                label={`${bytes(used)} of ${bytes(capacity)}`}
                value={used}
                max={capacity}
                tone={used > 0.9 * capacity ? "bad" : "neutral"}
              />
            ),
          },
        ]}
      />
    </Card>
  );
}

function Links({ links }: { readonly links: NonNullable<NodeHealth>["links"] }) {
  return (
    <Card title="Links to other nodes">
      <Table
        label="Links"
        rows={links}
        keyOf={(row) => String(row.peer)}
        columns={(column) => [
          {
            title: "Peer",
            sortBy: (row) => row.peer,
            cell: (link) => (
              <>
                <a href={href("nodes", link.peer)}>Node {link.peer}</a>{" "}
                {linkStateOf(link) === "slow" && <Badge tone="warn">slow</Badge>}
                {link.isUnreachable && <Badge tone="bad">unreachable</Badge>}
              </>
            ),
          },
          linkColumn("Round trip", "roundTripMs", formatRoundTrip),
          column.optional(linkColumn("Sending", "bytesPerSecond", formatLinkRate), 1),
          column.optional(linkColumn("Retransmitted", "retransmittedRatio", formatRetransmitted)),
        ]}
      />
    </Card>
  );
}

function linkColumn<K extends string>(
  title: string,
  name: K,
  format: (value: number) => string,
): Column<Readonly<Record<K, number>>> {
  return {
    title,
    width: 140,
    kind: "number",
    sortBy: (row) => row[name],
    cell: (row) => format(row[name]),
  };
}

function NodeDetails({ node, tab }: { readonly node: Node; readonly tab: string }) {
  const cluster = useHealth(2000).data;
  const health = cluster?.nodes.find((each) => each.node === node.node);
  const topics = useTopicStats(node.node);
  const pools = health?.pools.filter(({ name }) => poolContents.has(name)) ?? [];
  const isCounted = topics.data?.every(({ stats }) => stats !== undefined) === true;
  const total = (name: "leaders" | "outOfSyncReplicas") =>
    isCounted ? sum(topics.data ?? [], ({ stats }) => stats?.[name] ?? 0) : null;
  // The metadata lags behind a node that is catching up, and a dead node reports nothing.
  const outOfSync = Math.max(health?.outOfSyncReplicas ?? 0, total("outOfSyncReplicas") ?? 0);
  const diskBytes = health?.diskTotalBytes ?? 0;
  const isDown = health?.reachable === false;
  return (
    <>
      <Reasons
        tone={isDown ? "bad" : "warn"}
        title={isDown ? `Node ${node.node} is offline` : `Node ${node.node} needs attention`}
        reasons={cluster?.reasons.filter((reason) => reason.node === node.node) ?? []}
      />
      <Stats
        values={{
          State: (
            <>
              <State value={stateOf(node, health)} />{" "}
              {cluster?.controller === node.node && <Badge tone="accent">controller</Badge>}
            </>
          ),
          Leaders: count(isDown ? total("leaders") : node.leaderCount),
          Replicas: count(node.replicaCount),
          "Out of sync": (
            <span class={outOfSync > 0 ? "toned warn" : ""}>
              {count(outOfSync > 0 || isCounted ? outOfSync : null)}
            </span>
          ),
          Disk: <Usage used={diskBytes - (health?.diskFreeBytes ?? 0)} total={diskBytes} />,
          "Memory pools": (
            <Usage
              used={sum(pools, ({ used }) => used)}
              total={sum(pools, ({ capacity }) => capacity)}
            />
          ),
        }}
      />
      <Tabs base={href("nodes", node.node)} names={["Activity", "Configuration"]} current={tab} />
      {tab === "configuration" && <ConfigurationTab node={node.node} health={health} />}
      {tab === "activity" && (
        <>
          <TrafficCharts node={node.node} />
          <Card title="Topics on this node">
            <Loaded query={isCounted ? topics : { ...topics, data: undefined }}>
              {(all) => <Replicas topics={all} />}
            </Loaded>
          </Card>
          {health !== undefined && health.links.length > 0 && <Links links={health.links} />}
          {pools.length > 0 && <Pools pools={pools} />}
        </>
      )}
    </>
  );
}

export function NodePage({ node, tab = "activity" }: { node: string; tab?: string }) {
  const description = useApi("GET /v1/nodes/:node", { params: { node: Number(node) } }, 2000);
  const { data } = description;
  return (
    <Page
      key={node}
      title={`Node ${node}`}
      parent={["Nodes", href("nodes")]}
      note={data && `${data.host}:${data.port}${data.rack ? ` · rack ${data.rack}` : ""}`}
      actions={data && <Drain nodes={[data]} />}
    >
      <BlockedDrains nodes={data ? [data] : []} />
      <Loaded query={description}>{(each) => <NodeDetails node={each} tab={tab} />}</Loaded>
    </Page>
  );
}
