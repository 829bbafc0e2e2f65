// The nodes, with disk use and the progress of drains and repairs.

import { useRef } from "preact/hooks";
import { useApi } from "../api/queries.ts";
import { type ItemOf, type Output, request } from "../api/request.ts";
import { bytes, plural, unknown } from "../ui/format.ts";
import { Action, Form } from "../ui/forms.tsx";
import { Badge, Card, Loaded, Meter, Page } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { Faults } from "./faults.tsx";
import { Rebalance } from "./rebalance.tsx";

type Node = ItemOf<"GET /v1/nodes">;
type NodeHealth = Output<"GET /v1/cluster/health">["nodes"][number] | undefined;

function Disk({ health }: { readonly health: NodeHealth }) {
  const total = health?.diskTotalBytes;
  if (!total) return <>{unknown}</>;
  const used = total - (health.diskFreeBytes ?? 0);
  return (
    <Meter
      label={`${bytes(used)} of ${bytes(total)}`}
      value={used}
      max={total}
      tone={used > 0.9 * total ? "bad" : "neutral"}
    />
  );
}

/** The API reports only what remains, so progress is relative to the most that this page has seen. */
function Remaining({ value, label }: { readonly value: number; readonly label: string }) {
  const most = useRef(0);
  most.current = Math.max(most.current, value);
  return <Meter label={label} value={most.current - value} max={most.current} />;
}

function Activity({ node, health }: { readonly node: Node; readonly health: NodeHealth }) {
  if (node.state === "draining") {
    if (node.replicaCount === 0) return <Badge tone="good">Drained</Badge>;
    return (
      <Remaining
        key="drain"
        value={node.replicaCount}
        label={`${plural(node.replicaCount, "replica")} left`}
      />
    );
  }
  if (!health?.reachable) return <>{unknown}</>;
  const behind = health.repairPartitions || health.outOfSyncReplicas;
  return behind ? (
    <Remaining value={behind} label={`${behind} to repair`} />
  ) : (
    <span class="muted">In sync</span>
  );
}

function sumOf(nodes: readonly Node[], field: "leaderCount" | "replicaCount"): number {
  return nodes.reduce((sum, node) => sum + node[field], 0);
}

/** Drains one node, or all nodes of a machine. */
function Drain({ nodes }: { readonly nodes: readonly Node[] }) {
  const [first] = nodes;
  if (first === undefined) return null;
  const machine = nodes.length > 1;
  const name = machine ? `machine ${first.machine}` : `node ${first.node}`;
  const replicaCount = sumOf(nodes, "replicaCount");
  const isDrained = nodes.every(({ state }) => state === "draining" || state === "retired");
  const verb = isDrained ? "Undrain" : "Drain";
  const submit = async () => {
    await request(isDrained ? "POST /v1/nodes/:node/undrain" : "POST /v1/nodes/:node/drain", {
      params: { node: first.node },
      query: { machine },
    });
    const subject = machine ? `Machine ${first.machine}` : `Node ${first.node}`;
    return isDrained ? `${subject} accepts partitions again` : `Draining ${name}`;
  };
  return (
    <Action label={verb} title={`${verb} ${name}?`}>
      <Form verb={verb} onSubmit={submit}>
        <p>
          {isDrained
            ? `The ${machine ? "machine" : "node"} can lead and store partitions again.`
            : `Its leaderships and ${plural(replicaCount, "replica")} move to other nodes. A replica stays until enough other nodes are active for its replication factor.`}
        </p>
      </Form>
    </Action>
  );
}

export function NodeTable() {
  const nodes = useApi("GET /v1/nodes", {}, 1000);
  const health = useApi("GET /v1/cluster/health", {}, 1000).data;
  const healthOf = (row: Node) => health?.nodes.find(({ node }) => node === row.node);
  return (
    <Card>
      <Loaded query={nodes}>
        {({ items }) => (
          <Table
            label="Nodes"
            rows={items}
            keyOf={(row) => row.node}
            columns={(column) => [
              {
                title: "Node",
                width: 160,
                cell: ({ node }) => (
                  <>
                    <a href={href("nodes", `${node}`)} title={`Configs of node ${node}`}>
                      Node {node}
                    </a>{" "}
                    {node === health?.controller && <Badge tone="accent">controller</Badge>}
                  </>
                ),
              },
              column.state((row) => row.state, 104),
              column.optional(
                column.text(
                  "Address",
                  ({ host, port, rack }) => `${host}:${port}${rack ? ` (${rack})` : ""}`,
                ),
              ),
              column.number("Leaders", (row) => row.leaderCount, 80),
              column.number("Replicas", (row) => row.replicaCount, 80),
              { title: "Disk", width: 216, cell: (row) => <Disk health={healthOf(row)} /> },
              {
                title: "Replication",
                width: 190,
                cell: (row) => <Activity node={row} health={healthOf(row)} />,
              },
              column.actions(104, (row) => <Drain nodes={[row]} />),
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

/** Shown only if some nodes share a machine. */
function MachineTable() {
  const items = useApi("GET /v1/nodes", {}, 1000).data?.items ?? [];
  const machines = [...Map.groupBy(items, ({ machine }) => machine)];
  if (machines.length === items.length) return null;
  const active = (nodes: readonly Node[]) => nodes.filter(({ state }) => state === "active").length;
  return (
    <Card>
      <Table
        label="Machines"
        rows={machines}
        keyOf={([machine]) => machine}
        columns={(column) => [
          { title: "Machine", width: 160, cell: ([machine]) => <>Machine {machine}</> },
          column.text("Nodes", ([, nodes]) => nodes.map(({ node }) => node).join(", ")),
          column.text("Active", ([, nodes]) => `${active(nodes)} of ${nodes.length}`),
          column.number("Leaders", ([, nodes]) => sumOf(nodes, "leaderCount"), 80),
          column.number("Replicas", ([, nodes]) => sumOf(nodes, "replicaCount"), 80),
          column.actions(104, ([, nodes]) => <Drain nodes={nodes} />),
        ]}
      />
    </Card>
  );
}

export function NodesPage() {
  return (
    <Page
      title="Nodes"
      note="Open a node to see its configs. Drain a node before you remove it, and rebalance to even out the load."
    >
      <MachineTable />
      <NodeTable />
      <Rebalance />
      <Faults />
    </Page>
  );
}
