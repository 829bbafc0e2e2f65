// Keeps the upload of a delay topic from overtaking that of its target (ADR 388). Otherwise:
//
// 1. The bucket has a waiting record.
// 2. The leader delivers the record to the target, and then deletes it from the delay topic.
// 3. The deletion is uploaded, but not yet the delivery. A restore now loses the record.
//
// So before an upload, the gate looks up the ends of the target, whose leaders then upload up to those.

import { elementAt } from "../../../base/arrays.ts";
import type { Slot } from "../../../base/ids.ts";
import { run } from "../../../base/steps.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { Environment } from "../environment.ts";
import type { PartitionEnds } from "../partition_ends.ts";

export interface GatedLogs {
  readonly partitionEnds: PartitionEnds;
  highWatermarkOf(slot: Slot): number;
}

interface Wait {
  /** An end of the delay topic, and the ends that its target had afterward. */
  readonly end: number;
  readonly targetEnds: number[];
  /** Monotonic ms. */
  requestAt: number;
}

/** A leader may have been unavailable, and a new one may have a lower end. */
const requestIntervalMs = 10_000;

/** Belongs to one leadership of a partition. */
export class DelayGate {
  readonly #env: Environment;
  readonly #logs: GatedLogs;
  #limit = 0;
  #wait: Wait | null = null;

  constructor(env: Environment, logs: GatedLogs) {
    this.#env = env;
    this.#logs = logs;
  }

  /** Returns the offset up to which the partition may be uploaded. It rises once an upload `needs` more. */
  limitOf(slot: Slot, { delayTarget }: Topic, needs: number): number {
    const { image, now } = this.#env;
    const target = delayTarget === null ? undefined : image.topicByName(delayTarget);
    if (target === undefined || image.featureLevel < release11Level) return Infinity;
    if (needs <= this.#limit) return this.#limit;
    const slots = [...target.partitionSlots()];
    const wait = (this.#wait ??= {
      end: this.#logs.highWatermarkOf(slot),
      targetEnds: slots.map(() => Infinity),
      requestAt: now,
    });
    const isUploaded = (end: number, partition: number): boolean => {
      const each = elementAt(slots, partition);
      return !image.isUploading(each) || image.remoteEndOf(each) >= end;
    };
    if (wait.targetEnds.every(isUploaded)) {
      this.#limit = wait.end;
      this.#wait = null;
    } else if (now >= wait.requestAt) {
      wait.requestAt = now + requestIntervalMs;
      run(this.#logs.partitionEnds.read(target, { uploads: true }), (ends) => {
        for (const [partition, end] of wait.targetEnds.entries())
          wait.targetEnds[partition] = Math.min(end, elementAt(ends, partition) ?? end);
      });
    }
    return this.#limit;
  }
}
