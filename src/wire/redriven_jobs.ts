// A redrive appends a copy of a dead job, which only the job's own queue runs (ADR 437). The copy is alone in
// a batch with `Attribute.redriven`, so that readers need no record of any other batch, and its headers name
// the queue. The headers without the bit mean nothing, because a worker may have passed them on.

import { Attribute } from "../contracts/log/batch_summary.ts";
import { RedriveHeader } from "../contracts/log/jobs.ts";
import { batchAttributes, batchLastOffsetDelta } from "./batch.ts";
import { textHeader, textOf } from "./delayed_records.ts";
import {
  type BatchOptions,
  buildBatch,
  type NewRecord,
  readBatch,
  type RecordHeader,
  type StoredRecord,
} from "./records.ts";
import { isRejected } from "./rejection.ts";

const names: readonly string[] = Object.values(RedriveHeader);

export function isRedrivenBatch(view: DataView, at: number): boolean {
  const isMarked = (batchAttributes(view, at) & Attribute.redriven) !== 0;
  return isMarked && batchLastOffsetDelta(view, at) === 0;
}

/** `source` is the offset of the record that has died, or null if that is in another partition. */
export function redriveHeadersOf(group: string, source: number | null): RecordHeader[] {
  const own = textHeader(RedriveHeader.group, group);
  return source === null ? [own] : [own, textHeader(RedriveHeader.source, `${source}`)];
}

/** The record must have the headers of a copy. */
export function buildRedrivenBatch(record: NewRecord, options: Omit<BatchOptions, "attributes">) {
  return buildBatch([record], { ...options, attributes: Attribute.redriven });
}

function hasRedriveHeaders(headers: readonly RecordHeader[]): boolean {
  return headers.some(({ key }) => key === RedriveHeader.group);
}

function valueOf(headers: readonly RecordHeader[], name: string): string {
  return textOf(headers.findLast(({ key }) => key === name)?.value ?? null);
}

/** For a redriven batch that is not compressed. A copy that names no queue is for all. */
export function isForOtherQueue(batch: Uint8Array, group: string): boolean {
  const records = readBatch(batch);
  const own = isRejected(records) ? "" : valueOf(records[0]?.headers ?? [], RedriveHeader.group);
  return own !== "" && own !== group;
}

/** The offset of the record that the copy at `offset` repeats, or -1. */
export function sourceOffsetOf(offset: number, headers: readonly RecordHeader[]): number {
  const text = valueOf(headers, RedriveHeader.source);
  if (!/^-?\d{1,15}$/.test(text)) return -1;
  return Math.max(-1, text.startsWith("-") ? offset + Number(text) : Number(text));
}

/**
 * Prepares a record for a log with other offsets, whose writer marks what has the headers of a copy. A copy
 * gets the distance to its source, and any other record loses such headers.
 */
export function withPortableHeaders<T extends StoredRecord>(record: T): T {
  const { offset, headers } = record;
  if (headers.length === 0 || !hasRedriveHeaders(headers)) return record;
  const others = headers.filter(({ key }) => !names.includes(key));
  if (record.redriven !== true) return { ...record, headers: others };
  const source = sourceOffsetOf(offset, headers);
  const distance = 0 <= source && source < offset ? source - offset : null;
  const own = redriveHeadersOf(valueOf(headers, RedriveHeader.group), distance);
  return { ...record, headers: [...others, ...own] };
}
