// Saves the nodes' logs, and checks them and the nodes' exit codes in every run.

import { ok } from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import type { Child } from "../harness/process/child.ts";
import { secret } from "../harness/servers/object_stores.ts";
import type { Fixture } from "./workload.ts";

/** After SIGTERM and SIGKILL. */
const expectedExitCodes = [0, 137];
const forbiddenTexts = ['"node-exited"', "bucket-conflict", "worker crashed", secret];

export class Monitor {
  readonly #fixture: Fixture;
  /** How much of each process's log has been read. Infinity once it is complete. */
  readonly #positions = new Map<Child, number>();
  readonly #eventCounts: Record<string, number> = {};
  readonly #failures: string[] = [];

  constructor(fixture: Fixture) {
    this.#fixture = fixture;
    fixture.tasks.repeat("the monitor", 1000, () => this.#check());
    fixture.cleanup.defer(() => this.#readAll());
  }

  async #check(): Promise<void> {
    await this.#readAll();
    ok(this.#failures.length === 0, this.#failures.slice(0, 3).join("\n"));
  }

  async #readAll(): Promise<void> {
    const { all, removed } = this.#fixture.members;
    for (const { id, server } of [...all, ...removed])
      for (const child of server.runs) await this.#read(id, child);
  }

  async #read(id: number, child: Child): Promise<void> {
    const { plan, logFolder } = this.#fixture;
    const position = this.#positions.get(child) ?? 0;
    if (position === Infinity) return;
    const log = child.log();
    const end = log.lastIndexOf("\n") + 1;
    this.#positions.set(child, child.running ? end : Infinity);
    const text = log.slice(position, end);
    appendFileSync(join(logFolder, `node-${id}.log`), text);
    for (const line of text.split("\n")) {
      if (forbiddenTexts.some((each) => line.includes(each)) || plan.forbiddenLogs?.test(line))
        this.#failures.push(`node ${id} logged ${line}`);
      const event = /^\{"level":"(warn|error)".*"event":"(.*?)"/.exec(line)?.slice(1).join(" ");
      if (event !== undefined) this.#eventCounts[event] = (this.#eventCounts[event] ?? 0) + 1;
    }
    if (!child.running && !expectedExitCodes.includes(await child.exited))
      this.#failures.push(`node ${id} exited with ${await child.exited}:\n${log.slice(-3000)}`);
  }

  /** Returns a summary. */
  async finish(): Promise<string> {
    await this.#check();
    return `logged: ${JSON.stringify(this.#eventCounts)}`;
  }
}
