// Which dead letters of a share group are handled. The consumer group GROUP.redrive stores that (ADR 238).

import { checkResult, fetchCommits, RedriveProgress } from "../../../admin/admin.ts";
import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { redriveGroupSuffix, redriveRetentionMs } from "../../../contracts/log/share.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { commitOffsets } from "../../gateway/groups/requests.ts";
import { problemOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";

export class RedriveCursor {
  readonly group: string;
  readonly #session: Session;
  readonly #topic: Topic;
  readonly #partitions: RedriveProgress[];
  /** The leader epoch in which this node coordinates the group, or null if the cursor is not fenced. */
  #epoch: number | null = null;

  /** `topic` has the dead letters of the share group `queue`. */
  constructor(session: Session, queue: string, topic: Topic) {
    this.group = queue + redriveGroupSuffix;
    this.#session = session;
    this.#topic = topic;
    this.#partitions = Array.from(topic.slots, () => new RedriveProgress());
  }

  of(partition: number): RedriveProgress {
    return elementAt(this.#partitions, partition);
  }

  replace(partition: number, progress: RedriveProgress): void {
    this.#partitions[partition] = progress;
  }

  /** From now on, a save fails unless this node has been the group's coordinator all along. */
  fence(): void {
    this.#epoch = this.#session.gateway.coordinatorEpochOf(this.group);
    this.#checkEpoch();
  }

  /** Adds what is stored. */
  async load(): Promise<void> {
    const ids = this.#partitions.map((_, partition) => ({ topic: this.#topic.name, partition }));
    for (const commit of await fetchCommits(this.#session, this.group, ids))
      this.of(commit.partition).addCommit(commit);
  }

  async save(): Promise<void> {
    const session = this.#session;
    const { group } = this;
    // Without a fence, a redrive on another node may have saved meanwhile.
    if (this.#epoch === null) await this.load();
    this.#checkEpoch();
    const offsets = this.#partitions.map(({ offset, metadata }, partition) => ({
      partition,
      offset,
      metadata,
    }));
    // The router would follow a coordinator that has moved, and overwrite what that has decided.
    const node = this.#epoch === null ? undefined : session.gateway.nodeId;
    const commits = [[this.#topic, offsets]] as const;
    const errorCode = await commitOffsets(session, group, commits, redriveRetentionMs, node);
    checkResult(session, { errorCode }, `group ${group}`);
    this.#checkEpoch();
  }

  #checkEpoch(): void {
    const epoch = this.#epoch;
    if (epoch === null) return;
    if (epoch < 0 || epoch !== this.#session.gateway.coordinatorEpochOf(this.group))
      throw problemOf(ErrorCode.NOT_COORDINATOR, `the coordinator of ${this.group} has moved`);
  }
}
