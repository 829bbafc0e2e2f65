// The data thread's handle to the control thread. Metadata runs in its own Worker, so that a busy
// data thread does not delay heartbeats, and metadata work does not delay records.

import type { NodeId } from "../../../base/ids.ts";
import type { ControlStart, FromControl, Registration, ToControl } from "./control_messages.ts";
import { ExitCode } from "../../process/exit.ts";
import type { ControlPort, Host } from "../host.ts";
import type { Log } from "../../observability/log.ts";
import type { PeerCredentials } from "../../config/security.ts";
import { workerUrl } from "../../runtime/worker_url.ts";

export class ControlThread implements ControlPort {
  readonly #worker = new Worker(workerUrl("control"), {
    name: "pyralog-control",
  });
  /** Messages that arrive before `register`: the metadata replayed from disk. */
  #earlyMessages: FromControl[] = [];
  #onMessage = (received: FromControl): void => void this.#earlyMessages.push(received);
  #onStopped: () => void = () => {};

  constructor() {
    this.#worker.onmessage = (event: MessageEvent<FromControl>) => this.#onMessage(event.data);
    // An uncaught error in the Worker is a bug: the metadata of this process cannot be trusted.
    this.#worker.onerror = (event) => {
      process.stderr.write(`pyralog: bug in the control thread: ${event.message}\n`);
      process.exit(ExitCode.bug);
    };
  }

  /** The thread replays the metadata log, then bootstraps or joins its cluster. */
  start(message: ControlStart): void {
    this.#post(message);
  }

  /** Ends the thread instead of starting it. */
  discard(): void {
    this.#worker.terminate();
  }

  /** Resolves when the node is registered and has applied the metadata up to that point. */
  register(
    registration: Registration,
    host: Host,
    log: Log,
    fail: (code: ExitCode, message: string) => void,
  ): Promise<void> {
    const slices: Uint8Array[] = [];
    return new Promise((resolve) => {
      this.#onMessage = (received) => {
        host.wake();
        switch (received.kind) {
          case "ready":
            return resolve();
          case "metadata-slice":
            return void slices.push(received.batches);
          case "metadata":
            host.applyMetadata(slices.splice(0), received.batches);
            host.peers?.refresh();
            return host.flush();
          case "metadata-copy":
            return host.remote?.onMetadataCopy([...slices.splice(0), received.batches]);
          case "controller-state":
          case "quorum-state":
            return host.input(received);
          case "outcome":
            host.completeProposal(received.request, received.outcome);
            return host.flush();
          case "log":
            return log[received.level](received.event, {
              logger: "kafka.controller",
              ...received.fields,
            });
          case "failed":
            return fail(ExitCode.diskFailed, received.message);
          case "wrong-disk":
            return fail(ExitCode.wrongDisk, received.message);
          case "rejected":
            return fail(ExitCode.usage, received.message);
          case "stopped":
            return this.#onStopped();
        }
      };
      for (const received of this.#earlyMessages) this.#onMessage(received);
      this.#earlyMessages = [];
      this.#post({ kind: "register", registration });
    });
  }

  copyMetadata(): void {
    this.#post({ kind: "copy-metadata" });
  }

  renew(credentials: PeerCredentials): void {
    this.#post({ kind: "renew", credentials });
  }

  isolate(nodes: ReadonlySet<NodeId>): void {
    this.#post({ kind: "isolate", nodes });
  }

  propose(request: number, command: Parameters<ControlPort["propose"]>[1]): void {
    this.#post({ kind: "propose", request, command });
  }

  announceStop(): void {
    this.#post({ kind: "stopping" });
  }

  stop(): Promise<void> {
    return new Promise((resolve) => {
      this.#onStopped = resolve;
      this.#post({ kind: "stop" });
    });
  }

  #post(message: ToControl): void {
    this.#worker.postMessage(message);
  }
}
