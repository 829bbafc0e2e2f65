// Finds the records of an import that its topic would reject, before any of them is stored (ADR 290).

import { assert } from "../base/assert.ts";
import { describeUnerasable, keyPartitionerConfig } from "../contracts/operations/keys.ts";
import type { PartitionChoice } from "../contracts/operations/copies.ts";
import {
  frameOf,
  noSchemaId,
  type RecordPart,
  type SchemaId,
  schemaIdOf,
  schemaIdsOf,
} from "../contracts/log/schema_frame.ts";
import { batchHeaderBytes } from "../wire/batch.ts";
import { recordErrorOf, type RecordRules } from "../wire/record_validation.ts";
import {
  headersColumn,
  keyColumn,
  numberAt,
  type RecordList,
  unset,
  valueColumn,
} from "./record_list.ts";

export interface ImportTarget {
  readonly name: string;
  readonly partitionCount: number;
  readonly rules: RecordRules;
  /** The topic's max.message.bytes. */
  readonly batchBytesMax: number;
  /** Whether each key has one partition. */
  readonly isKeyed: boolean;
  /** False if the topic is known to reject erasures. */
  readonly canErase: boolean;
  /** The parts that need a schema ID of the subject TOPIC-key or TOPIC-value. */
  readonly validatedParts: readonly RecordPart[];
}

interface ImportOptions {
  readonly choice: PartitionChoice | undefined;
  /** For the records that name none. */
  readonly partition?: number | undefined;
  /** Whether the importer compresses a record that is too large otherwise. */
  readonly compressesOversized?: boolean;
  /** Returns Unix ms. */
  readonly now: () => number;
}

/** What a delay topic adds to a record, and needs beside it in a batch. */
const delayOverheadBytes = 512;
/** No topic has this many schemas, so a further ID adds nothing to the result. */
const schemaUsesMax = 2000;

export class ImportCheck {
  /** The first line with each schema ID. The caller checks that the subject has it. */
  readonly schemaUses = new Map<string, { subject: string; id: SchemaId; line: number }>();
  /** The caller then checks that its user may erase keys. */
  hasErasures = false;
  readonly #target: ImportTarget;
  readonly #options: ImportOptions;
  /** Of the records that state no count. */
  #highestPartition = unset;
  #statedCount: number | null = null;

  constructor(target: ImportTarget, options: ImportOptions) {
    this.#target = target;
    this.#options = options;
  }

  /**
   * The partition count of the topic that the records so far come from, or null if none names a partition.
   * Lines that state no count are taken to include the highest partition.
   */
  get sourceCount(): number | null {
    const implied = this.#highestPartition === unset ? null : this.#highestPartition + 1;
    const isOther = implied !== null && implied !== this.#target.partitionCount;
    return isOther ? implied : (this.#statedCount ?? implied);
  }

  /** Returns why the topic would reject the record, or null. */
  add(records: RecordList, index: number, line: number): string | null {
    const { rules, validatedParts } = this.#target;
    if (records.erasures[index]) {
      this.hasErasures = true;
      if (!this.#target.canErase) return describeUnerasable(this.#target.name);
      return this.#addPartition(records, index);
    }
    const now = this.#options.now();
    // Like the leader, the rules skip a timestamp of -1.
    const timestamp = Math.max(-1, numberAt(records.timestamps, index));
    return (
      this.#addPartition(records, index) ??
      recordErrorOf(records.hasKey(index), timestamp, rules, now)?.message ??
      this.#findSizeProblem(records, index) ??
      (validatedParts.length === 0 ? null : this.#addSchemaIds(records, index, line))
    );
  }

  #addPartition(records: RecordList, index: number): string | null {
    const { name, partitionCount, isKeyed } = this.#target;
    const own = this.#options.choice === "by-key" ? unset : numberAt(records.partitions, index);
    const stated = records.sourceCounts[index];
    if (stated === undefined) this.#highestPartition = Math.max(this.#highestPartition, own);
    else if (own !== unset && (this.#statedCount ?? partitionCount) === partitionCount)
      this.#statedCount = stated;
    const partition = own === unset ? (this.#options.partition ?? unset) : own;
    if (partition === unset) return null;
    if (partition >= partitionCount)
      return `topic "${name}" has partitions 0 to ${partitionCount - 1}, not ${partition}`;
    const home = isKeyed ? records.partitionOfKey(index, partitionCount, partition) : partition;
    // An erasure can have a marker in every partition.
    if (home === partition || records.erasures[index]) return null;
    return `the key belongs in partition ${home}, not ${partition}, because the topic has ${keyPartitionerConfig}=murmur2, so import the records by key`;
  }

  #findSizeProblem(records: RecordList, index: number): string | null {
    const { batchBytesMax } = this.#target;
    const isWaiting = records.delays[index] !== undefined;
    const size =
      batchHeaderBytes +
      records.sizeInBatch(index, numberAt(records.timestamps, index), 0) +
      (isWaiting ? delayOverheadBytes : 0);
    if (size <= batchBytesMax) return null;
    if (this.#options.compressesOversized === true && !isWaiting) {
      const fields = ([keyColumn, valueColumn, headersColumn] as const).flatMap(
        (column) => records.fieldAt(index, column) ?? [],
      );
      const { length } = Bun.zstdCompressSync(Buffer.concat(fields));
      if (batchHeaderBytes + length <= batchBytesMax) return null;
    }
    return `the record takes ${size} bytes, but the topic's max.message.bytes is ${batchBytesMax}`;
  }

  #addSchemaIds(records: RecordList, index: number, line: number): string | null {
    const record = records.recordAt(index);
    for (const part of this.#target.validatedParts) {
      if (record[part] === null) continue;
      const frame = frameOf(record, part);
      const id = frame === null ? noSchemaId : schemaIdOf(frame);
      const subject = `${this.#target.name}-${part}`;
      if (id === noSchemaId) return describeUnregistered({ subject, id });
      if (this.schemaUses.size < schemaUsesMax)
        this.schemaUses.getOrInsert(`${part} ${id}`, { subject, id, line });
    }
    return null;
  }
}

export function describeUnregistered({ subject, id }: { subject: string; id: SchemaId }): string {
  const found = id === noSchemaId ? "no schema ID" : `schema ID ${id}`;
  return `the record has ${found}, but the topic requires one that is registered under subject ${subject}`;
}

/** Returns the record's schema IDs for which its line states a GUID. */
export function statedSchemasOf(
  records: RecordList,
  index: number,
): { id: number; guid: string }[] {
  const guids = records.schemaGuids[index];
  if (guids === undefined) return [];
  return schemaIdsOf(records.recordAt(index)).flatMap(({ part, id }) => {
    const guid = guids[part];
    return guid === undefined ? [] : { id, guid };
  });
}

/** Copies an erasure marker out of the list. Its partition is undefined if its line has none. */
export function copiedMarkerOf(records: RecordList, index: number) {
  const key = records.fieldAt(index, keyColumn);
  assert(key !== null, "the parser has checked that a marker has a key");
  const partition = numberAt(records.partitions, index);
  return { key: new Uint8Array(key), partition: partition === unset ? undefined : partition };
}
