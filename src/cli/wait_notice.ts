// Explains why a command has been waiting for more than a second: which nodes are unreachable, and
// which error is being retried. Otherwise the user would see nothing until the timeout.

import { Client, ConnectionRejectedError, UnreachableError } from "../client/client.ts";
import { toCommandError } from "./error_advice.ts";
import { printMessage } from "./terminal.ts";
import type { Credentials } from "./credentials.ts";

const noticeDelayMs = 1000;
const pollIntervalMs = 250;
const probeMs = 500;

/** A busy node also lets a probe time out, and a node that rejects one may be healthy. */
type ProbeResult = "reachable" | "slow" | "down";

/** Returns the notice for a cluster of `nodes` nodes. `slow` has those that may only be busy. */
export function formatWaitNotice(
  down: readonly number[],
  nodes: number,
  slow: readonly number[] = [],
): string {
  if (down.length === 0 && slow.length === 0) return "waiting for the cluster";
  if (down.length === 0)
    return `waiting: ${subjectOf(slow)} slow or not responding: pyralog cluster`;
  const note = down.length * 2 < nodes ? "" : ". The cluster needs a majority of its nodes";
  return `waiting: ${subjectOf(down)} not responding${note}: pyralog cluster`;
}

function subjectOf(ids: readonly number[]): string {
  const last = ids.at(-1);
  return ids.length === 1
    ? `node ${last} is`
    : `nodes ${ids.slice(0, -1).join(", ")} and ${last} are`;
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
    const { down, slow, nodes } = await this.#probeNodes();
    const isExplained = down.length + slow.length === 0 && this.#client.lastError !== null;
    if (!this.#isStopped && !isExplained) printMessage(formatWaitNotice(down, nodes, slow));
  }

  /** Probes each node over a new connection. Returns the unreachable ones and the cluster size. */
  async #probeNodes(): Promise<{
    readonly down: readonly number[];
    readonly slow: readonly number[];
    readonly nodes: number;
  }> {
    try {
      const { controller, nodes, topics } = await this.#client.admin.cluster();
      // A fenced node is missing from the node list but still appears in replica lists.
      const replicaNodes = topics.flatMap(({ partitions }) =>
        partitions.flatMap((each) => each.replicas),
      );
      const all = [...new Set([...nodes.map(({ id }) => id), ...replicaNodes])].sort(
        (a, b) => a - b,
      );
      const probes = nodes.map(async ({ id, address }) => {
        const result = await this.#probe(address);
        // A cluster that has a controller has a majority, however slow its nodes are.
        return [id, result === "slow" && controller < 0 ? "down" : result] as const;
      });
      const results = new Map(await Promise.all(probes));
      const having = (result: ProbeResult) =>
        all.filter((id) => (results.get(id) ?? "down") === result);
      return { down: having("down"), slow: having("slow"), nodes: all.length };
    } catch {
      // No node is reachable, which the command itself will report.
      return { down: [], slow: [], nodes: 0 };
    }
  }

  async #probe(address: string): Promise<ProbeResult> {
    const limits = { connectTimeoutMs: probeMs, requestTimeoutMs: probeMs, retryMs: 0 };
    const probe = new Client({ bootstrap: [address], ...this.#credentials, ...limits });
    try {
      await probe.admin.cluster([]);
      return "reachable";
    } catch (error) {
      const isFailure =
        error instanceof UnreachableError && !(error instanceof ConnectionRejectedError);
      return isFailure && !error.message.includes("timed out") ? "down" : "slow";
    } finally {
      await probe.close();
    }
  }
}
