// Explains why a command has been waiting for more than a second: which nodes are unreachable, and
// which error is being retried. Otherwise the user would see nothing until the timeout.

import { Client } from "../client/client.ts";
import { toCommandError } from "./error_advice.ts";
import { printMessage } from "./terminal.ts";
import type { Credentials } from "./credentials.ts";

const noticeDelayMs = 1000;
const pollIntervalMs = 250;
const probeMs = 500;

/** Returns the notice for the given unreachable nodes in a cluster of `nodes` nodes. */
export function formatWaitNotice(unreachable: readonly number[], nodes: number): string {
  const last = unreachable.at(-1);
  if (last === undefined) return "waiting for the cluster";
  const subject =
    unreachable.length === 1
      ? `node ${last} is not responding`
      : `nodes ${unreachable.slice(0, -1).join(", ")} and ${last} are not responding`;
  const hasMajority = unreachable.length * 2 < nodes;
  const note = hasMajority ? "" : ". The cluster needs a majority of its nodes";
  return `waiting: ${subject}${note}: pyralog cluster`;
}

export class WaitNotice {
  readonly #client: Client;
  readonly #credentials: Credentials;
  readonly #timer: Timer;
  /** When the wait began. Null while paused. */
  #since: number | null = performance.now();
  #hasProbed = false;
  #isStopped = false;

  constructor(client: Client, credentials: Credentials) {
    this.#client = client;
    this.#credentials = credentials;
    this.#timer = setInterval(() => this.#check(), pollIntervalMs);
  }

  /** Restarts the wait after progress was made. */
  restart(): void {
    this.#since = performance.now();
  }

  /** Suspends the notice while nothing is pending, or while a long wait is expected. */
  pause(): void {
    this.#since = null;
  }

  stop(): void {
    this.#isStopped = true;
    clearInterval(this.#timer);
  }

  #check(): void {
    if (this.#since === null || performance.now() - this.#since < noticeDelayMs) return;
    if (!this.#hasProbed) void this.#printNotice();
    this.#hasProbed = true;
    const { lastError } = this.#client;
    if (lastError === null) return;
    clearInterval(this.#timer);
    printMessage(`waiting: ${lastError.message}`);
    const next = toCommandError(lastError)?.next ?? null;
    if (next !== null) printMessage(`  next: ${next}`);
  }

  async #printNotice(): Promise<void> {
    const { unreachable, nodes } = await this.#probeNodes();
    const isExplained = unreachable.length === 0 && this.#client.lastError !== null;
    if (!this.#isStopped && !isExplained) printMessage(formatWaitNotice(unreachable, nodes));
  }

  /** Probes each node over a new connection. Returns the unreachable ones and the cluster size. */
  async #probeNodes(): Promise<{
    readonly unreachable: readonly number[];
    readonly nodes: number;
  }> {
    try {
      const { nodes, topics } = await this.#client.admin.cluster();
      // A fenced node is missing from the node list but still appears in replica lists.
      const replicaNodes = topics.flatMap(({ partitions }) =>
        partitions.flatMap((each) => each.replicas),
      );
      const all = new Set([...nodes.map(({ id }) => id), ...replicaNodes]);
      const probes = nodes.map(async ({ id, address }) =>
        (await this.#isReachable(address)) ? [id] : [],
      );
      const reachable = new Set((await Promise.all(probes)).flat());
      const unreachable = [...all.difference(reachable)].sort((a, b) => a - b);
      return { unreachable, nodes: all.size };
    } catch {
      // No node is reachable, which the command itself will report.
      return { unreachable: [], nodes: 0 };
    }
  }

  async #isReachable(address: string): Promise<boolean> {
    const limits = { connectTimeoutMs: probeMs, requestTimeoutMs: probeMs, retryMs: 0 };
    const probe = new Client({ bootstrap: [address], ...this.#credentials, ...limits });
    try {
      await probe.admin.cluster([]);
      return true;
    } catch {
      return false;
    } finally {
      await probe.close();
    }
  }
}
