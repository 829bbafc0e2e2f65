// The stored delivery state of share groups. A partition's leader loads it, and saves all of it after a
// change. Messages can be late or repeated, so each stores its leader epoch and request ID as a fence:
//
// 1. A leader sends save 7, gets no response, and drops its state.
// 2. It sends load 8, and later confirms an accept with save 9.
// 3. Save 7 arrives. Without the fence, it would make the accepted record available again.
//
// A reset, an import or a deletion replaces the state ID, which rejects the saves of the current leader
// too. A reset leaves the pages of backoffs, and the next leader to load them removes them.
//
// A leader that steps down sends a last save with its locks. A load would fence that save, so it waits
// while that leader's process is online (ADR 234).

import type { ExportedShareState } from "../../../../proto/records/exported_share_state.ts";
import type { ShareMessage } from "../../../../proto/records/share_messages.ts";
import { hasBytesAt, noBytes } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { anyStateId } from "../../../contracts/log/share.ts";
import type { OffsetGaps } from "../../../contracts/operations/offset_gaps.ts";
import { digestOfKey } from "../../../wire/record_keys.ts";
import type { Operation } from "../group/operation.ts";
import type { PartitionKey, StoredPartition } from "./records.ts";
import { pageBytes, partitionBytes } from "./share_group.ts";
import type { ShareGroups } from "./share_groups.ts";

type Fence = Pick<StoredPartition, "leaderEpoch" | "request">;

type Pages = ShareMessage<"share-save">["pages"];

/**
 * Returns the state, FENCED_STATE_EPOCH, FENCED_LEADER_EPOCH, REBALANCE_IN_PROGRESS, GROUP_ID_NOT_FOUND or
 * POLICY_VIOLATION.
 */
export function planLoad(
  groups: ShareGroups,
  operation: Operation,
  key: PartitionKey,
  load: ShareMessage<"share-load">,
  isOnline: (bootId: number) => boolean,
): { readonly state: StoredPartition; readonly pages: Pages } | number {
  const { leaderEpoch, request, bootId } = load;
  const stored = storedAt(groups, key);
  const stateId = load.stateId === anyStateId && stored !== undefined ? "" : load.stateId;
  if (stateId !== "" && stateId !== stored?.stateId) return ErrorCode.FENCED_STATE_EPOCH;
  if (stored !== undefined && isOlder({ leaderEpoch, request }, stored))
    return ErrorCode.FENCED_LEADER_EPOCH;
  const isInUse = stored !== undefined && stored.bootId !== 0 && stored.leaderEpoch < leaderEpoch;
  if (isInUse && load.awaitsLastSave && isOnline(stored.bootId))
    return ErrorCode.REBALANCE_IN_PROGRESS;
  const state = { ...(stored ?? initialState(groups, key)), leaderEpoch, request, bootId };
  const code = store(groups, operation, key, state);
  if (code !== ErrorCode.NONE) return code;
  return { state, pages: Array.from(pagesAt(groups, key) ?? [], ([id, bytes]) => ({ id, bytes })) };
}

/** Returns NONE, FENCED_STATE_EPOCH, FENCED_LEADER_EPOCH, or POLICY_VIOLATION for lack of memory. */
export function planSave(
  groups: ShareGroups,
  operation: Operation,
  key: PartitionKey,
  save: ShareMessage<"share-save">,
  gaps: OffsetGaps,
): number {
  const stored = storedAt(groups, key);
  // A leader that steps down during its load does not know the state ID.
  const isUnread = save.stateId === anyStateId && stored?.leaderEpoch === save.leaderEpoch;
  if (stored === undefined || (stored.stateId !== save.stateId && !isUnread))
    return ErrorCode.FENCED_STATE_EPOCH;
  if (isOlder(save, stored)) return ErrorCode.FENCED_LEADER_EPOCH;
  if ((save.state === null && !save.isLast) || save.request === stored.request)
    return ErrorCode.NONE;
  const value = { ...stored, ...save.state, request: save.request, bootId: save.bootId };
  const activity = groups.byId.get(key.group)?.activityOf(key.topicId);
  const code = store(groups, operation, key, value, save.pages);
  const { acceptedCount } = save;
  const change = { partition: key.partition, before: stored, after: value, acceptedCount, gaps };
  if (code === ErrorCode.NONE && save.state !== null) activity?.onSave(change, operation.now);
  return code;
}

/**
 * Moves the start offsets of a group without members, and forgets all deliveries in those partitions.
 * Creates a missing group. Returns NONE, NON_EMPTY_GROUP, or an error of `ShareGroups.open`.
 */
export function planReset(
  groups: ShareGroups,
  operation: Operation,
  group: string,
  offsets: readonly (Omit<PartitionKey, "group"> & { readonly startOffset: number })[],
): number {
  if (groups.checkEmpty(group) === ErrorCode.NON_EMPTY_GROUP) return ErrorCode.NON_EMPTY_GROUP;
  const added = offsets.filter((each) => storedAt(groups, { ...each, group }) === undefined);
  const opened = groups.open(
    operation,
    group,
    added.length *
      partitionBytes({ runs: [], packedRuns: [], locks: [], errors: [], ordered: null }),
  );
  if (typeof opened === "number") return opened;
  for (const { topicId, partition, startOffset } of offsets) {
    const key = { group, topicId, partition };
    const { leaderEpoch, request } = storedAt(groups, key) ?? noFence;
    const value = { ...initialState(groups, key), leaderEpoch, request, startOffset };
    groups.write(operation, { kind: "share-partition", ...key, value });
  }
  return ErrorCode.NONE;
}

