// The control thread as the data thread sees it: a Worker that runs the metadata, so that slow data
// never looks like a dead node, nor the reverse.

import type { NodeId } from "../../base/ids.ts";
import type { ControlStart, FromControl, Registration, ToControl } from "./control_messages.ts";
import { ExitCode } from "../lifecycle/exit.ts";
import type { ControlPort, Host } from "../host.ts";
import type { Log } from "../observability/log.ts";

export class ControlThread implements ControlPort {
  readonly #worker = new Worker(new URL("../workers/control.ts", import.meta.url).href);
  /** What it tells before there is a node to hear it: the metadata on disk, once. */
  #early: FromControl[] = [];
  #hear = (told: FromControl): void => void this.#early.push(told);
  #stopped: () => void = () => {};

  constructor() {
    this.#worker.onmessage = (event: MessageEvent<FromControl>) => this.#hear(event.data);
    // An uncaught error in the Worker is a bug: the metadata of this process cannot be trusted.
    this.#worker.onerror = (event) => {
      process.stderr.write(`pyralog: bug in the control thread: ${event.message}\n`);
      process.exit(ExitCode.bug);
    };
  }

  /** It reads the metadata, and founds or finds its cluster. */
  start(message: ControlStart): void {
    this.#tell(message);
  }

  /** Resolved when the node is registered, with all metadata until then. */
  register(
    registration: Registration,
    host: Host,
    log: Log,
    fail: (code: ExitCode, message: string) => void,
  ): Promise<void> {
    return new Promise((resolve) => {
      this.#hear = (told) => {
        host.work();
        switch (told.kind) {
          case "ready":
            return resolve();
          case "metadata":
            host.input({ kind: "metadata", batches: told.batches });
            host.company?.refresh();
            return host.flush();
          case "controller-state":
            return host.input(told);
          case "outcome":
            host.proposed(told.request, told.outcome);
            return host.flush();
          case "log":
            return log[told.level](told.event, { ...told.fields, logger: "kafka.controller" });
          case "failed":
            return fail(ExitCode.diskFailed, told.message);
          case "refused":
            return fail(ExitCode.usage, told.message);
          case "stopped":
            return this.#stopped();
        }
      };
      for (const told of this.#early) this.#hear(told);
      this.#early = [];
      this.#tell({ kind: "register", registration });
    });
  }

  cut(nodes: ReadonlySet<NodeId>): void {
    this.#tell({ kind: "cut", nodes });
  }

  propose(request: number, command: Parameters<ControlPort["propose"]>[1]): void {
    this.#tell({ kind: "propose", request, command });
  }

  stop(): Promise<void> {
    return new Promise((resolve) => {
      this.#stopped = resolve;
      this.#tell({ kind: "stop" });
    });
  }

  #tell(message: ToControl): void {
    this.#worker.postMessage(message);
  }
}
