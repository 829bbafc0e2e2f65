// Completes the queues whose stored state lacks what a declaration sets today. The coordinator examines
// each shard once after loading it, and again after a failure (ADR 265).
//
// - A group without a time of creation gets a hold if a client has declared it, which its configs show. That
//   happens once, so no later change of the configs can earn a hold.
// - A dead-letter topic gets the names of the topics whose jobs it may hold already.

import { ErrorCode } from "../../../base/error_code.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import { QueueConfig } from "../../../contracts/log/share.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import type { Shard } from "../../coordinator/coordinator.ts";
import { ConfigResource, holdOperations, type Topic } from "../../metadata/metadata.ts";
import { addSource, alterTopic } from "../dead_letter_topic.ts";
import type { ShareHost } from "../share_host.ts";

const intervalMs = 1000;

export class OldQueues {
  readonly #host: ShareHost;
  /** The shards that have been examined, or are being examined. */
  readonly #started = new WeakSet<Shard>();
  #nextAt = 0;

  constructor(host: ShareHost) {
    this.#host = host;
  }

  tick(): void {
    const { groups, now } = this.#host;
    if (now < this.#nextAt) return;
    this.#nextAt = now + intervalMs;
    for (const shard of groups.loadedShards) {
      if (this.#started.has(shard)) continue;
      this.#started.add(shard);
      run(this.#examine(shard), (isDone) => isDone || this.#started.delete(shard));
    }
  }

  *#examine({ shares }: Shard): Steps<boolean> {
    const { image } = this.#host;
    let isDone = true;
    for (const { id, createdAt, usedAt, partitions } of [...shares.byId.values()]) {
      const topics = [...partitions.keys()].flatMap((each) => image.topicById(each) ?? []);
      const letters = image.topicByName(image.configs.shareRules(id).deadLetterTopic);
      if (letters?.configs.acceptsDeadLetters)
        for (const topic of topics)
          if ((yield* addSource(this.#host, nodeOwner, letters, topic)) !== null) isDone = false;
      // A group with a time of last use has had a hold.
      const getsHold = usedAt === 0 && this.#wasDeclaredByClient(id);
      if (createdAt === 0 && !(yield* this.#adopt(id, getsHold ? topics : []))) isDone = false;
    }
    return isDone;
  }

  /** A declaration by the node also sets the acquire mode, and has set the hold if its caller could. */
  #wasDeclaredByClient(group: string): boolean {
    const own = this.#host.image.configs.of(ConfigResource.group, group);
    const { offsetReset, deadLetterTopic, copiesRecords, backoffMs, acquireMode } = QueueConfig;
    const declared = [offsetReset, deadLetterTopic, copiesRecords, backoffMs];
    return declared.every((name) => own.has(name)) && !own.has(acquireMode);
  }

  /** Sets the group's holds in the topics, and marks it as examined. Returns false if that fails. */
  *#adopt(id: string, topics: readonly Topic[]): Steps<boolean> {
    const { effects, groups } = this.#host;
    for (const { name } of topics) {
      const operations = holdOperations("append", id, ["declared"]);
      if ((yield* alterTopic(this.#host, nodeOwner, name, operations)) !== null) return false;
      effects.log("info", "queue-hold-added", { group: id, topic: name });
    }
    const code = yield* waitFor<number>((done) =>
      groups.execute(
        id,
        ({ shares }, operation) => {
          groups.recordUse(shares, operation, id, topics.length > 0);
          const group = shares.byId.get(id);
          if (group?.createdAt === 0) shares.update(operation, group, { createdAt: 1 });
        },
        done,
      ),
    );
    return code === ErrorCode.NONE;
  }
}
