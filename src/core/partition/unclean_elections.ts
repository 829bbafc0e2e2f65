// Requests unclean elections: for operators, and for this node's partitions that have
// unclean.leader.election.enable and cannot fail over (ADR 63).

import { ErrorCode } from "../../base/error_code.ts";
import type { Slot } from "../../base/ids.ts";
import { sealsPerCommandMax } from "../../limits/limits.ts";
import type { CommandResult, PartitionName } from "../../contracts/host/commands.ts";
import { previewUncleanElection } from "../metadata/metadata.ts";
import type { Replicator } from "../replication/replication.ts";
import { type Environment, logPartition } from "./environment.ts";

/** Longer than a restart or a pause usually takes, because waiting loses nothing. */
const delayMs = 30_000;
const sampleMs = 1000;

export class UncleanElections {
  /** Elections that this process has requested and the controller has committed. */
  count = 0;
  readonly #env: Environment;
  /** Counted in samples, so that a pause of this process does not count. */
  #waitedMs = new Map<Slot, number>();
  #sampledAt = 0;
  #isProposing = false;

  constructor(env: Environment) {
    this.#env = env;
  }

  /** `done` gets one result per partition. */
  elect(
    partitions: readonly PartitionName[],
    done: (results: readonly CommandResult[]) => void,
    propose: Environment["propose"] = (...proposal) => this.#env.propose(...proposal),
  ): void {
    const { image } = this.#env;
    propose({ kind: "elect-unclean", partitions }, (outcome) => {
      if (outcome.kind === "rejected") return done(partitions.map(() => outcome.result));
      for (const [i, { topic, partition }] of partitions.entries()) {
        const slot = image.topicById(topic)?.slotOf(partition);
        if (slot === undefined || outcome.partitions[i]?.code !== ErrorCode.NONE) continue;
        this.count += 1;
        const abandoned = image.uncleanElectionOf(slot)?.abandoned.join() ?? "";
        logPartition(this.#env, slot, "warn", "unclean-election", { abandoned });
      }
      done(outcome.partitions);
    });
  }

  tick(replicator: Pick<Replicator, "recoveringSlots">): void {
    const { image, now } = this.#env;
    if (now - this.#sampledAt < sampleMs) return;
    this.#sampledAt = now;
    const before = this.#waitedMs;
    this.#waitedMs = new Map();
    const due: PartitionName[] = [];
    for (const slot of replicator.recoveringSlots()) {
      const topic = image.slotTopic(slot);
      if (topic === undefined) continue;
      const waitedMs = (before.get(slot) ?? -sampleMs) + sampleMs;
      this.#waitedMs.set(slot, waitedMs);
      if (waitedMs < delayMs || !topic.allowsUncleanElection) continue;
      if (
        due.length < sealsPerCommandMax &&
        previewUncleanElection(image, slot).result.code === ErrorCode.NONE
      )
        due.push({ topic: topic.id, partition: image.slotPartition(slot) });
    }
    if (due.length === 0 || this.#isProposing) return;
    this.#isProposing = true;
    this.elect(due, () => (this.#isProposing = false));
  }
}