/** Changes whenever `exportState` would return something else. Empty if there is no state. */
export function versionAt(groups: ShareGroups, key: PartitionKey): string {
  const stored = storedAt(groups, key);
  if (stored === undefined) return "";
  return [
    stored.stateId,
    stored.leaderEpoch,
    stored.request,
    groups.byId.get(key.group)?.usedAt,
  ].join();
}

/** Stored pages never change, so each is hashed once. */
const checksums = new WeakMap<Uint8Array, number>();

export function checksumOf(page: Uint8Array): number {
  return checksums.getOrInsertComputed(page, () => digestOfKey(page));
}

/** Leaves out `locks`, whose holders stay in this cluster. */
export function exportState(groups: ShareGroups, key: PartitionKey): ExportedShareState | null {
  const group = groups.byId.get(key.group);
  const stored = storedAt(groups, key);
  if (group === undefined || stored === undefined) return null;
  const pages = Array.from(pagesAt(groups, key) ?? [], ([id, bytes]) => ({ id, bytes }));
  return { ...stored, locks: [], pages, usedAt: group.usedAt, createdAt: group.createdAt };
}

/**
 * Replaces a state and its pages in a group without members. Creates a missing group. Returns NONE,
 * NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND, or POLICY_VIOLATION for lack of memory.
 */
export function planImport(
  groups: ShareGroups,
  operation: Operation,
  key: PartitionKey,
  { pages, usedAt, createdAt, ...state }: ExportedShareState,
): number {
  if (groups.checkEmpty(key.group) === ErrorCode.NON_EMPTY_GROUP) return ErrorCode.NON_EMPTY_GROUP;
  const { leaderEpoch, request } = storedAt(groups, key) ?? noFence;
  const value = { ...initialState(groups, key), ...state, leaderEpoch, request };
  const changes = new Map<number, Uint8Array>();
  const known = pagesAt(groups, key);
  for (const id of known?.keys() ?? []) changes.set(id, noBytes);
  for (const { id, bytes } of pages) {
    const old = known?.get(id);
    if (old !== undefined && hasBytesAt(old, 0, old.length, bytes)) changes.delete(id);
    else changes.set(id, bytes);
  }
  const code = store(
    groups,
    operation,
    key,
    value,
    Array.from(changes, ([id, bytes]) => ({ id, bytes })),
  );
  const group = groups.byId.get(key.group);
  if (code !== ErrorCode.NONE || group === undefined) return code;
  // As a new group that no worker has used, it would lose a hold from its first use at once.
  if (usedAt > group.usedAt || createdAt < group.createdAt)
    groups.update(operation, group, {
      usedAt: Math.max(usedAt, group.usedAt),
      createdAt: Math.min(createdAt, group.createdAt),
    });
  return code;
}

const noFence = { leaderEpoch: -1, request: 0 };

function isOlder(a: Fence, b: Fence): boolean {
  return a.leaderEpoch === b.leaderEpoch ? a.request < b.request : a.leaderEpoch < b.leaderEpoch;
}

function storedAt(groups: ShareGroups, key: PartitionKey): StoredPartition | undefined {
  return groups.byId.get(key.group)?.partitions.get(key.topicId)?.get(key.partition);
}

function pagesAt(groups: ShareGroups, key: PartitionKey) {
  return groups.byId.get(key.group)?.backoffs.get(key.topicId)?.get(key.partition);
}

function initialState(groups: ShareGroups, key: PartitionKey): StoredPartition {
  const { random, settings } = groups.state;
  const sibling = groups.byId.get(key.group)?.partitions.get(key.topicId)?.values().next().value;
  const partitionCount =
    sibling?.partitionCount ?? settings.cluster.topicById(key.topicId)?.slots.length ?? 0;
  return {
    stateId: random.id(),
    partitionCount,
    ...noFence,
    startOffset: key.partition < partitionCount ? -1 : 0,
    runs: [],
    packedRuns: [],
    deadCount: 0,
    deletedCount: 0,
    logEpoch: -1,
    backoffs: null,
    locks: [],
    errors: [],
    ordered: null,
    tracked: null,
    bootId: 0,
  };
}

function store(
  groups: ShareGroups,
  operation: Operation,
  key: PartitionKey,
  value: StoredPartition,
  pages: Pages = [],
): number {
  const known = pagesAt(groups, key);
  let growth = partitionBytes(value) - partitionBytes(storedAt(groups, key));
  for (const { id, bytes } of pages) growth += pageBytes(bytes) - pageBytes(known?.get(id));
  const opened = groups.open(operation, key.group, growth);
  // The leader would retry COORDINATOR_NOT_AVAILABLE, which a lack of memory does not repay.
  if (opened === ErrorCode.COORDINATOR_NOT_AVAILABLE) return ErrorCode.POLICY_VIOLATION;
  if (typeof opened === "number") return opened;
  // A record that has left a page is only in the new state, and one that has entered is only in the page.
  operation.isAtomic = true;
  for (const { id, bytes } of pages) {
    const page = bytes.byteLength > 0 ? { bytes } : null;
    if (page !== null || known?.has(id))
      groups.write(operation, { kind: "share-backoffs", ...key, page: id, value: page });
  }
  groups.write(operation, { kind: "share-partition", ...key, value });
  return ErrorCode.NONE;
}
