// Network faults between nodes on one machine. Each node has its own group ID and IP address, so an
// nftables rule can match both sender and receiver. The rules live in a temporary network
// namespace.

import { ok } from "node:assert/strict";
import { mkdirSync } from "node:fs";
import { needRoot } from "../../../harness/tier.ts";
import { needTool, run } from "../../../harness/tools/tools.ts";

const table = "chaos";

export interface Endpoint {
  readonly gid: number;
  readonly host: string;
  readonly namespace: Namespace | undefined;
}

/** Drop all packets, reset connections, or lose 30% of packets. */
export type LinkFault = "drop" | "reset" | "lose";

const verdicts: Readonly<Record<LinkFault, string>> = {
  drop: "drop",
  reset: "ip protocol tcp reject with tcp reset",
  lose: "numgen random mod 100 < 30 drop",
};

/**
 * Re-executes this program in a namespace that has only loopback. The call returns in the child;
 * the parent exits with the child's exit code.
 */
export async function enterNamespace(): Promise<void> {
  needRoot("filter packets in a network namespace");
  needTool("nft", "nftables");
  if (process.env["CHAOS_NAMESPACE"] === "1") {
    run([needTool("ip", "iproute2"), "link", "set", "lo", "up"], ".");
    // Propagate unmounts to the nodes' mount namespaces.
    run(["mount", "--make-rshared", "/"], ".");
    filter(`add table inet ${table}`);
    filter(`add chain inet ${table} out { type filter hook output priority 0; }`);
    return;
  }
  const child = Bun.spawn(["unshare", "--net", "--mount", ...process.argv], {
    env: { ...process.env, CHAOS_NAMESPACE: "1" },
    stdio: ["inherit", "inherit", "inherit"],
  });
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => child.kill(signal));
  process.exit(await child.exited);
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
  const [gids, hosts] = [from.map(({ gid }) => gid).join(), to.map(({ host }) => host).join()];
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

/** A machine's own network namespace, with a cable to a bridge in this process's namespace. */
export class Namespace {
  readonly host: string;
  /** Runs the command that follows it inside the namespace. */
  readonly prefix: readonly string[];
  readonly #cable: string;

  /** Requires `enterNamespace`, whose end also removes these namespaces. */
  static connect(count: number): readonly Namespace[] {
    mkdirSync("/run/netns", { recursive: true });
    run(["mount", "-t", "tmpfs", "tmpfs", "/run/netns"], ".");
    ip("link add name switch type bridge");
    ip("address add 10.94.0.254/24 dev switch");
    ip("link set switch up");
    return Array.from({ length: count }, (_, i) => new Namespace(i + 1));
  }

  private constructor(id: number) {
    const name = `machine${id}`;
    this.host = `10.94.0.${id}`;
    this.prefix = ["nsenter", `--net=/run/netns/${name}`];
    this.#cable = `cable${id}`;
    ip(`netns add ${name}`);
    ip(`link add name ${this.#cable} type veth peer name eth0 netns ${name}`);
    ip(`link set ${this.#cable} master switch up`);
    ip(`-n ${name} address add ${this.host}/24 dev eth0`);
    for (const device of ["lo", "eth0"]) ip(`-n ${name} link set ${device} up`);
  }

  /** While the cable is unplugged, packets vanish and no connection is reset. */
  setPlugged(isPlugged: boolean): void {
    ip(`link set ${this.#cable} ${isPlugged ? "up" : "down"}`);
  }
}

function ip(command: string): void {
  run([needTool("ip", "iproute2"), ...command.split(" ")], ".");
}
