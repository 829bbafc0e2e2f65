// Network faults between nodes on one machine. Each node has its own group ID and IP address, so an
// nftables rule can match both sender and receiver. The rules live in a temporary network
// namespace.

import { ok } from "node:assert/strict";
import type { EmulatedHost } from "../../../harness/network/emulated_links.ts";
import { needTool, run } from "../../../harness/tools/tools.ts";

const table = "chaos";

export interface Endpoint {
  readonly gid: number;
  readonly host: string;
  readonly namespace: EmulatedHost | undefined;
}

/** Drop all packets, reset connections, or lose 30% of packets. */
export type LinkFault = "drop" | "reset" | "lose";

const verdicts: Readonly<Record<LinkFault, string>> = {
  drop: "drop",
  reset: "ip protocol tcp reject with tcp reset",
  lose: "numgen random mod 100 < 30 drop",
};

/** Requires `enterNamespace`. */
export function createFilter(): void {
  filter(`add table inet ${table}`);
  filter(`add chain inet ${table} out { type filter hook output priority 0; }`);
}

function filter(command: string): void {
  run([needTool("nft", "nftables"), command], ".");
}

/** Disrupts packets from `from` to `to`, in that direction only. */
export function disrupt(
  from: readonly Endpoint[],
  to: readonly Endpoint[],
  fault: LinkFault,
): void {
  ok(from[0]?.namespace === undefined, "packets between namespaces cannot be filtered");
  const gids = from.map(({ gid }) => gid).join();
  const hosts = to.map(({ host }) => host).join();
  filter(
    `add rule inet ${table} out meta skgid { ${gids} } ip daddr { ${hosts} } ${verdicts[fault]}`,
  );
}

/** Drops all packets to and from these nodes, including those of clients. */
export function isolate(nodes: readonly Endpoint[]): void {
  for (const { gid, host } of nodes)
    for (const packets of [`meta skgid ${gid}`, `ip saddr ${host}`, `ip daddr ${host}`])
      filter(`add rule inet ${table} out ${packets} drop`);
}

export function heal(): void {
  filter(`flush chain inet ${table} out`);
}
