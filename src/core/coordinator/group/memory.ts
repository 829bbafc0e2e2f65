// Estimates of the heap that group state takes, in bytes, for the node's `state` pool.

import { type CommittedOffset, type GroupMetadata, recordBytes } from "./records.ts";

/** A small object and its map entry. */
export const entryBytes = 256;

/** A topic name in a set or an index, without its characters. A table grows to four times its size. */
export const nameBytes = 192;

export function namesBytes(names: Iterable<string> | null): number {
  let bytes = 0;
  for (const name of names ?? []) bytes += nameBytes + 2 * name.length;
  return bytes;
}

/** A pending member id and its timer. */
export function pendingBytes(memberId: string): number {
  return entryBytes + 2 * memberId.length;
}

export function groupBytes(id: string): number {
  return 4 * entryBytes + 2 * id.length;
}

/** The empty tables of a KIP-848 group, in addition to `groupBytes`. */
export const consumerTablesBytes = 8 * entryBytes;

/** Includes the group ID, which each offset's record repeats. */
export function offsetBytes(
  group: string,
  topic: string,
  value: CommittedOffset | undefined,
): number {
  if (value === undefined) return 0;
  return entryBytes + 2 * (group.length + topic.length + value.metadata.length);
}

/** Includes the members' assignments. */
export function metadataBytes(value: GroupMetadata | null): number {
  return value === null ? 0 : recordBytes({ kind: "group-metadata", group: "", value });
}

/** A group's protocol type or protocol name. */
export function protocolBytes(name: string | null): number {
  return 2 * (name?.length ?? 0);
}

export function memberBytes(member: {
  readonly id: string;
  readonly instanceId: string | null;
  readonly clientId: string;
  readonly protocolType: string;
  readonly protocols: readonly { readonly name: string; readonly metadata: Uint8Array }[];
}): number {
  const { id, instanceId, clientId, protocolType, protocols } = member;
  return protocols.reduce(
    (sum, { name, metadata }) => sum + entryBytes + 2 * name.length + metadata.byteLength,
    entryBytes +
      2 * (id.length + (instanceId?.length ?? 0) + clientId.length + protocolType.length),
  );
}
