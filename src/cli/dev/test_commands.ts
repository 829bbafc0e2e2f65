// The commands that a test sends to its cluster. docs/reference/test_cluster.md is their contract.

import { mkdtempSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { ErrorCode } from "../../base/error_code.ts";
import type { FailureEffect, InjectedFailure } from "../../contracts/operations/supervision.ts";
import { nearest } from "../../text/suggestion.ts";
import { clientProperties } from "./client_properties.ts";
import { parseGroup, parseInteger, parseTopic, wordsOf } from "./cluster_options.ts";
import { act, type Action, actions, type DevNodes } from "./nodes.ts";

type Words = readonly string[];
type Handler = (words: Words) => Promise<void> | Words;

const int16Max = 2 ** 15 - 1;
const int32Max = 2 ** 31 - 1;

function parseErrorCode(text = ""): number {
  if (/^\d+$/.test(text)) return parseInteger("the error code", text, int16Max);
  const code = Object.entries(ErrorCode).find(([name]) => name === text)?.[1];
  if (code !== undefined && code !== ErrorCode.NONE) return code;
  const example = (code ?? nearest(text, Object.keys(ErrorCode))) || "NOT_ENOUGH_REPLICAS";
  throw new Error(`unknown error "${text}"; give its number, or a name such as ${example}`);
}

function remainingOf({ count, directory }: InjectedFailure): number {
  return count - readdirSync(directory).length;
}

export class TestCommands {
  readonly #nodes: DevNodes;
  #failures: readonly InjectedFailure[] = [];
  readonly #handlers: Readonly<Record<string, Handler>> = {
    "client-properties": ([format = "", user]) =>
      Object.entries(clientProperties(this.#nodes, format, user)).map((each) => each.join("=")),
    "create-topic": (words) =>
      this.#nodes.change({ kind: "create-topic", topic: parseTopic(words) }),
    "configure-group": (words) => this.#nodes.setUp({ groups: [parseGroup(words)] }),
    reset: () => this.#reset(),
    "set-up": () => this.#nodes.setUp({ ...this.#nodes.options.setup, users: [], acls: [] }),
    "fail-requests": ([api, error, count]) =>
      this.#inject(api, count, { kind: "error", code: parseErrorCode(error) }),
    "delay-requests": ([api, ms, count]) =>
      this.#inject(api, count, { kind: "delay", ms: parseInteger("the delay", ms, int32Max) }),
    "lose-responses": ([api, count]) => this.#inject(api, count, { kind: "lost-response" }),
    "pending-failures": () => [
      String(this.#failures.reduce((sum, failure) => sum + remainingOf(failure), 0)),
    ],
    "clear-failures": () => this.#setFailures([]),
    ...Object.fromEntries(
      actions.map((action) => [action, ([node]: Words) => this.#act(action, Number(node))]),
    ),
  };

  constructor(nodes: DevNodes) {
    this.#nodes = nodes;
  }

  /** Returns the fields of the response. */
  async execute(line: string): Promise<Words> {
    const [verb = "", ...words] = wordsOf(line);
    const verbs = Object.keys(this.#handlers);
    if (!verbs.includes(verb))
      throw new Error(`unknown command "${verb}"; use ${verbs.join(", ")}`);
    return (await this.#handlers[verb]?.(words)) ?? [];
  }

  async #act(action: Action, node: number): Promise<void> {
    const problem = await act(this.#nodes, action, node);
    if (problem !== null) throw new Error(problem);
    // Without a majority no node becomes ready, until the test starts another one.
    if ((action !== "start" && action !== "resume") || !this.#nodes.hasMajority) return;
    await this.#nodes.awaitCluster();
    await this.#setFailures(this.#failures);
  }

  async #reset(): Promise<void> {
    const nodes = this.#nodes;
    for (const { node, state } of nodes.view())
      if (state === "paused") nodes.resume(node);
      else nodes.start(node);
    await nodes.awaitCluster();
    await this.#setFailures([]);
    await nodes.change({ kind: "reset" });
  }

  #inject(api = "", countText = "1", effect: FailureEffect): Promise<void> {
    const count = parseInteger("the count", countText, int32Max);
    // A node has to validate the API.
    this.#nodes.requireMajority();
    const directory = mkdtempSync(join(this.#nodes.directory, "failure-"));
    const pending = this.#failures.filter((failure) => remainingOf(failure) > 0);
    return this.#setFailures([...pending, { api, count, effect, directory }]);
  }

  async #setFailures(failures: readonly InjectedFailure[]): Promise<void> {
    await this.#nodes.broadcast({ kind: "inject", failures });
    this.#failures = failures;
  }
}
