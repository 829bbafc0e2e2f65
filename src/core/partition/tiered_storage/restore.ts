// Runs a restore on the node that received the request. The host checks the bucket and plans the
// metadata entries, and this class commits them. No records are copied.

import type {
  RestoreOptions,
  RestoreReport,
  RestoreStatus,
} from "../../../contracts/host/remote_tasks.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import type { Environment } from "../environment.ts";
import type { RemoteIo } from "./remote_io.ts";

export class Restore {
  /** Of the last restore that this process started. */
  status: RestoreStatus = { state: "idle" };
  readonly #env: Environment;
  readonly #io: RemoteIo;

  constructor(env: Environment, io: RemoteIo) {
    this.#env = env;
    this.#io = io;
  }

  /** Starts or resumes a restore. Returns false if one is running. */
  start(options: RestoreOptions): boolean {
    if ("done" in this.status) return false;
    this.status = { state: "checking", done: 0, total: 0 };
    run(this.#run(options), (result) => {
      this.status =
        typeof result === "string"
          ? { state: "failed", error: result }
          : { state: "completed", report: result };
    });
    return true;
  }

  *#run(options: RestoreOptions): Steps<RestoreReport | string> {
    const { image, metadataBarrier } = this.#env;
    const unavailable =
      'the controller is unavailable; check "pyralog cluster" and run the restore again';
    if (!(yield* waitFor<boolean>((done) => metadataBarrier.wait(done)))) return unavailable;
    const opened = yield* this.#io.run({ kind: "open-restore", options });
    if (opened.kind === "error") return opened.message;
    for (;;) {
      const checked = yield* this.#io.run({ kind: "check-restore" });
      if (checked.kind === "error") return checked.message;
      this.status = { state: "checking", done: checked.found, total: checked.total };
      if (checked.isDone) break;
    }
    const planned = yield* this.#io.run({ kind: "plan-restore" });
    if (planned.kind === "error") return planned.message;
    const { entries, report } = planned;
    if (options.dryRun === true) return report;
    for (const [step, records] of entries.entries()) {
      this.status = { state: "committing", done: step, total: entries.length };
      if (image.restoreState.step <= step)
        yield* waitFor((done) => this.#env.propose({ kind: "restore", records }, done));
      if (image.restoreState.step <= step) return unavailable;
    }
    const { from, snapshot } = report;
    if (image.restoreState.snapshot !== snapshot || image.restoreState.ancestors.at(-1) !== from)
      return "another restore started first; run the command again to see its result";
    for (const { topic, partition, bytes } of report.partitions) {
      const slot = image.topicByName(topic)?.slotOf(partition);
      if (bytes > 0 && (slot === undefined || image.remoteLogOf(slot).restoredEnds.length === 0))
        return `a client created or deleted topic ${topic}; restore into a new cluster that no client uses`;
    }
    this.#env.effects.log("info", "restored", {
      from,
      snapshot,
      partitions: report.partitions.length,
    });
    return report;
  }
}
