// The nodes, with disk use and the progress of drains and repairs.

import { useRef } from "preact/hooks";
import { describeNodeState } from "../../contracts/host/commands.ts";
import { useApi } from "../api/queries.ts";
import { type ItemOf, request } from "../api/request.ts";
import { sentence } from "../api/wording.ts";
import { bytes, plural, unknown } from "../ui/format.ts";
import { Action, Form } from "../ui/forms.tsx";
import { Badge, Card, Loaded, Meter, Notice, Page } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { Faults } from "./faults.tsx";
import { type Health, useHealth } from "./health.tsx";
import { Rebalance } from "./rebalance.tsx";

export type Node = ItemOf<"GET /v1/nodes">;
export type NodeHealth = Health["nodes"][number] | undefined;

/** Only a controller can fence a node, so without one a dead node stays active in the metadata. */
export function stateOf({ state }: Node, health: NodeHealth): string {
  return state === "active" && health?.reachable === false ? "offline" : describeNodeState(state);
}

function diskUseOf(health: NodeHealth): number | null {
  const total = health?.diskTotalBytes;
  return total ? 1 - (health.diskFreeBytes ?? 0) / total : null;
}

function Disk({ health }: { readonly health: NodeHealth }) {
  const use = diskUseOf(health);
  if (use === null) return <>{unknown}</>;
  return (
    <span title={`${bytes(health?.diskFreeBytes)} of ${bytes(health?.diskTotalBytes)} free`}>
      <Meter
        label={`${Math.round(100 * use)}%`}
        value={use}
        max={1}
        tone={use > 0.9 ? "bad" : "neutral"}
      />
    </span>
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
    if (node.drainProblem !== null) return <Badge tone="warn">Drain blocked</Badge>;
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
export function Drain({ nodes }: { readonly nodes: readonly Node[] }) {
  const [first] = nodes;
  if (first === undefined) return null;
  const machine = nodes.length > 1;
  const name = machine ? `machine ${first.machine}` : `node ${first.node}`;
  const replicaCount = sumOf(nodes, "replicaCount");
  const isDrained = nodes.every(({ state }) => state === "draining" || state === "retired");
  const verb = isDrained ? "Undrain" : "Drain";
  const notice = !isDrained && first.drainProblem !== null && (
    <Notice tone="warn" title="The drain cannot finish">
      {sentence(first.drainProblem)}.
    </Notice>
  );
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
      <Form verb={verb} notice={notice} onSubmit={submit}>
        <p>
          {isDrained
            ? `The ${machine ? "machine" : "node"} can lead and store partitions again.`
            : `Its leaderships and ${plural(replicaCount, "replica")} move to other nodes. A replica stays until enough other nodes are active for its replication factor.`}
        </p>
      </Form>
    </Action>
  );
}

/** Says why the drains of these nodes stand still. */
export function BlockedDrains({ nodes }: { readonly nodes: readonly Node[] }) {
  return nodes.map(
    ({ node, state, drainProblem }) =>
      (state === "draining" || state === "retired") &&
      drainProblem !== null && (
        <Notice tone="warn" title={`Node ${node} cannot finish draining`}>
          {sentence(drainProblem)}. <small>Next: add a node, or undrain node {node}.</small>
        </Notice>
      ),
  );
}

export function NodeTable() {
  const nodes = useApi("GET /v1/nodes", {}, 1000);
  const health = useHealth(1000).data;
  const healthOf = (row: Node) => health?.nodes.find(({ node }) => node === row.node);
  return (
    <Card>
      <BlockedDrains nodes={nodes.data?.items ?? []} />
      <Loaded query={nodes}>
        {({ items }) => (
          <Table
            label="Nodes"
            // A new array sorts the table again, whose columns also depend on the health.
            rows={[...items]}
            keyOf={(row) => row.node}
            columns={(column) => [
              {
                title: "Node",
                width: 168,
                narrowWidth: 96,
                sortBy: (row) => row.node,
                cell: ({ node }) => (
                  <>
                    <a href={href("nodes", `${node}`)}>Node {node}</a>{" "}
                    {node === health?.controller && (
                      <span class="wide-only">
                        <Badge tone="accent">controller</Badge>
                      </span>
                    )}
                  </>
                ),
              },
              column.state((row) => stateOf(row, healthOf(row)), 126),
              column.optional({
                ...column.text(
                  "Address",
                  ({ host, port, rack }) => `${host}:${port}${rack ? ` (${rack})` : ""}`,
                ),
                minWidth: 150,
              }),
              column.optional(
                column.number("Leaders", (row) => row.leaderCount, 80),
                2,
              ),
              column.optional(
                column.number("Replicas", (row) => row.replicaCount, 84),
                1,
              ),
              column.optional(
                {
                  title: "Disk",
                  width: 112,
                  isLargestFirst: true,
                  sortBy: (row) => diskUseOf(healthOf(row)),
                  cell: (row) => <Disk health={healthOf(row)} />,
                },
                3,
              ),
              column.optional(
                {
                  title: "Replication",
                  width: 176,
                  isLargestFirst: true,
                  sortBy: (row) => healthOf(row)?.outOfSyncReplicas,
                  cell: (row) => <Activity node={row} health={healthOf(row)} />,
                },
                4,
              ),
              column.actions(96, (row) => <Drain nodes={[row]} />),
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
          {
            title: "Machine",
            width: 120,
            sortBy: ([machine]) => machine,
            cell: ([machine]) => <>Machine {machine}</>,
          },
          column.text("Nodes", ([, nodes]) => nodes.map(({ node }) => node).join(", ")),
          column.text("Active", ([, nodes]) => `${active(nodes)} of ${nodes.length}`, 100),
          column.optional(column.number("Leaders", ([, nodes]) => sumOf(nodes, "leaderCount"), 80)),
          column.optional(
            column.number("Replicas", ([, nodes]) => sumOf(nodes, "replicaCount"), 84),
          ),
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
      note="Open a node to see what it is doing. Drain a node before you remove it, and rebalance to even out the load."
    >
      <MachineTable />
      <NodeTable />
      <Rebalance />
      <Faults />
    </Page>
  );
}
