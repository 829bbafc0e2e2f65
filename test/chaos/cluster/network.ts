// Faults of the network between nodes on one machine. Each node runs as a user of its own and listens
// on an address of its own, so a rule of the packet filter can name who sends and to whom. It all
// happens in a network namespace that ends with the process.

import { needRoot } from "../../harness/tier.ts";
import { needTool, run } from "../../harness/tools.ts";

const table = "chaos";

export interface Place {
  readonly uid: number;
  readonly host: string;
}

/** What becomes of packets on the way. */
export type Harm = "drop" | "reset" | "lose";

const verdicts: Readonly<Record<Harm, string>> = {
  drop: "drop",
  reset: "ip protocol tcp reject with tcp reset",
  lose: "numgen random mod 100 < 30 drop",
};

/**
 * Starts this program again in a namespace without any network but loopback, and ends with its exit
 * code. Returns there.
 */
export async function enterNamespace(): Promise<void> {
  needRoot("filter packets in a network namespace");
  needTool("nft", "nftables");
  if (process.env["CHAOS_NAMESPACE"] === "1") {
    run([needTool("ip", "iproute2"), "link", "set", "lo", "up"], ".");
    // What is unmounted here is gone for the processes below as well.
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

/** Harms what `from` sends to `to`; the way back stays as it is. */
export function harm(from: Place, to: Place, how: Harm): void {
  const packets = `meta skuid ${from.uid} ip daddr ${to.host}`;
  filter(`add rule inet ${table} out ${packets} ${verdicts[how]}`);
}

export function heal(): void {
  filter(`flush chain inet ${table} out`);
}
