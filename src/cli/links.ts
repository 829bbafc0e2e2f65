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
import {
  callApi,
  checkNodeId,
  type ClusterTarget,
  findHttpAddress,
  isNamedByHttp,
} from "./cluster.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { withClient } from "./connect.ts";
import { probeTimeoutMs } from "./health.ts";
import { colorize, type Format, printMessage, show } from "./terminal.ts";

type Link = ClusterHealth["nodes"][number]["links"][number];

interface NodeLinks {
  readonly node: number;
  /** The API of an older node leaves it out. */
  readonly links?: readonly Link[];
}

/** A link that its node has not reported has no figures. */
interface Row extends Partial<Link> {
  readonly node: number;
  readonly peer: number;
  readonly state: ReturnType<typeof linkStateOf> | "unknown";
}

/** Returns a row for each direction between any two nodes, or none if no node measures its links. */
export function linkRowsOf(nodes: readonly NodeLinks[]): Row[] {
  if (nodes.every(({ links = [] }) => links.length === 0)) return [];
  return nodes.flatMap(({ node, links = [] }) =>
    nodes.flatMap(({ node: peer }): Row | [] => {
      if (peer === node) return [];
      const link = links.find((each) => each.peer === peer);
      if (link !== undefined) return { node, ...link, state: linkStateOf(link) };
      // A node that reports other links has never been connected to this peer.
      return { node, peer, state: links.length > 0 ? "unreachable" : "unknown" };
    }),
  );
}

/** The HTTP API collects the reports over the links themselves, so it lacks that of a node behind a firewall. */
async function collectLinks(target: ClusterTarget): Promise<{ nodes: readonly NodeLinks[] }> {
  if (!isNamedByHttp(target))
    return withClient(target, ({ admin }) => admin.health(probeTimeoutMs));
  return callApi(target, await findHttpAddress(target), "/v1/cluster/health");
}

function formatState(state: Row["state"]): string {
  return state === "connected"
    ? state
    : colorize(state === "unreachable" ? "red" : "yellow", state);
}

function formatFigure(value: number | undefined, format: (value: number) => string): string {
  return value === undefined ? "-" : format(value);
}

export async function links(target: ClusterTarget, format: Format, node?: string): Promise<void> {
  const only = node === undefined ? null : Number(checkNodeId(node));
  const { nodes } = await collectLinks(target);
  if (only !== null && !nodes.some((each) => each.node === only))
    throw new CommandError(
      CommandExit.notFound,
      `node ${only} does not exist`,
      "list the nodes: pyralog cluster",
    );
  const rows = linkRowsOf(nodes).filter(
    (row) => only === null || row.node === only || row.peer === only,
  );
  await show(format, rows, rows, [
    { header: "FROM", value: (row) => row.node },
    { header: "TO", value: ({ peer }) => peer },
    { header: "ROUND TRIP", value: (row) => formatFigure(row.roundTripMs, formatRoundTrip) },
    { header: "RATE", value: (row) => formatFigure(row.bytesPerSecond, formatLinkRate) },
    {
      header: "RETRANSMITTED",
      value: (row) => formatFigure(row.retransmittedRatio, formatRetransmitted),
    },
    { header: "STATE", value: ({ state }) => formatState(state) },
  ]);
  const silent = nodes.filter(
    (each) => (each.links ?? []).length === 0 && (only ?? each.node) === each.node,
  );
  if (nodes.length === 1 || silent.length === 0) return;
  const route = isNamedByHttp(target)
    ? "; to query each node directly, give --bootstrap instead of an HTTP address"
    : "";
  printMessage(
    `no links are reported by ${nodeList(silent.map((each) => each.node))}; a node must be online, reachable and on Linux, and run at least 0.11.0${route}`,
  );
}
