// Copies committed offsets, with their metadata.
//
// An offset is capped at the end of the copy: after a failover, a higher one would skip new records.
// It is committed without a leader epoch, because the Java consumer would compare the source's epoch
// with the destination's and reset or stall.

import { type CommittedOffset, fetchOffsets, type GroupSummary, keyOf } from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { IncompleteListError, KafkaError } from "../client/client.ts";
import { commitOffsets } from "../client/internal.ts";
import { mirrorGroup } from "../contracts/operations/mirror.ts";
import { type Cluster, type Clusters, forEachConcurrently, type Selector } from "./cluster.ts";
import type { Log } from "./partition_copy.ts";

/** The destination's log end, by `keyOf` a partition. Offsets of other partitions are not copied. */
export type Ends = ReadonlyMap<string, number>;

/** Unchanged offsets are committed again after this long, so that they do not expire. */
const refreshMs = 3_600_000;

/** Share groups keep no committed offsets. */
export function selectGroups(groups: readonly GroupSummary[], selects: Selector): GroupSummary[] {
  return groups.filter(
    ({ group, type }) => group !== mirrorGroup && type !== "share" && selects(group),
  );
}

export function offsetsOf({ network }: Cluster, group: string, requireStable = false) {
  return network.atCoordinator(group, (node) => fetchOffsets(node, group, null, requireStable));
}

export class GroupOffsets {
  readonly #clusters: Clusters;
  readonly #log: Log;
  /** By group: what this process last wanted the destination to have, and when. */
  readonly #copied = new Map<
    string,
    { offsets: ReadonlyMap<string, CommittedOffset>; at: number }
  >();

  constructor(clusters: Clusters, log: Log) {
    this.#clusters = clusters;
    this.#log = log;
  }

  /** Copies the groups that are available, and then throws the first error. */
  async copyAll(selects: Selector, ends: Ends): Promise<void> {
    const { source } = this.#clusters;
    const errors: unknown[] = [];
    const listed = await source.admin.groups.list().catch((error: unknown) => {
      if (!(error instanceof IncompleteListError)) throw error;
      errors.push(error);
      return error.found;
    });
    const groups = new Set(selectGroups(listed, selects).map(({ group }) => group));
    for (const group of this.#copied.keys()) if (!groups.has(group)) this.#copied.delete(group);
    await forEachConcurrently(groups, (group) =>
      offsetsOf(source, group)
        .then((offsets) => this.copy(group, offsets, ends))
        .catch((error: unknown) => errors.push(error)),
    );
    if (errors.length > 0) throw errors[0];
  }

  async copy(group: string, offsets: readonly CommittedOffset[], ends: Ends): Promise<void> {
    const { destination } = this.#clusters;
    const wanted = new Map<string, CommittedOffset>();
    for (const each of offsets) {
      const end = ends.get(keyOf(each));
      if (end !== undefined)
        wanted.set(keyOf(each), { ...each, offset: Math.min(each.offset, end) });
    }
    const previous = this.#copied.get(group);
    const isFresh = previous !== undefined && performance.now() - previous.at < refreshMs;
    if (wanted.size === 0 || (isFresh && Bun.deepEquals(wanted, previous.offsets))) return;
    const current = new Map(
      (await offsetsOf(destination, group)).map((each) => [keyOf(each), each.offset]),
    );
    // A reset in the source moves the group back, but must not undo what its consumers did here.
    const commits = [...wanted].flatMap(([key, each]) => {
      const ours = current.get(key) ?? -1;
      return each.offset >= ours || ours === previous?.offsets.get(key)?.offset ? [each] : [];
    });
    if (commits.length < wanted.size)
      this.#log(`group ${group} is further ahead in the destination, and keeps those offsets`);
    try {
      if (commits.length > 0)
        await commitOffsets(destination.network, group, commits, { id: "", epoch: -1 });
    } catch (error) {
      if (!(error instanceof KafkaError && error.code === ErrorCode.UNKNOWN_MEMBER_ID)) throw error;
      return this.#log(`group ${group} has members in the destination; its offsets are not copied`);
    }
    this.#copied.set(group, { offsets: wanted, at: performance.now() });
  }
}
