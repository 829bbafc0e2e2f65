// Hosts in network namespaces, each with a link of its own delay, rate and losses to one switch
// (ADR 370). The kernel's TCP runs on both ends. Requires root.
//
//   await enterNamespace();
//   const { hosts } = await EmulatedNetwork.create(3);
//   for (const host of hosts) host.setLink(linkFor({ roundTripMs: 65, lossRatio: 0.01 }));
//   Bun.spawn([...hosts[0].prefix, "dist/pyralog", ...]);

import { ok } from "node:assert/strict";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Subprocess } from "bun";
import { elementAt } from "../../../src/base/arrays.ts";
import { scratchDir } from "../process/child.ts";
import { treeCpuSeconds } from "../process/proc.ts";
import { needRoot } from "../tier.ts";
import { cached, needTool, root, run } from "../tools/tools.ts";

/** The same in both directions. A packet passes the links of both its hosts. */
export interface Link {
  readonly delayMs?: number;
  readonly bitsPerSecond?: number;
  readonly lossRatio?: number;
}

/** Returns the link that gives two hosts this round trip, and this loss in each direction. */
export function linkFor(path: { readonly roundTripMs: number; readonly lossRatio?: number }): Link {
  return { delayMs: path.roundTripMs / 4, lossRatio: 1 - Math.sqrt(1 - (path.lossRatio ?? 0)) };
}

/** The positions in `struct state` of emulated_links.c. */
const field = { delayMs: 0, bitsPerSecond: 1, lossRatio: 2, receivedBytes: 3 } as const;
const fieldCount = Object.keys(field).length;
const subnet = "10.94.0";
const insideVariable = "TEST_NETWORK_NAMESPACE";

/** Installs the tools and returns the path of the switch. Call it while there is network access. */
export function installEmulator(): string {
  needTool("ip", "iproute2");
  const source = join(import.meta.dir, "emulated_links.c");
  return cached(`emulated-links-${Bun.hash(readFileSync(source))}`, (scratch) => {
    const program = join(scratch, "program");
    run([needTool("gcc", "gcc libc6-dev"), "-O2", "-Wall", "-o", program, source, "-lm"], root);
    return program;
  });
}

/**
 * Runs this program again in network and mount namespaces that have only loopback. The call returns in
 * the child, and the parent exits with the child's exit code.
 */
export async function enterNamespace(): Promise<void> {
  needRoot("create a network namespace");
  if (process.env[insideVariable] === "1") {
    ip("link set lo up");
    // Propagate unmounts to the mount namespaces of child processes.
    run(["mount", "--make-rshared", "/"], ".");
    return;
  }
  const child = Bun.spawn(["unshare", "--net", "--mount", ...process.argv], {
    env: { ...process.env, [insideVariable]: "1" },
    stdio: ["inherit", "inherit", "inherit"],
  });
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.on(signal, () => child.kill(signal));
  process.exit(await child.exited);
}

export class EmulatedHost {
  readonly address: string;
  /** Runs the command that follows it on this host. */
  readonly prefix: readonly string[];
  readonly #state: Float64Array;
  #link: Link = {};

  /** Port 0 is this process's own namespace. */
  constructor(port: number, state: Float64Array) {
    const name = `host${port}`;
    const device = `port${port}`;
    this.address = `${subnet}.${port === 0 ? 254 : port}`;
    this.prefix = port === 0 ? [] : ["nsenter", `--net=/run/netns/${name}`];
    this.#state = state;
    this.setLink({});
    if (port > 0) {
      ip(`netns add ${name}`);
      ip(`link set ${device} netns ${name}`);
    }
    const inside = port === 0 ? "" : `-n ${name} `;
    ip(`${inside}link set lo up`);
    ip(`${inside}address add ${this.address}/32 dev ${device}`);
    // Only the switch's queues may drop packets.
    ip(`${inside}link set ${device} txqueuelen 30000 up`);
    // CUBIC is the default of most distributions, and slows down after a loss where BBR does not.
    ip(`${inside}route add ${subnet}.0/24 dev ${device} congctl cubic`);
  }

  /** Replaces the link. What it leaves out has no delay, no limit or no losses. */
  setLink(link: Link): void {
    this.#link = link;
    this.#state[field.delayMs] = link.delayMs ?? 0;
    this.#state[field.bitsPerSecond] = link.bitsPerSecond ?? Infinity;
    this.#state[field.lossRatio] = link.lossRatio ?? 0;
  }

  get link(): Link {
    return this.#link;
  }

  /** While the cable is unplugged, packets vanish and no connection is reset. */
  setPlugged(isPlugged: boolean): void {
    this.#state[field.lossRatio] = isPlugged ? (this.#link.lossRatio ?? 0) : 1;
  }

  /** The IP packets that have reached the host, with their headers. */
  get receivedBytes(): number {
    return elementAt(this.#state, field.receivedBytes);
  }
}

/** It lasts until this process exits. */
export class EmulatedNetwork {
  /** This process, and the children that it starts without a prefix. */
  readonly local: EmulatedHost;
  readonly hosts: readonly EmulatedHost[];
  readonly #switch: Subprocess;

  /** Requires `enterNamespace`. */
  static async create(hostCount: number): Promise<EmulatedNetwork> {
    ok(process.env[insideVariable] === "1", "an emulated network needs its own namespace");
    mkdirSync("/run/netns", { recursive: true });
    run(["mount", "-t", "tmpfs", "tmpfs", "/run/netns"], ".");
    const path = join(scratchDir("links"), "state");
    writeFileSync(path, new Float64Array((hostCount + 1) * fieldCount));
    const child = Bun.spawn([installEmulator(), path, String(hostCount + 1)], {
      stdio: ["pipe", "pipe", "inherit"],
    });
    ok(!(await child.stdout.getReader().read()).done, "the emulated switch did not start");
    return new EmulatedNetwork(hostCount, new Float64Array(Bun.mmap(path).buffer), child);
  }

  private constructor(hostCount: number, states: Float64Array, child: Subprocess) {
    const hostAt = (port: number) =>
      new EmulatedHost(port, states.subarray(port * fieldCount, (port + 1) * fieldCount));
    this.#switch = child;
    this.local = hostAt(0);
    this.hosts = Array.from({ length: hostCount }, (_, i) => hostAt(i + 1));
  }

  /** Of the switch, which has one thread. Near one core, the switch is the limit. */
  cpuSeconds(): number {
    return treeCpuSeconds(this.#switch.pid);
  }
}

function ip(command: string): void {
  run([needTool("ip", "iproute2"), ...command.split(" ")], ".");
}
