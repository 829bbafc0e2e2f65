// Runs a restore on the node that received the request. The host checks the bucket and plans the
// metadata entries, and this class commits them. No records are copied.

import type {
  RestoreOptions,
  RestoreReport,
  RestoreStatus,
} from "../../../contracts/host/remote_tasks.ts";
import type { Slot } from "../../../base/ids.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import { encodeMetadata } from "../../../wire/metadata_records.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { ReplicaSizes } from "../replica_sizes.ts";
import { concatBytes } from "../../../base/arrays.ts";
import type { Environment } from "../environment.ts";
import type { RemoteIo } from "./remote_io.ts";

/** The entry that deletes the topics that clients have created; see plan_restore.ts. */
const deletionStep = 1;
/** How long the leaders of those topics have to confirm that they are empty. */
const confirmationTimeoutMs = 10_000;

export class Restore {
  /** Of the last restore that this process started. */
  status: RestoreStatus = { state: "idle" };
  readonly #env: Environment;
  readonly #io: RemoteIo;
  readonly #sizes: ReplicaSizes;

  constructor(env: Environment, io: RemoteIo, sizes: ReplicaSizes) {
    this.#sizes = sizes;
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
    const isNew = image.restoreCount === 0;
    const inUse = isNew ? yield* this.#findRecords([]) : null;
    if (inUse !== null) return inUse;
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
    const conflict = isNew ? yield* this.#findRecords(this.#replacedBy(report)) : null;
    if (conflict !== null || options.dryRun === true) return conflict ?? report;
    for (const [step, entry] of entries.entries()) {
      if (image.restoreCount > 0 && !image.isRestoring) break;
      this.status = { state: "committing", done: step, total: entries.length };
      if (image.restoreState.step > step) continue;
      const records = step === deletionStep ? yield* this.#withDeletions(entry, report) : entry;
      if (typeof records === "string") return records;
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

  /** An internal topic stays if the bucket has nothing for it. */
  #replacedBy({ partitions }: RestoreReport): Topic[] {
    const topics = partitions.flatMap(({ topic: name, bytes }) => {
      const topic = this.#env.image.topicByName(name);
      return topic !== undefined && (bytes > 0 || !topic.internal) ? topic : [];
    });
    return [...new Set(topics)];
  }

  *#withDeletions(entry: Uint8Array, report: RestoreReport): Steps<Uint8Array | string> {
    const replaced = this.#replacedBy(report);
    if (replaced.length === 0) return entry;
    const records = replaced.map(({ id }) => ({ kind: "delete-topic", topicId: id }) as const);
    return (
      (yield* this.#findRecords(replaced)) ?? concatBytes([entry, encodeMetadata(records, 0, 0)])
    );
  }

  /**
   * Returns an error message if a client's topic or one of `replaced` has records. A restore must not
   * delete them, or add users, ACLs and configs to a cluster that is in use. The state of groups does
   * not count: without records, their offsets mean nothing.
   */
  *#findRecords(replaced: readonly Topic[]): Steps<string | null> {
    const { image } = this.#env;
    const isChecked = (topic: Topic): boolean =>
      !topic.internal || (topic.name !== "__consumer_offsets" && replaced.includes(topic));
    if (![...image.topics()].some(isChecked)) return null;
    const remedy = 'check "pyralog cluster" and run the restore again';
    for (const deadline = this.#env.now + confirmationTimeoutMs; ;) {
      const usage =
        [...image.nodes()].find(({ state }) => state !== "active")?.node ??
        (yield* this.#sizes.collect());
      if (typeof usage === "number")
        return `cannot check that the existing topics are empty, because node ${usage} is not active; ${remedy}`;
      const checked = [...image.topics()].filter(isChecked);
      const hasRecords = (slot: Slot): boolean =>
        usage.partitions.has(slot) || image.remoteLogOf(slot).chunks.length > 0;
      const used = checked.find((topic) => [...topic.partitionSlots()].some(hasRecords));
      if (used !== undefined)
        return `topic ${used.name} already has records; stop its producers and delete it, or restore into a new cluster`;
      if (!image.isReplacingTopics) return null;
      const unconfirmed = checked.find(
        (topic) =>
          replaced.includes(topic) &&
          ![...topic.partitionSlots()].every((slot) => usage.frozen.has(slot)),
      );
      if (unconfirmed === undefined) return null;
      if (this.#env.now >= deadline)
        return `the leaders of topic ${unconfirmed.name} did not confirm that it is empty; ${remedy}`;
    }
  }
}
