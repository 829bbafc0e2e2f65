// Charges the registry's contents to the `state` pool. The log does not say which client wrote a
// record, so what this node has not appended itself is charged to the node.

import type { Budget } from "../limits/budget.ts";
import { nodeOwner } from "../limits/memory_plan.ts";
import { countJsonValues } from "../text/json_scanner.ts";
import { attributesOf, RegistryCode, RegistryError } from "./contract.ts";
import type { Change } from "./records.ts";

/** Estimated memory of a setting, and of a version with its index entries. */
const settingBytes = 256;
const versionBytes = 1920;
/** A reference with its index entry, or a value in metadata. */
const valueBytes = 128;

interface Entry {
  readonly key: string;
  /** Without the text. 0 deletes the entry. */
  readonly bytes: number;
  readonly text: string | null;
}

/** The entry that a change sets, or null if it adds and frees nothing. */
function entryOf(change: Change): Entry | null {
  if (change.kind !== "schema" && change.kind !== "config" && change.kind !== "mode") return null;
  const key = `${change.kind === "schema" ? change.version : change.kind}/${change.subject ?? ""}`;
  if (change.value === null) return { key, bytes: 0, text: null };
  const json = Buffer.from(
    change.kind === "schema" ? attributesOf(change.value) : JSON.stringify(change.value),
  );
  const bytes =
    3 * Buffer.byteLength(key) + 2 * json.length + valueBytes * countJsonValues(json, Infinity);
  return change.kind === "schema"
    ? { key, bytes: versionBytes + bytes, text: change.value.schema }
    : { key, bytes: settingBytes + bytes, text: null };
}

/** The text, and the cached response to a lookup by ID. */
function bytesOfText(text: string): number {
  return Buffer.byteLength(text) + Buffer.byteLength(JSON.stringify(text));
}

export class Holdings {
  readonly #budget: Budget;
  readonly #entries = new Map<string, Entry & { readonly owner: string }>();
  /** Versions share equal texts. Each is charged once, to the owner of its first version. */
  readonly #texts = new Map<string, { readonly owner: string; versionCount: number }>();
  /** The entries of this node's last append. */
  #appended = { owner: nodeOwner, keys: new Set<string>() };

  constructor(budget: Budget) {
    this.#budget = budget;
  }

  /** Call before an append. Throws `notPermitted` if it adds more than the owner has room for. */
  admit(owner: string, changes: readonly Change[]): void {
    const entries = changes.flatMap((change) => entryOf(change) ?? []);
    let growth = 0;
    for (const { key, bytes, text } of entries) {
      growth += Math.max(0, bytes - (this.#entries.get(key)?.bytes ?? 0));
      if (text !== null && !this.#texts.has(text)) growth += bytesOfText(text);
    }
    if (!this.#budget.canCharge(owner, growth)) {
      this.#budget.recordRejection(owner);
      throw new RegistryError(
        RegistryCode.notPermitted,
        `The node has no memory for more schemas of ${owner}. Delete unused versions permanently, or raise server.memory_limit.`,
      );
    }
    this.#appended = { owner, keys: new Set(entries.map(({ key }) => key)) };
  }

  /** A stored change always fits. An entry keeps the owner that created it. */
  apply(change: Change): void {
    const entry = entryOf(change);
    if (entry === null) return;
    const { key, bytes, text } = entry;
    const previous = this.#entries.get(key);
    const writer = this.#appended.keys.delete(key) ? this.#appended.owner : nodeOwner;
    const owner = previous?.owner ?? writer;
    this.#budget.charge(owner, bytes - (previous?.bytes ?? 0));
    this.#countText(text, owner, 1);
    this.#countText(previous?.text ?? null, owner, -1);
    if (bytes === 0) this.#entries.delete(key);
    else this.#entries.set(key, { ...entry, owner });
  }

  #countText(text: string | null, owner: string, change: 1 | -1): void {
    if (text === null) return;
    const use = this.#texts.get(text) ?? { owner, versionCount: 0 };
    const isNew = use.versionCount === 0;
    use.versionCount += change;
    if (isNew) this.#texts.set(text, use);
    else if (use.versionCount === 0) this.#texts.delete(text);
    else return;
    this.#budget.charge(use.owner, change * bytesOfText(text));
  }

  clear(): void {
    for (const { owner, bytes, text } of this.#entries.values()) {
      this.#budget.charge(owner, -bytes);
      this.#countText(text, owner, -1);
    }
    this.#entries.clear();
  }
}
