// The supervisor's end of the IPC channel to one node process.

import type {
  SupervisedMessage,
  SupervisorMessage,
  SupervisorRequest,
} from "../../contracts/operations/supervision.ts";
import { CommandError, CommandExit } from "../command_error.ts";

const timeoutMs = 60_000;

export class NodeChannel {
  isReady = false;
  readonly #node: number;
  readonly #send: (message: SupervisorMessage) => void;
  /** Each promise here resolves with a problem, or with null on success. */
  readonly #ready = Promise.withResolvers<string | null>();
  readonly #pending = new Map<number, (problem: string | null) => void>();
  #exitReason: string | null = null;
  #nextId = 0;

  constructor(node: number, send: (message: SupervisorMessage) => void) {
    this.#node = node;
    this.#send = send;
  }

  onMessage(message: SupervisedMessage): void {
    if (message.kind === "response") return this.#pending.get(message.id)?.(message.problem);
    this.isReady = true;
    this.#ready.resolve(null);
  }

  onExit(reason: string): void {
    this.#exitReason = `node ${this.#node} ${reason}`;
    for (const resolve of [this.#ready.resolve, ...this.#pending.values()])
      resolve(this.#exitReason);
  }

  awaitReady(): Promise<void> {
    return this.#wait(this.#ready.promise, "become ready");
  }

  async request(request: SupervisorRequest): Promise<void> {
    await this.awaitReady();
    const id = (this.#nextId += 1);
    const { promise, resolve } = Promise.withResolvers<string | null>();
    this.#pending.set(id, resolve);
    if (this.#exitReason === null) this.#send({ kind: "request", id, request });
    else resolve(this.#exitReason);
    await this.#wait(promise, `complete ${request.kind}`).finally(() => this.#pending.delete(id));
  }

  async #wait(outcome: Promise<string | null>, what: string): Promise<void> {
    const timeout = Promise.withResolvers<string>();
    const message = `node ${this.#node} did not ${what} within ${timeoutMs / 1000} s; see its log`;
    const timer = setTimeout(timeout.resolve, timeoutMs, message);
    const problem = await Promise.race([outcome, timeout.promise]);
    clearTimeout(timer);
    if (problem !== null) throw new CommandError(CommandExit.failed, problem);
  }
}
