// Refills the window from the log, and sorts the parts of the log that make this expensive (ADR 271).
//
// If due times are unrelated to the order of sending, every page has a few records for each refill, and
// the cost of a delivery would grow with the backlog. So the records of a page that has yielded little
// are collected, sorted, and moved into small pages. Each of those covers a short time.

import type { Steps } from "../../base/steps.ts";
import { type DelayLog, sizeOf } from "./delay_log.ts";
import type { DelayState } from "./delay_state.ts";
import { type DueRecord, recordOverheadBytes } from "./due_window.ts";
import { moveRecords } from "./moves.ts";
import { isBefore, last, type Page } from "./pages.ts";

/** A move costs about as much as this many reads. Fewer pages than this are not worth sorting. */
const readsPerMove = 8;

export interface RefillScope {
  readonly log: DelayLog;
  readonly state: DelayState;
  windowBytes(): number;
  /** Trims the window, and delivers what is due. */
  onFilled(): void;
}

/** Reads pages, starting with `first`, until the window has all records before its cutoff. */
export function* refill(scope: RefillScope, first: Page): Steps {
  const { log, state } = scope;
  const { limits, memory } = log.shared;
  const { window } = state;
  const isNeeded = ({ mark }: Page): boolean => isBefore(mark, window.cutoff);
  let run = { records: new Array<DueRecord>(), bytes: 0, readBytes: 0 };
  for (let page: Page | undefined = first; page !== undefined;) {
    const pages = state.pages.takeRun(page, limits.readBytes, isNeeded);
    const batches = yield* log.readPages(pages);
    const readBytes = sizeOf(pages);
    const isPoor = readsPerMove * state.fill(pages, batches) < readBytes;
    if (
      isPoor &&
      pages.some(({ mark }) => mark !== last) &&
      log.canRewrite &&
      memory.lendRun(log)
    ) {
      for (const record of state.waitingIn(batches)) {
        run.records.push(record);
        run.bytes += record.payload.length + recordOverheadBytes;
      }
      run.readBytes += readBytes;
    }
    scope.onFilled();
    page = window.pageToRead(scope.windowBytes());
    if (page !== undefined && run.bytes < memory.runBytes) continue;
    if (run.readBytes >= readsPerMove * limits.pageBytes)
      yield* moveRecords(log, state, run.records);
    run = { records: [], bytes: 0, readBytes: 0 };
    memory.returnRun(log);
    page = window.pageToRead(scope.windowBytes());
  }
}
