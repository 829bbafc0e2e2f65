// Corrects the due times of schedules that were computed with a wrong clock or with older time zone rules.
// The leader checks all schedules after its load, and whenever the cluster's time has gone back.

import { nextTimeOf } from "../../contracts/log/schedule_rules.ts";
import { assert } from "../../base/assert.ts";
import type { Steps } from "../../base/steps.ts";
import type { Effects } from "../../contracts/host/node_contract.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import { clockToleranceMs } from "../partition/partition.ts";
import type { DelayLog } from "./delay_log.ts";
import type { DelayState } from "./delay_state.ts";
import { rewrite, withoutOrder } from "./moves.ts";
import type { Page } from "./pages.ts";
import type { StoredSchedule } from "./schedule_table.ts";
import { correctedTimeOf, rearmed } from "./schedules.ts";

/**
 * A single machine cannot tell whether its clock was ahead or is behind now. So a time that a clock has
 * moved is stored only when it is this near. Otherwise a start with a clock that is years behind would
 * make every monthly schedule fire as soon as that clock is set.
 */
const horizonMs = 60_000;
const retryMs = 10_000;
const sliceCount = 100;
/** In the units of `WorkQueue`, for evaluating a cron expression. */
const cronCost = 1000;

/** Returns the due time, or an earlier one if the clock that computed it was ahead of `stamp`. */
export function dueByClock(effects: Effects, schedule: StoredSchedule, stamp: number): number {
  const { rule, due, armedAt, arming } = schedule;
  const aheadMs = armedAt - stamp;
  if (aheadMs <= clockToleranceMs) return due;
  const nextAfter = (time: number): number => {
    const next = nextTimeOf(effects, rule, due, time);
    return typeof next === "number" ? Math.min(due, next) : due;
  };
  // A schedule that had a later start keeps the delay until then.
  const from = nextAfter(armedAt) === due ? stamp : due - aheadMs;
  const next = nextAfter(Math.max(from, (arming.startAt ?? 0) - 1));
  // If that is the only time before `due`, the wrong clock has fired it already.
  return nextAfter(next) === due ? due : next;
}

export class ScheduleCorrections {
  readonly #log: DelayLog;
  readonly #state: DelayState;
  /** When the next check is due, in Unix ms. */
  #checkAt = 0;
  /** The clock's count when the last check began. */
  #rewindCount = 0;

  constructor(log: DelayLog, state: DelayState) {
    this.#log = log;
    this.#state = state;
  }

  get isDue(): boolean {
    const { stamp, time, rewindCount } = this.#log.host.partitions.clock;
    const isNeeded = stamp >= this.#checkAt || rewindCount > this.#rewindCount;
    return isNeeded && time > 0 && this.#log.canRewrite;
  }

  *check(): Steps {
    const log = this.#log;
    const state = this.#state;
    const { host } = log;
    this.#checkAt = Infinity;
    this.#rewindCount = host.partitions.clock.rewindCount;
    const times = yield* this.#findTimes();
    const hasWork = new Set<Page>();
    for (const offset of times.keys())
      if (state.schedules.get(offset) !== undefined) hasWork.add(state.pages.at(offset));
    for (const first of hasWork) {
      const pages = state.pages.takeRun(first, log.shared.limits.readBytes, (page) =>
        hasWork.delete(page),
      );
      const records = state.waitingIn(yield* log.readPages(pages), ({ offset }) =>
        times.has(offset),
      );
      yield* rewrite(log, state, records, ({ offset }, headers) => {
        const schedule = state.schedules.get(offset);
        const due = times.get(offset);
        assert(schedule !== undefined && due !== undefined, "only a waiting schedule is corrected");
        return rearmed(host.effects, withoutOrder(headers), schedule.rule, due);
      });
    }
    // A schedule may have been moved or held meanwhile, or the log has rejected its correction.
    if (times.size > 0) this.#checkAt = Math.min(this.#checkAt, host.wall + retryMs);
  }

  /** Returns the times to store now, by offset. */
  *#findTimes(): Steps<Map<number, number>> {
    const { host } = this.#log;
    const { byOffset } = this.#state.schedules;
    const times = new Map<number, number>();
    let count = 0;
    let cost = 0;
    // Schedules that fire meanwhile return at the end of the map.
    for (const [offset, schedule] of byOffset.entries().take(2 * byOffset.size)) {
      const byClock = dueByClock(host.effects, schedule, host.wall);
      const isDistant = byClock > host.wall + horizonMs;
      if (byClock < schedule.due && isDistant)
        this.#checkAt = Math.min(this.#checkAt, Math.max(byClock - horizonMs, host.wall + retryMs));
      const isMoved = byClock < schedule.due && !isDistant;
      const due = isMoved ? byClock : correctedTimeOf(host.effects, schedule);
      if (due !== schedule.due) times.set(offset, due);
      cost += schedule.rule.cron === null ? 10 : cronCost;
      if ((count += 1) % sliceCount > 0) continue;
      yield (resume) => host.work.run(nodeOwner, this, cost, resume);
      cost = 0;
    }
    return times;
  }
}
