// Fault injection under `pyralog dev`. The dev supervisor serves these requests, not a node.

import { Cable, Pause, Play, Unplug, Zap } from "lucide-preact";
import type { ComponentChildren } from "preact";
import type { ControlResponse, NodeView } from "../../contracts/operations/dev_cluster.ts";
import { useApi, usePolled } from "../api/queries.ts";
import { connection, send } from "../api/request.ts";
import { plural } from "../ui/format.ts";
import { useChange } from "../ui/forms.tsx";
import { Card, Failure, State } from "../ui/layout.tsx";

async function control(path: string): Promise<readonly NodeView[]> {
  const response = await send(`/dev/${path}`, { method: "POST" });
  const { nodes, problem } = (await response.json()) as ControlResponse; // proof: from handleControl
  if (problem !== null) throw new Error(problem);
  return nodes;
}

function FaultControls() {
  const nodes = usePolled(["dev"], () => control("status"), 2000).data ?? [];
  const members = useApi("GET /v1/nodes", {}, 1000).data?.items;
  const change = useChange();
  const button = (icon: ComponentChildren, label: string, path: string, done: string) => (
    <button type="button" onClick={() => change.mutate(() => control(path).then(() => done))}>
      {icon} {label}
    </button>
  );
  const panel = ({ node, state, isolatedFrom }: NodeView) => {
    const others = nodes.map((each) => each.node).filter((each) => each !== node);
    const isIsolated = others.length > 0 && isolatedFrom.length === others.length;
    const label = state === "killed" ? "offline" : state;
    const isAlive = state === "running" || state === "paused";
    const leaderCount = members?.find((each) => each.node === node)?.leaderCount ?? 0;
    return (
      <div key={node} class="fault" role="group" aria-label={`Node ${node}`}>
        <div class="row">
          <b>Node {node}</b>
          <State value={isIsolated && state === "running" ? "isolated" : label} />
          <small>leads {plural(leaderCount, "partition")}</small>
        </div>
        <div class="row">
          {isAlive
            ? button(<Zap />, "Kill", `kill/${node}`, `Killed node ${node}`)
            : button(<Play />, "Start", `start/${node}`, `Started node ${node}`)}
          {state === "paused"
            ? button(<Play />, "Resume", `resume/${node}`, `Resumed node ${node}`)
            : isAlive && button(<Pause />, "Pause", `pause/${node}`, `Paused node ${node}`)}
          {isAlive &&
            others.length > isolatedFrom.length &&
            button(
              <Unplug />,
              "Partition",
              `partition/${node}/${others.join(",")}`,
              `Isolated node ${node}`,
            )}
        </div>
      </div>
    );
  };
  const isPartitioned = nodes.some(({ isolatedFrom }) => isolatedFrom.length > 0);
  return (
    <Card
      title="Fault injection"
      note="Break a node of this development cluster and watch it fail over."
      actions={isPartitioned && button(<Cable />, "Heal network", "heal", "Healed the network")}
    >
      <Failure error={change.error} />
      <div class="faults">{nodes.map(panel)}</div>
    </Card>
  );
}

export function Faults() {
  return connection.isDev ? <FaultControls /> : null;
}
