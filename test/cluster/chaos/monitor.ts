// Saves the nodes' logs, and checks them and the nodes' exit codes in every run. Reports each fence
// that no fault explains. That fails no run, because it depends on the speed of the machine.

import { ok } from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import type { Child } from "../../harness/process/child.ts";
import { secret } from "../../harness/servers/object_stores.ts";
import type { Member } from "./cluster/members.ts";
import { report } from "./tasks.ts";
import type { Fixture } from "./workload.ts";

/** After SIGTERM and SIGKILL. */
const expectedExitCodes = [0, 137];
const forbiddenTexts = ['"node-exited"', "bucket-conflict", "worker crashed", secret];

/** After a fault, TCP may wait this long before it retransmits. */
const aftermathMs = 3000;

export class Monitor {
  readonly #fixture: Fixture;
  /** How much of each process's log has been read. Infinity once it is complete. */
  readonly #positions = new Map<Child, number>();
  readonly #eventCounts: Record<string, number> = {};
  readonly #failures: string[] = [];
  /** When faults have kept heartbeats from arriving, in Unix ms. */
  readonly #silences: { nodes: readonly number[]; from: number; to: number }[] = [];
  #unexplainedFenceCount = 0;

  constructor(fixture: Fixture) {
    this.#fixture = fixture;
    fixture.tasks.repeat("the monitor", 1000, () => this.#check());
    fixture.cleanup.defer(() => this.#readAll());
  }

  /** Accepts fences of these machines from `from`, in Unix ms, until `onHealed`. */
  expectSilence(members: readonly Member[], from: number): void {
    this.#silences.push({ nodes: members.flatMap(({ nodes }) => nodes), from, to: Infinity });
  }

  onHealed(): void {
    for (const each of this.#silences) each.to = Math.min(each.to, Date.now() + aftermathMs);
  }

  #onFence(line: string): void {
    const { node, reason, time } = JSON.parse(line);
    // The process has exited, and its exit code is checked.
    if (reason === "connection refused") return;
    const at = new Date(time).getTime();
    if (
      this.#silences.some(({ nodes, from, to }) => nodes.includes(node) && from <= at && at <= to)
    )
      return;
    this.#unexplainedFenceCount += 1;
    report(`  no fault explains this fence: ${line}`);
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
      if (event === "warn node-fenced") this.#onFence(line);
      if (event !== undefined) this.#eventCounts[event] = (this.#eventCounts[event] ?? 0) + 1;
    }
    if (!child.running && !expectedExitCodes.includes(await child.exited))
      this.#failures.push(`node ${id} exited with ${await child.exited}:\n${log.slice(-3000)}`);
  }

  /** Returns a summary. */
  async finish(): Promise<string> {
    await this.#check();
    return `unexplained fences: ${this.#unexplainedFenceCount}; logged: ${JSON.stringify(this.#eventCounts)}`;
  }
}
