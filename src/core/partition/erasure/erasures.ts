// Follows the erasures of the partitions that this node leads, from their markers until no file has their
// records (ADRs 415 and 416).
//
//   marker_search.ts    finds markers                     replica_checks.ts   asks the nodes about their files
//   deadlines.ts        when an erasure must be done      bucket_checks.ts    checks the bucket
//
//   log start            erasedTo            last step's end         markedTo          high watermark
//       | erased            | leaving the files     | being deleted      | hidden           |
//
// 1. A pass of the cleaner removes the records, and raises `markedTo`.
// 2. Every node confirms that it has deleted its old chunks and trimmed its log, and the bucket has the result
//    of the pass. The same holds for the topic's delayed records. That adds a step.
// 3. After the step's time, every node confirms that its store has rewritten its segments, and the bucket
//    has lost the replaced objects. That raises `erasedTo`.
//
// The cleaner stores the progress with the prefix, so neither a failover nor a restart repeats a wait.

import { elementAt } from "../../../base/arrays.ts";
import type { Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import {
  type ErasureProgress,
  type ErasureStep,
  hasUnreadableBelow,
} from "../../../contracts/log/prefix.ts";
import {
  type ErasureState,
  erasureStates,
  type PartitionErasure,
} from "../../../contracts/operations/erasures.ts";
import type { HealthReason } from "../../../contracts/operations/health.ts";
import { pluralWithExample } from "../../../text/plural.ts";
import { roughDuration } from "../../../text/units.ts";
import { digestOfKey } from "../../../wire/record_keys.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { Cleaner } from "../compaction/cleaner.ts";
import { dirtyStartOf, unreadableMessageOf } from "../compaction/pass.ts";
import { type Environment, erasureIntervalOf } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { KeyIndexes } from "../keys/key_indexes.ts";
import { type JobError, type LedPartition, Scheduler } from "../scheduler.ts";
import type { RemoteIo } from "../tiered_storage/remote_io.ts";
import type { PartitionTransactions } from "../transactions/transactions.ts";
import { checkCleanup, checkUpload } from "./bucket_checks.ts";
import { deadlineOf, delaySlotOf } from "./deadlines.ts";
import type { Marker, MarkerSearch } from "./marker_search.ts";
import type { ReplicaChecks } from "./replica_checks.ts";

type Logs = ConstructorParameters<typeof Scheduler>[1] & {
  readonly markers: MarkerSearch;
  readonly keyIndexes: KeyIndexes;
  readonly cleaner: Cleaner;
  readonly transactions: PartitionTransactions;
  readonly remote: { readonly io: RemoteIo };
  highWatermarkOf(slot: Slot): number;
};

interface State {
  /** As in `ErasureProgress`. The metadata has them after the cleaner's next commit. */
  erasedTo: number;
  steps: readonly ErasureStep[];
  /** The step that is being confirmed. `delayedTo` is the end of the delay partition after its markers. */
  next: { readonly end: number; delayedTo: number | null } | null;
  /** What the last attempt to add a step, and the last one to complete a step, waited for. */
  deletionWait: string | null;
  filesWait: string | null;
  /** The first marker that is not erased. Without one, there is none below `searchedTo`. */
  oldest: Marker | null;
  searchedTo: number;
  /** Monotonic ms. */
  visitAt: number;
}

type Led = LedPartition & State;

const jobsMax = 4;
/** Bounds the metadata of a partition. Further markers join the last step. */
const stepsMax = 8;
const roundMs = 250;
/** A partition is visited this often per erasure interval, but at least every ten minutes. */
const visits = { perInterval: 20, pauseMsMax: 600_000 };
const confirmationWait = "the confirmation of every node";

export class Erasures implements PartitionFeature {
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #replicas: ReplicaChecks;
  readonly #scheduler: Scheduler<State>;
  #roundAt = 0;

  constructor(env: Environment, logs: Logs, replicas: ReplicaChecks) {
    this.#env = env;
    this.#logs = logs;
    this.#replicas = replicas;
    this.#scheduler = new Scheduler(env, logs);
  }

  onLeadershipLost(slot: Slot): void {
    this.#scheduler.remove(slot);
  }

  /** The cleaner reports each change of an open, erasable partition, so other topics cost nothing. */
  onErasableChange(slot: Slot, topic: Topic): void {
    const { erasedTo = 0, steps = [] } = this.#env.image.prefixOf(slot).erasure ?? {};
    const led = this.#scheduler.led.get(slot);
    // The change may be a pass or an upload.
    if (led !== undefined) led.visitAt = Math.min(led.visitAt, this.#env.now + roundMs);
    else
      this.#scheduler.add(slot, topic, {
        erasedTo,
        steps,
        next: null,
        deletionWait: null,
        filesWait: null,
        oldest: null,
        searchedTo: 0,
        visitAt: 0,
      });
  }

  /** Returns `stored` with what this leader has confirmed since, for the cleaner's next commit. */
  progressOf(slot: Slot, stored: ErasureProgress | null): ErasureProgress {
    const first = { startedAt: Math.floor(this.#env.wall), markedTo: 0, erasedTo: 0, steps: [] };
    const progress: ErasureProgress = stored ?? first;
    const { erasedTo, steps } = this.#scheduler.led.get(slot) ?? progress;
    return { ...progress, erasedTo, steps };
  }

  /** Whether the metadata lacks some of `progressOf`. */
  hasUnstoredProgress(slot: Slot): boolean {
    const led = this.#scheduler.led.get(slot);
    if (led === undefined) return false;
    const stored = this.#env.image.prefixOf(slot).erasure;
    return stored?.erasedTo !== led.erasedTo || stored.steps.at(-1)?.end !== led.steps.at(-1)?.end;
  }

  tick(): void {
    if (this.#scheduler.led.size === 0 || this.#env.image.isLoadingSnapshot) return;
    const { now } = this.#env;
    const scheduler = this.#scheduler;
    if (now >= this.#roundAt) {
      this.#roundAt = now + roundMs;
      for (const led of scheduler.led.values()) if (now >= led.visitAt) scheduler.queue.add(led);
    }
    scheduler.tick();
    while (scheduler.jobCount < jobsMax) {
      const led = scheduler.next();
      if (led === undefined) return;
      const intervalMs = erasureIntervalOf(this.#env, led.topic);
      led.visitAt = now + Math.min(visits.pauseMsMax, intervalMs / visits.perInterval);
      const ignore = (): number => 0;
      const job = { backoffMs: ignore, onFailure: ignore, onEnd: ignore };
      scheduler.start(led, { ...job, steps: this.#visit(led) });
    }
  }

  /** A wait is no failure, and the next visit tries again. */
  *#visit(led: Led): Steps<JobError> {
    led.deletionWait = yield* this.#addStep(led);
    led.filesWait = yield* this.#completeStep(led);
    yield* this.#findOldest(led);
    return null;
  }

  *#addStep(led: Led): Steps<string | null> {
    const { image } = this.#env;
    const { slot, topic } = led;
    const markedTo = image.prefixOf(slot).erasure?.markedTo ?? 0;
    const confirmedTo = led.steps.at(-1)?.end ?? led.erasedTo;
    if (markedTo <= Math.max(confirmedTo, image.logStartOf(slot))) return null;
    const next = (led.next ??= { end: markedTo, delayedTo: null });
    const targets: (readonly [Slot, number])[] = [[slot, next.end]];
    const delaySlot = delaySlotOf(this.#env, topic);
    if (delaySlot !== undefined) {
      // A key's waiting records are canceled before its marker is written.
      next.delayedTo ??= yield* this.#replicas.askLeader(delaySlot, 0);
      const { delayedTo } = next;
      if (delayedTo === null) return "the leader of the topic's delayed records";
      if (dirtyStartOf(this.#env, delaySlot) < delayedTo) {
        yield* this.#replicas.askLeader(delaySlot, delayedTo);
        return "the compaction of the topic's delayed records";
      }
      targets.push([delaySlot, delayedTo]);
    }
    let dueAt = 0;
    for (const [each, end] of targets) {
      const result =
        checkUpload(this.#env, each, end) ?? (yield* this.#replicas.confirm(each, end));
      if (typeof result === "string") return result;
      dueAt = Math.max(dueAt, result);
    }
    const step = { end: next.end, dueAt, metadataIndex: image.index + 1 };
    led.steps = [...led.steps.slice(0, stepsMax - 1), step];
    led.next = null;
    return null;
  }

  *#completeStep(led: Led): Steps<string | null> {
    const [step] = led.steps;
    if (step === undefined || this.#env.wall <= step.dueAt) return null;
    const delaySlot = delaySlotOf(this.#env, led.topic);
    for (const slot of delaySlot === undefined ? [led.slot] : [led.slot, delaySlot]) {
      const result = yield* this.#replicas.confirm(
        slot,
        slot === led.slot ? step.end : 0,
        step.dueAt,
      );
      if (typeof result === "string") return result;
      const wait = yield* checkCleanup(this.#env, this.#logs.remote.io, slot, step.metadataIndex);
      if (wait !== null) return wait;
    }
    led.erasedTo = step.end;
    led.steps = led.steps.slice(1);
    led.visitAt = this.#env.now;
    return null;
  }

  *#findOldest(led: Led): Steps {
    const { slot } = led;
    const from = Math.max(led.erasedTo, led.searchedTo, this.#env.image.logStartOf(slot));
    if (led.oldest !== null && led.oldest.offset >= from) return;
    led.oldest = null;
    const end = this.#logs.highWatermarkOf(slot);
    const found = from < end ? yield* this.#logs.markers.findFirst(slot, from, end) : null;
    if (found === "none") led.searchedTo = end;
    else led.oldest = found;
  }

  /** Has one entry for each key. Returns null if the search must be repeated. */
  *describe(
    slot: Slot,
    keys: readonly Uint8Array[],
    owner: string,
  ): Steps<PartitionErasure[] | null> {
    const { markers, keyIndexes } = this.#logs;
    const led = this.#scheduler.led.get(slot);
    if (keys.length === 0) return [];
    if (led === undefined) return null;
    const start = this.#env.image.logStartOf(slot);
    const end = this.#logs.highWatermarkOf(slot);
    const found = yield* markers.findLast(slot, keys, start, end, owner);
    if (found === null || !keyIndexes.has(slot)) return null;
    const probes = keys.map((key) => ({ digest: digestOfKey(key), bound: end }));
    const hints = found.includes(null)
      ? yield* (yield* keyIndexes.view(slot)).findBefore(probes, start, end, 1)
      : null;
    if (this.#scheduler.led.get(slot) !== led) return null;
    return found.map((marker, i) => {
      if (marker !== null) return this.#describeMarker(led, marker);
      // Unknown must not pass for absent.
      const hasRecords =
        hints === null || hints.from > start || elementAt(hints.offsets, i).length > 0;
      const noMarker = { markerOffset: -1, markerTimestamp: -1, waitsFor: null, deadline: -1 };
      return { ...noMarker, state: erasureStates.indexOf("none"), hasRecords };
    });
  }

  #describeMarker(led: Led, { offset, timestamp }: Marker): PartitionErasure {
    const [state, waitsFor] = this.#stateOf(led, offset);
    return {
      state: erasureStates.indexOf(state),
      markerOffset: offset,
      markerTimestamp: timestamp,
      hasRecords: false,
      waitsFor,
      deadline: deadlineOf(this.#env, led.slot, led.topic, timestamp),
    };
  }

  #stateOf(led: Led, offset: number): [ErasureState, waitsFor: string | null] {
    const { image } = this.#env;
    const { slot } = led;
    const prefix = image.prefixOf(slot);
    if (offset < (prefix.erasure?.erasedTo ?? 0)) return ["erased", null];
    if (offset >= dirtyStartOf(this.#env, slot))
      return offset < this.#logs.transactions.lastStableOf(slot)
        ? ["hidden", this.#passWaitOf(led)]
        : ["none", "the end of a transaction that began before the erasure"];
    if (hasUnreadableBelow(prefix, image.logStartOf(slot), offset))
      return ["hidden", `the cleaner: ${unreadableMessageOf(prefix.unreadableAt)}`];
    if (offset < led.erasedTo) return ["removed", "the controller to store the result"];
    const step = led.steps.find(({ end }) => offset < end);
    if (step === undefined) return ["removed", led.deletionWait ?? confirmationWait];
    if (this.#env.wall > step.dueAt) return ["removed", led.filesWait ?? confirmationWait];
    const time = roughDuration(step.dueAt - this.#env.wall);
    return ["removed", `the nodes to rewrite their segment files, which starts in ${time}`];
  }

  #passWaitOf({ slot }: Led): string {
    const { image } = this.#env;
    const { error = null, progress = null } = this.#logs.cleaner.describe(slot) ?? {};
    if (image.configs.brokerNumber("log.cleaner.threads") === 0)
      return "the cleaner, which log.cleaner.threads=0 has turned off";
    if (error !== null) return `the cleaner, whose last pass failed: ${error}`;
    if (image.localStartOf(slot) > image.logStartOf(slot))
      return "the download of the partition's old records from the bucket";
    return progress === null ? "the cleaner's next pass" : "the cleaner's running pass";
  }

  /** Names the partition whose erasure is furthest past its deadline. */
  problems(): readonly Pick<HealthReason, "code" | "message" | "remedy">[] {
    const { image, wall } = this.#env;
    const overdue = [...this.#scheduler.led.values()].flatMap((led) => {
      const { slot, oldest } = led;
      if (oldest === null || oldest.offset < Math.max(led.erasedTo, image.logStartOf(slot)))
        return [];
      const { deadline, waitsFor } = this.#describeMarker(led, oldest);
      return wall > deadline ? [{ led, deadline, waitsFor }] : [];
    });
    const [first] = overdue.sort((a, b) => a.deadline - b.deadline);
    if (first === undefined) return [];
    const name = `${first.led.topic.name}/${image.slotPartition(first.led.slot)}`;
    const partitions = pluralWithExample(overdue.length, "partition", name);
    const time = roughDuration(wall - first.deadline);
    return [
      {
        code: "erasure-overdue",
        message: `the erasure of a key in ${partitions} was due ${time} ago, and waits for ${first.waitsFor}`,
        remedy: "remove that obstacle, and the erasure continues by itself",
      },
    ];
  }
}
