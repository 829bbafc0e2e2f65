// `pyralog cluster links`: what TCP has measured between the nodes. Each node reports its own
// connections as part of its health.

import {
  formatLinkRate,
  formatRetransmitted,
  formatRoundTrip,
  linkStateOf,
} from "../text/link_summary.ts";
import { nodeList } from "../text/plural.ts";
import type { ClusterHealth } from "../admin/admin.ts";
import { callApi, checkNodeId, type ClusterTarget, findHttpAddress } from "./cluster.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { colorize, type Format, printMessage, show } from "./terminal.ts";

interface NodeLinks {
  readonly node: number;
  /** The API of an older node leaves it out. */
  readonly links?: ClusterHealth["nodes"][number]["links"];
}

function formatState(state: ReturnType<typeof linkStateOf>): string {
  return state === "connected" ? state : colorize(state === "slow" ? "yellow" : "red", state);
}

export async function links(target: ClusterTarget, format: Format, node?: string): Promise<void> {
  const only = node === undefined ? null : Number(checkNodeId(node));
  const address = await findHttpAddress(target);
  const health = await callApi<{ nodes: readonly NodeLinks[] }>(
    target,
    address,
    "/v1/cluster/health",
  );
  const nodes = health.nodes.map(({ node, links = [] }) => ({ node, links }));
  if (only !== null && !nodes.some((each) => each.node === only))
    throw new CommandError(
      CommandExit.notFound,
      `node ${only} does not exist`,
      "list the nodes: pyralog cluster",
    );
  const rows = nodes
    .flatMap((each) => each.links.map((link) => ({ node: each.node, ...link })))
    .filter((row) => only === null || row.node === only || row.peer === only);
  await show(format, rows, rows, [
    { header: "FROM", value: (row) => row.node },
    { header: "TO", value: ({ peer }) => peer },
    { header: "ROUND TRIP", value: ({ roundTripMs }) => formatRoundTrip(roundTripMs) },
    { header: "RATE", value: ({ bytesPerSecond }) => formatLinkRate(bytesPerSecond) },
    { header: "RETRANSMITTED", value: (row) => formatRetransmitted(row.retransmittedRatio) },
    { header: "STATE", value: (row) => formatState(linkStateOf(row)) },
  ]);
  const silent = nodes.filter(
    (each) => each.links.length === 0 && (only ?? each.node) === each.node,
  );
  if (nodes.length > 1 && silent.length > 0)
    printMessage(
      `no links are reported by ${nodeList(silent.map((each) => each.node))}; a node must be online, connected and on Linux, and both it and ${address} must run at least 0.11.0`,
    );
}
