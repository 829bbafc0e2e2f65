// The progress of a share group's redrives, which the consumer group GROUP.redrive stores (ADR 238).

import { checkResult, fetchCommits, RedriveProgress } from "../../admin/admin.ts";
import { elementAt } from "../../base/arrays.ts";
import { redriveGroupSuffix, redriveRetentionMs } from "../../contracts/log/share.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { awaitCoordinator, commitOffsets } from "../gateway/groups/requests.ts";
import { Problem } from "../gateway/problems.ts";
import type { Session } from "../gateway/session.ts";

/** One more run takes at most this many characters, with the prefix. */
const entryCharsMax = 32;

export class RedriveCursor {
  readonly #session: Session;
  readonly #group: string;
  readonly #topic: Topic;
  readonly #partitions: readonly RedriveProgress[];

  /** `topic` has the dead letters of the share group `queue`. */
  constructor(session: Session, queue: string, topic: Topic) {
    this.#session = session;
    this.#group = queue + redriveGroupSuffix;
    this.#topic = topic;
    this.#partitions = Array.from(topic.slots, () => new RedriveProgress());
  }

  of(partition: number): RedriveProgress {
    return elementAt(this.#partitions, partition);
  }

  async load(): Promise<void> {
    this.#session.authorize("Read", "Group", this.#group);
    await awaitCoordinator(this.#session, this.#group);
    await this.#merge();
  }

  /** Whether the partition's progress can record one more dead letter out of order. */
  hasRoom(partition: number): boolean {
    const charsMax = this.#session.gateway.offsetMetadataCharsMax;
    return this.of(partition).metadata.length + entryCharsMax <= charsMax;
  }

  checkRoom(partition: number): void {
    if (this.hasRoom(partition)) return;
    throw new Problem(
      "rejected",
      `too many dead letters of ${this.#topic.name}/${partition} were sent back singly. Redrive or trim the older ones first, or raise offset.metadata.max.bytes.`,
    );
  }

  /** A redrive on another node may have saved meanwhile. */
  async save(): Promise<void> {
    await this.#merge();
    const session = this.#session;
    const group = this.#group;
    const offsets = this.#partitions.map(({ offset, metadata }, partition) => ({
      partition,
      offset,
      metadata,
    }));
    const errorCode = await commitOffsets(
      session,
      group,
      [[this.#topic, offsets]],
      redriveRetentionMs,
    );
    checkResult(session, { errorCode }, `group ${group}`);
  }

  async #merge(): Promise<void> {
    const ids = this.#partitions.map((_, partition) => ({ topic: this.#topic.name, partition }));
    for (const commit of await fetchCommits(this.#session, this.#group, ids))
      this.of(commit.partition).addCommit(commit);
  }
}
