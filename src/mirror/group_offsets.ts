// Copies committed offsets, with their metadata. While a topic is mirrored, the source's offsets replace
// the destination's, also if they are lower: keeping a higher one could skip records.
//
// An offset is capped at the end of the copy: after a failover, a higher one would skip new records.
// It is committed without a leader epoch, because the Java consumer would compare the source's epoch
// with the destination's and reset or stall.

import { type CommittedOffset, fetchOffsets, type GroupSummary, keyOf } from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { NameMap, NameSet } from "../base/name_map.ts";
import { IncompleteListError, KafkaError } from "../client/client.ts";
import { commitOffsets } from "../client/internal.ts";
import { mirrorGroup } from "../contracts/operations/mirror.ts";
import { plural } from "../text/plural.ts";
import { type Cluster, type Clusters, forEachConcurrently, type Selector } from "./cluster.ts";
import type { Log } from "./partition_copy.ts";

/** The destination's log end, by `keyOf` a partition. Offsets of other partitions are not copied. */
export type Ends = ReadonlyMap<string, number>;

/** Unchanged offsets are committed again after this long, in case a consumer has moved them. */
const refreshMs = 60_000;

/** Selects no group, and so needs no permission for them. */
export const noGroups: Selector = () => false;

/**
 * ListGroups omits what the user may not describe. Returns a warning if that can have happened, which
 * is an error if it has left no group.
 */
export async function findHiddenGroups(source: Cluster, selects: Selector) {
  if (selects === noGroups) return null;
  const request = { groups: [crypto.randomUUID()], includeAuthorizedOperations: false };
  const { groups } = await source.atAnyNode((node) => node.call("DescribeGroups", request));
  if (groups[0]?.errorCode !== ErrorCode.GROUP_AUTHORIZATION_FAILED) return null;
  const { length } = selectGroups(await source.admin.groups.list(), selects);
  return {
    level: length === 0 ? "error" : "warning",
    message: `the source's user may not describe every group, and sees ${plural(length, "group")}; the others lose their offsets unless you grant Describe on them${length === 0 ? ". If there are none, use --no-groups" : ""}`,
  } as const;
}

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
  /** By group: what this process last committed, and when. */
  readonly #copied = new NameMap<string, { offsets: readonly CommittedOffset[]; at: number }>();

  constructor(clusters: Clusters, log: Log) {
    this.#clusters = clusters;
    this.#log = log;
  }

  /**
   * Copies the groups that are available, and then throws the first error. Offsets are fetched by topic
   * name, so `findEnds` runs afterward and must leave out the topics that have been replaced.
   */
  async copyAll(selects: Selector, findEnds: () => Promise<Ends>): Promise<void> {
    const { source } = this.#clusters;
    const errors: unknown[] = [];
    const listed = await source.admin.groups.list().catch((error: unknown) => {
      if (!(error instanceof IncompleteListError)) throw error;
      errors.push(error);
      return error.found;
    });
    const groups = new NameSet(selectGroups(listed, selects).map(({ group }) => group));
    for (const group of this.#copied.keys()) if (!groups.has(group)) this.#copied.delete(group);
    const fetched = new NameMap<string, CommittedOffset[]>();
    const onError = (error: unknown) => errors.push(error);
    await forEachConcurrently(groups, (group) =>
      offsetsOf(source, group).then((offsets) => fetched.set(group, offsets), onError),
    );
    const ends = fetched.size > 0 ? await findEnds() : new NameMap<string, number>();
    await forEachConcurrently(fetched, ([group, offsets]) =>
      this.copy(group, offsets, ends).then((reason) => reason && this.#log(reason), onError),
    );
    if (errors.length > 0) throw errors[0];
  }

  /** Returns why the destination does not have the offsets now, or null. */
  async copy(
    group: string,
    offsets: readonly CommittedOffset[],
    ends: Ends,
  ): Promise<string | null> {
    const { source, destination } = this.#clusters;
    const wanted = offsets.flatMap((each) => {
      const end = ends.get(keyOf(each));
      return end === undefined ? [] : [{ ...each, offset: Math.min(each.offset, end) }];
    });
    const previous = this.#copied.get(group);
    const isFresh = previous !== undefined && performance.now() - previous.at < refreshMs;
    if (wanted.length === 0 || (isFresh && Bun.deepEquals(wanted, previous.offsets))) return null;
    // A promotion or a second mirror may have copied later offsets since these were fetched.
    const current = await offsetsByKey(destination, group);
    const lowered = wanted.filter((each) => each.offset < (current.get(keyOf(each)) ?? -1));
    const latest = lowered.length > 0 ? await offsetsByKey(source, group) : current;
    if (lowered.map(keyOf).some((key) => (latest.get(key) ?? -1) >= (current.get(key) ?? -1)))
      return `group ${group} has moved in the source while it was copied`;
    try {
      await commitOffsets(destination.network, group, wanted, { id: "", epoch: -1 });
    } catch (error) {
      if (!(error instanceof KafkaError && error.code === ErrorCode.UNKNOWN_MEMBER_ID)) throw error;
      return `group ${group} has members in the destination, so its offsets are not copied; stop them, or use --exclude-groups`;
    }
    this.#copied.set(group, { offsets: wanted, at: performance.now() });
    return null;
  }
}

async function offsetsByKey(cluster: Cluster, group: string): Promise<Map<string, number>> {
  return new NameMap((await offsetsOf(cluster, group)).map((each) => [keyOf(each), each.offset]));
}
