// Charges the registry's contents to the `schemas` pool. The log does not say which client wrote a
// record, so what this node has not appended itself is charged to the node (ADR 81).

import { Budget } from "../limits/budget.ts";
import { nodeOwner } from "../limits/memory_plan.ts";
import { countJsonValues } from "../text/json_scanner.ts";
import { attributesOf, RegistryCode, RegistryError } from "./contract.ts";
import type { Change } from "./records.ts";

/** Estimated memory of a setting, and of a version with its index entries. */
const settingBytes = 256;
const versionBytes = 1920;
/** A reference or a metadata property, with its index entry. */
const objectBytes = 128;
/** A tombstone in the log, without its key. */
const tombstoneBytes = 128;

/** The entry that a change sets and its new size, or null if it adds and frees nothing. */
function entryOf(change: Change): { readonly key: string; readonly bytes: number } | null {
  if (change.kind !== "schema" && change.kind !== "config" && change.kind !== "mode") return null;
  const key = `${change.kind === "schema" ? change.version : change.kind}/${change.subject ?? ""}`;
  if (change.value === null) return { key, bytes: 0 };
  const keyBytes = 3 * Buffer.byteLength(key);
  if (change.kind !== "schema")
    return { key, bytes: settingBytes + keyBytes + 2 * JSON.stringify(change.value).length };
  const { schema } = change.value;
  const attributes = attributesOf(change.value);
  const objectCount = countJsonValues(Buffer.from(attributes), Infinity);
  // The response to a lookup by ID is cached, and the properties repeat part of the metadata.
  const texts = [schema, JSON.stringify(schema), attributes, attributes];
  const textBytes = texts.reduce((sum, text) => sum + Buffer.byteLength(text), 0);
  return { key, bytes: versionBytes + keyBytes + textBytes + objectBytes * objectCount };
}

export class Holdings {
  /** The total size of the entries that have been replaced or deleted. */
  releasedBytes = 0;
  readonly #budget: Budget;
  readonly #entries = new Map<string, { readonly owner: string; readonly bytes: number }>();
  /** The entries of this node's last append. */
  #appended = { owner: nodeOwner, keys: new Set<string>() };
  /** The tombstones of this node's clients. They take no memory, but every load reads them. */
  #tombstones: Budget;
  #tombstonesSinceMs = performance.now();

  constructor(budget: Budget) {
    this.#budget = budget;
    this.#tombstones = new Budget(budget.capacity, budget.isPrivileged);
  }

  /** Starts counting tombstones anew once in every `retentionMs`. */
  expireTombstones(retentionMs: number): void {
    if (performance.now() - this.#tombstonesSinceMs < retentionMs) return;
    this.#tombstones = new Budget(this.#budget.capacity, this.#budget.isPrivileged);
    this.#tombstonesSinceMs = performance.now();
  }

  /**
   * Call before an append. Returns the bytes of the entries that it replaces or deletes. Throws
   * `notPermitted` if it adds more than the owner has room for.
   */
  admit(owner: string, changes: readonly Change[]): number {
    const entries = changes.flatMap((change) => entryOf(change) ?? []);
    let [replaced, growth] = [0, 0];
    for (const { key, bytes } of entries) {
      const previous = this.#entries.get(key);
      replaced += previous?.bytes ?? 0;
      // Deleting another owner's entry makes no room. A client could otherwise add versions through
      // node A and replace them through node B without end, because that frees its share on A.
      if (bytes > 0 || previous?.owner === owner) growth += bytes - (previous?.bytes ?? 0);
    }
    if (growth > 0 && !this.#budget.canCharge(owner, growth)) {
      this.#budget.recordRejection(owner);
      throw new RegistryError(
        RegistryCode.notPermitted,
        `${owner} has used its share of the memory for schemas. Delete unused versions permanently, or raise server.memory_limit.`,
      );
    }
    const addsEntry = entries.some(({ key, bytes }) => bytes > 0 && !this.#entries.has(key));
    if (addsEntry && !this.#tombstones.canCharge(owner, tombstoneBytes))
      throw new RegistryError(
        RegistryCode.notPermitted,
        `${owner} has deleted too many versions and settings recently. Wait for delete.retention.ms of _schemas, or lower it.`,
      );
    this.#appended = { owner, keys: new Set(entries.map(({ key }) => key)) };
    return replaced;
  }

  /** A stored change always fits. An entry keeps the owner that created it. */
  apply(change: Change): void {
    const { key, bytes } = entryOf(change) ?? {};
    if (key === undefined || bytes === undefined) return;
    const previous = this.#entries.get(key);
    const writer = this.#appended.keys.delete(key) ? this.#appended.owner : nodeOwner;
    const owner = previous?.owner ?? writer;
    this.#budget.charge(owner, bytes - (previous?.bytes ?? 0));
    this.releasedBytes += previous?.bytes ?? 0;
    // The node through which a client adds entries must also count those that it deletes elsewhere.
    const deleter = writer === nodeOwner ? owner : writer;
    if (bytes === 0 && deleter !== nodeOwner)
      this.#tombstones.charge(deleter, tombstoneBytes + Buffer.byteLength(key));
    if (bytes === 0) this.#entries.delete(key);
    else this.#entries.set(key, { owner, bytes });
  }

  clear(): void {
    for (const { owner, bytes } of this.#entries.values()) {
      this.#budget.charge(owner, -bytes);
      this.releasedBytes += bytes;
    }
    this.#entries.clear();
  }
}
