// Runs the nodes of a machine as child processes (ADR 94). It has no data and no listeners: it
// restarts a node that exits, and relays signals, readiness and metrics.
//
// The machine stops when it gets a signal, when a node is shut down, when no node is left running, or
// when a node cannot start for a reason that only the operator can fix.

import { exponentialBackoffMs } from "../../base/backoff.ts";
import type {
  StopCause,
  SupervisedMessage,
  SupervisorMessage,
} from "../../contracts/operations/supervision.ts";
import { NodeProcess } from "../../supervision/supervision.ts";
import type { Config } from "../config/config.ts";
import { positionVariable } from "../config/machine.ts";
import { createLog, type NodeLog } from "../observability/log.ts";
import { ExitCode } from "../process/exit.ts";
import type { Signals } from "../process/signals.ts";

/** Doubles with each failure, and starts over once the node has run for the longest delay. */
const restartDelayMs = { min: 1000, max: 30_000 };
/** Unlike the codes of a bad disk, these are no reason to go on with the other nodes. */
const setupErrors: readonly number[] = [
  ExitCode.usage,
  ExitCode.locked,
  ExitCode.bind,
  ExitCode.library,
];

interface Child {
  readonly node: number;
  readonly index: number;
  /** Null while the node waits for its restart. */
  process: NodeProcess | null;
  /** Why the node is not ready. Null until its current process serves requests. */
  reasons: readonly string[] | null;
  hasEverServed: boolean;
  /** The exits since it last ran for `restartDelayMs.max`. */
  exitCount: number;
}

/** Runs `command` once for each node until the machine stops, and returns the exit code. */
export async function supervise(
  config: Config,
  command: readonly string[],
  signals: Signals,
): Promise<number> {
  const log = createLog(config.observability.log_level);
  const supervisor = new Supervisor(config, command, log);
  void signals.stopRequested.then(() => supervisor.stop("signal"));
  signals.onReload(() => supervisor.broadcast({ kind: "reload" }));
  // The channel of `pyralog dev`.
  if (process.send !== undefined) process.on("disconnect", () => supervisor.stop("signal"));
  const code = await supervisor.stopped.promise;
  await log.last("machine-stopped");
  return code;
}

class Supervisor {
  readonly stopped = Promise.withResolvers<number>();
  readonly #children: readonly Child[];
  readonly #command: readonly string[];
  readonly #env: Readonly<Record<string, string | undefined>>;
  readonly #log: NodeLog;
  #isStopping = false;
  #exitCode: number = ExitCode.ok;

  constructor(config: Config, command: readonly string[], log: NodeLog) {
    this.#command = command;
    this.#log = log;
    // The operator did not ask for a peer port, so no other local process may use it.
    const needsSecret =
      config.server.peer_addr === null && config.peerCredentials.secrets.length === 0;
    const secret = crypto.getRandomValues(new Uint8Array(32)).toHex();
    this.#env = { ...process.env, ...(needsSecret && { PYRALOG_CLUSTER_SECRET: secret }) };
    this.#children = config.machineNodes.map(({ id }, index) => ({
      node: id,
      index,
      process: null,
      reasons: null,
      hasEverServed: false,
      exitCount: 0,
    }));
    for (const child of this.#children) this.#start(child);
  }

  stop(cause: StopCause): void {
    if (this.#isStopping) return;
    this.#isStopping = true;
    this.broadcast({ kind: "stop", cause });
  }

  broadcast(message: SupervisorMessage): void {
    for (const child of this.#children) child.process?.send(message);
  }

  #start(child: Child): void {
    if (this.#isStopping) return;
    const startedAt = performance.now();
    child.process = new NodeProcess(child.node, {
      command: this.#command,
      env: { ...this.#env, [positionVariable]: `${child.index}/${this.#children.length}` },
      onMessage: (message) => this.#onMessage(child, message),
      onExit: (code) => {
        this.#onExit(child, code, performance.now() - startedAt);
        return `exited with ${code}`;
      },
    });
    this.#log.info("node-started", { node: child.node, pid: child.process.child.pid });
    this.#publishStatuses();
  }

  #onMessage(child: Child, message: SupervisedMessage): void {
    const [first, ...others] = this.#children;
    switch (message.kind) {
      case "ready":
      case "response":
        return;
      case "readiness":
        if (child.process === null) return;
        child.reasons = message.reasons;
        child.hasEverServed = true;
        return this.#publishStatuses();
      case "shut-down":
        return this.stop("api");
      case "scrape-others":
        for (const other of others)
          if (other.reasons !== null) other.process?.send({ kind: "scrape" });
          else first?.process?.send({ kind: "scraped", node: other.node, text: null });
        return;
      case "metrics":
        return first?.process?.send({ kind: "scraped", node: child.node, text: message.text });
    }
  }

  #onExit(child: Child, code: number, uptimeMs: number): void {
    child.process = null;
    child.reasons = null;
    const isLast = this.#children.every(({ process }) => process === null);
    const isSetupError = !child.hasEverServed && setupErrors.includes(code);
    if (this.#isStopping || isLast || isSetupError) {
      this.#exitCode ||= code;
      this.stop("signal");
      if (isLast) this.stopped.resolve(this.#exitCode);
      return;
    }
    const { min, max } = restartDelayMs;
    if (uptimeMs >= max) child.exitCount = 0;
    const restartMs = exponentialBackoffMs(min, child.exitCount++, max);
    this.#log.error("node-exited", { node: child.node, code, restartMs });
    setTimeout(() => this.#start(child), restartMs);
    this.#publishStatuses();
  }

  #publishStatuses(): void {
    const [first, ...others] = this.#children;
    const statuses = others.map(({ node, process, reasons }) => ({
      node,
      isRunning: process !== null && reasons !== null,
      reasons: reasons ?? [process === null ? "it has exited; see the log" : "it is starting"],
    }));
    first?.process?.send({ kind: "statuses", statuses });
  }
}
