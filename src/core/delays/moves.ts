// Moves waiting records to the end of the log, by appending them again (ADR 271). The new record replaces
// the old one like any other with its ID. A header keeps its place among the records with its due time.

import type { Steps } from "../../base/steps.ts";
import { DelayHeader } from "../../contracts/log/delays.ts";
import { textHeader } from "../../wire/delayed_records.ts";
import { BatchBuilder, readPayload, type RecordHeader } from "../../wire/records.ts";
import type { DelayLog } from "./delay_log.ts";
import type { DelayState } from "./delay_state.ts";
import type { DueRecord } from "./due_window.ts";
import { idText } from "./open_transactions.ts";
import { compare } from "./pages.ts";

/** Covers the framing of a record, and the headers that a move adds. */
const overheadBytes = 80;

/** Sorts the records, and appends those that are still waiting. Requires `log.canRewrite`. */
export function* moveRecords(log: DelayLog, state: DelayState, records: DueRecord[]): Steps {
  yield* rewrite(log, state, records.sort(compare), ({ order }, headers) => [
    ...withoutOrder(headers),
    textHeader(DelayHeader.order, order),
  ]);
}

export function withoutOrder(headers: readonly RecordHeader[]): RecordHeader[] {
  return headers.filter(({ key }) => key !== DelayHeader.order);
}

/**
 * Appends the records that are still waiting again, with other headers, in batches of one page. It stops
 * early if the log rejects one.
 */
export function* rewrite(
  log: DelayLog,
  state: DelayState,
  records: readonly DueRecord[],
  headersOf: (record: DueRecord, headers: readonly RecordHeader[]) => RecordHeader[],
): Steps {
  const { pageBytes, stepBytes } = log.shared.limits;
  const bytesMax = Math.min(pageBytes, log.batchBytesMax);
  const builder = new BatchBuilder();
  const flush = (): boolean => {
    const { effects } = log.host;
    const batch = builder.finish({}, effects.crc32c.bind(effects));
    builder.reset();
    return log.tryAppend(batch);
  };
  let uncommittedBytes = 0;
  for (const record of records) {
    if (builder.count > 0 && builder.position + record.payload.length + overheadBytes > bytesMax) {
      uncommittedBytes += builder.position;
      if (!flush()) return;
      // The builder is empty, so no record can end between its check below and its append.
      if (uncommittedBytes >= stepBytes) yield* log.committed();
      uncommittedBytes %= stepBytes;
    }
    const { key, value, headers } = readPayload(record.payload);
    if (key === null || state.ids.select(key) !== record.offset) continue;
    // The new record would have a higher offset than that transaction's, and would replace it.
    if (!state.transactions.isEmpty && state.transactions.has(idText(key))) continue;
    builder.add({ key, value, headers: headersOf(record, headers), timestamp: log.host.wall });
  }
  if (builder.count > 0 && flush()) yield* log.committed();
}
