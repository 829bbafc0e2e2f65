// The configured client quotas, and which of them applies to a client. The server enforces them.

import { addressBits } from "../../../contracts/access/ip_bits.ts";
import {
  type EntityComponents,
  entityOf,
  type QuotaChange,
  type QuotaEntity,
  type QuotaKey,
} from "../../../contracts/access/quotas.ts";
import { entryWeight, textWeightOf } from "../metadata_weights.ts";

interface QuotaEntry {
  readonly entity: EntityComponents;
  readonly values: Map<string, number>;
}

export interface Quota {
  readonly limit: number;
  /** Clients with the same group share the limit. */
  readonly group: string;
  /** What the group is named after. A pair of a user and a client id counts as `client-id`. */
  readonly scope: "user" | "client-id" | "ip";
  /** Whether different users can have the same group. */
  readonly isShared: boolean;
}

export class QuotaTable {
  /** By `entityKey`. */
  readonly entries = new Map<string, QuotaEntry>();
  /** The total length of those keys. */
  keyChars = 0;
  /** The sum of `quotaWeightOf`. */
  weight = 0;

  clear(): void {
    this.entries.clear();
    this.keyChars = 0;
    this.weight = 0;
  }

  apply({ entity, ops }: QuotaChange): void {
    const id = entityKey(entityOf(entity));
    const entry = this.entries.get(id) ?? { entity, values: new Map<string, number>() };
    for (const { key, value, remove } of ops) {
      if (remove) entry.values.delete(key);
      else entry.values.set(key, value);
    }
    const added = Number(entry.values.size > 0) - Number(this.entries.has(id));
    this.keyChars += added * id.length;
    this.weight += added * quotaWeightOf(entry.entity);
    if (entry.values.size === 0) this.entries.delete(id);
    else this.entries.set(id, entry);
  }

  /** The most specific quota, where the user outranks the client id (KIP-55). */
  ofClient(key: QuotaKey, user: string, clientId: string): Quota | null {
    const clientParts = [partOf(clientId), byDefault, absent];
    for (const userPart of [partOf(user), byDefault, absent])
      for (const clientPart of clientParts) {
        const limit = this.entries.get(userPart + clientPart)?.values.get(key);
        if (limit === undefined) continue;
        // A default gives each name a limit of its own.
        const group =
          (userPart === absent ? absent : partOf(user)) +
          (clientPart === absent ? absent : partOf(clientId));
        const scope = clientPart === absent ? "user" : "client-id";
        return { limit, group, scope, isShared: userPart === absent };
      }
    return null;
  }

  ofAddress(ip: string): Quota | null {
    const entry = this.entries.get(entityKey({ ip })) ?? this.entries.get(entityKey({ ip: null }));
    const limit = entry?.values.get("connection_creation_rate");
    return limit === undefined ? null : { limit, group: ip, scope: "ip", isShared: true };
  }
}

export function quotaWeightOf(entity: EntityComponents): number {
  return entryWeight + textWeightOf(entity.map(({ entityName }) => entityName).join(""));
}

const absent = "-";
const byDefault = "*";

function partOf(name: string | null | undefined): string {
  if (name === undefined) return absent;
  return name === null ? byDefault : `${name.length}:${name}`;
}

/** Equal for equal entities, however an IP address is spelled. */
export function entityKey({ user, clientId, ip }: QuotaEntity): string {
  if (ip === undefined) return partOf(user) + partOf(clientId);
  return `ip ${ip === null ? byDefault : addressBits(ip)}`;
}
