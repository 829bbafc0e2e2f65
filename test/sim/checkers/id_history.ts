// Checks that the calls about one job ID are linearizable: some order of them, which agrees with real time, must
// give the same results on a single row, as a database would keep it. It knows only what clients have seen.
// `verify` replays the history, and keeps every *world* that could explain it so far, until none is left.
//
// ADR 400 allows three liberties:
//
//   L1  A new job may take the place of a delayed job that is already due. Exactly one of them runs.
//   L2  A lookup may miss a delayed job that was stored after the lookup began.
//   L3  A job takes effect when the queue scans it, but before every call that begins after its acknowledgment.
//
// Transactions add two, which docs/reference/queues.md lists:
//
//   L4  While an open transaction holds up the scan, the jobs after it count as concurrent with delayed sends.
//   L5  A transaction's write to the delay topic has no effect if another write of its ID comes before its end.

import type { IfExists } from "../../../src/contracts/log/jobs.ts";

export interface Job {
  /** Unique, except among the runs of a schedule. */
  readonly name: string;
  readonly ifExists: IfExists;
  /** It is not due before this time, on the history's clock. */
  readonly dueAt?: number;
  readonly isSchedule?: boolean;
  readonly isReplaced?: boolean;
}

interface Row {
  readonly delayed: Job | null;
  /** The due jobs that a blocked scan has not reached (L4). */
  readonly arriving: readonly Job[];
  /** Unfinished, first to last. */
  readonly jobs: readonly Job[];
  /** The fetch that has started the first job, or null. */
  readonly holder: number | null;
  readonly outcome: string;
}

export type Ending = "accept" | "release" | "reject";
type Result = string | number;
/** Returns what can happen to the row at the time `now`, each with the call's result so far. */
type Step = (row: Row, result: Result, now: number) => (readonly [Row, Result])[];

export interface Call {
  readonly id: number;
  readonly text: string;
  readonly steps: Step[];
  readonly follows: readonly Call[];
  /** A job that is stored, and must take effect before later calls (L3). */
  isAcknowledged: boolean;
  /** Null while any result would be right. */
  accepts: ((result: Result) => boolean) | null;
  /** With its result, the call cannot have changed the row. */
  isReadOnly: boolean;
}

interface World {
  readonly row: Row;
  /** By ID, for the open calls that have taken a step: how many, and their result. */
  readonly calls: Readonly<Record<number, readonly [stepCount: number, result: Result]>>;
}

/** An open call that writes to the delay topic (L5). */
interface Write {
  readonly isTransactional: boolean;
  /** A write of the other kind was open at the same time. */
  hasOverlap: boolean;
}

const lostHolder = -1;
const worldsMax = 200_000;
const readOnlyResults: readonly Result[] = ["duplicate", "rejected", "none"];

function isDoneIn({ calls }: World, { id, steps }: Call): boolean {
  return (calls[id]?.[0] ?? 0) === steps.length;
}

function isDue({ dueAt = Infinity }: Job, now: number): boolean {
  return dueAt <= now;
}

function cancelWaiting(row: Row): Row {
  const jobs = row.jobs.slice(0, Number(row.holder !== null));
  return jobs.length === row.jobs.length ? row : { ...row, jobs, outcome: "canceled" };
}

/** Returns null for a duplicate. */
function admit(row: Row, { name, ifExists }: Job): Row | null {
  const job = { name, ifExists };
  if (ifExists === "replace") {
    const rest = cancelWaiting(row);
    return { ...rest, jobs: [...rest.jobs.map((each) => ({ ...each, isReplaced: true })), job] };
  }
  const isLastRunning = row.holder !== null && row.jobs.length === 1;
  const isFree = row.jobs.length === 0 || row.jobs.at(-1)?.isReplaced === true;
  const isKept = isFree || (ifExists === "rerun" && isLastRunning);
  return isKept ? { ...row, jobs: [...row.jobs, job] } : null;
}

function end(row: Row, ending: Ending): Row {
  const [job, ...jobs] = row.jobs;
  if (ending === "release" && job?.isReplaced !== true) return { ...row, holder: null };
  const outcomes = {
    accept: `done ${job?.name}`,
    reject: `dead ${job?.name}`,
    release: "canceled",
  };
  return { ...row, jobs, holder: null, outcome: outcomes[ending] };
}

function viewOf({ jobs: [job], holder, outcome }: Row): string {
  return job === undefined ? outcome : `${holder === null ? "queued" : "running"} ${job.name}`;
}

function keyOf({ row: { delayed, arriving, jobs, holder, outcome }, calls }: World): string {
  let key = `${delayed?.name} ${delayed?.dueAt} ${holder} ${outcome}`;
  for (const { name } of arriving) key += `>${name}`;
  for (const { name, isReplaced } of jobs) key += `${isReplaced ? "-" : "+"}${name}`;
  for (const id in calls) key += `#${id}:${calls[id]?.join()}`;
  return key;
}

/** The search for an order. */
class Replay {
  now = 0;
  mayBeBlocked = false;
  mayLoseLocks = false;
  worlds: readonly World[] = [
    { row: { delayed: null, arriving: [], jobs: [], holder: null, outcome: "unknown" }, calls: {} },
  ];
  readonly open = new Set<Call>();
  /** By holder: how its delivery may end from now on. */
  readonly endings = new Map<number, { readonly ending: Ending; readonly from: number }[]>();

  /** Adds the worlds that can follow from the known ones, except from those that `isFinal` selects. */
  expand(isFinal: (world: World) => boolean = () => false): void {
    const all = new Map<string, World>();
    const add = (world: World): void => {
      const read = this.#withReads(world);
      all.set(keyOf(read), read);
    };
    for (const world of this.worlds) add(world);
    for (const world of all.values()) {
      if (all.size > worldsMax) throw new Error("a history has too many concurrent calls to check");
      if (!isFinal(world)) for (const next of this.#successorsOf(world)) add(next);
    }
    this.worlds = [...all.values()];
  }

  /** Keeps the worlds that match. What can follow from one of them can also follow later. */
  keep(matches: (world: World) => boolean): void {
    this.expand(matches);
    this.worlds = this.worlds.filter(matches);
  }

  close(call: Call): void {
    this.keep((world) => isDoneIn(world, call));
    this.open.delete(call);
    this.worlds = this.worlds.map(({ row, calls }) => {
      const rest = { ...calls };
      delete rest[call.id];
      return { row, calls: rest };
    });
  }

  /** A call that changes nothing takes effect as soon as it can, which spares most of the search. */
  #withReads(world: World): World {
    for (const call of this.open)
      if (call.isReadOnly) world = this.#stepsOf(world, call)[0] ?? world;
    return world;
  }

  #stepsOf(world: World, { id, steps, follows, accepts }: Call): World[] {
    const { row, calls } = world;
    const [stepCount, result] = calls[id] ?? [0, 0];
    if (follows.some((each) => this.open.has(each) && !isDoneIn(world, each))) return [];
    const isLast = stepCount + 1 === steps.length;
    return (steps[stepCount]?.(row, result, this.now) ?? [])
      .filter(([, found]) => !isLast || accepts === null || accepts(found))
      .map(([next, found]) => ({
        row: next,
        calls: { ...calls, [id]: [stepCount + 1, isLast ? 0 : found] },
      }));
  }

  *#successorsOf(world: World): Iterable<World> {
    for (const row of this.#changesOf(world.row)) yield { row, calls: world.calls };
    for (const call of this.open) if (!call.isReadOnly) yield* this.#stepsOf(world, call);
  }

  /** What can happen without a call. */
  *#changesOf(row: Row): Iterable<Row> {
    const { delayed, holder, arriving } = row;
    if (delayed !== null && isDue(delayed, this.now)) {
      const rest = delayed.isSchedule ? row : { ...row, delayed: null };
      if (arriving.length === 0) yield admit(rest, delayed) ?? rest;
      const isRepeat = arriving.at(-1)?.name === delayed.name;
      if (!isRepeat && this.mayBeBlocked) yield { ...rest, arriving: [...arriving, delayed] };
    }
    if (arriving[0] !== undefined) {
      const rest = { ...row, arriving: arriving.slice(1) };
      yield admit(rest, arriving[0]) ?? rest;
      // It stands for any number of a schedule's runs.
      if (arriving[0].isSchedule) yield admit(row, arriving[0]) ?? row;
    }
    if (holder === lostHolder) yield end(row, "release");
    else if (holder !== null) {
      for (const { ending, from } of this.endings.get(holder) ?? [])
        if (from <= this.now) yield end(row, ending);
    } else if (this.mayLoseLocks && row.jobs.length > 0) yield { ...row, holder: lostHolder };
  }
}

export class IdHistory {
  readonly #id: string;
  readonly #now: () => number;
  readonly #events: {
    readonly at: number;
    readonly text: string;
    run: (replay: Replay) => void;
  }[] = [];
  readonly #open = new Set<Call>();
  #callCount = 0;
  #mayBeBlocked = false;
  /** By the name of a delayed job: the number of calls when its send ended. */
  readonly #storedAt = new Map<string, number>();
  /** The names of the delayed jobs whose sends are open. */
  readonly #names = new Map<Call, string>();
  readonly #writes = new Map<Call, Write>();
  /** The open sends that are not acknowledged, and whether the scan may have been blocked since they began. */
  readonly #sends = new Map<Call, { wasBlocked: boolean }>();

  constructor(id: string, now: () => number) {
    this.#id = id;
    this.#now = now;
  }

  get openCount(): number {
    return this.#open.size;
  }

  /** Throws if no order explains the history. A call that is still open may have any result. */
  verify(): void {
    const replay = new Replay();
    for (const [i, { at, run }] of this.#events.entries()) {
      const before = replay.worlds;
      replay.now = at;
      run(replay);
      if (replay.worlds.length > 0) continue;
      const events = this.#events.slice(0, i + 1).filter(({ text }) => text !== "");
      const lines = events.slice(-40).map((each) => `${Math.round(each.at)} ${each.text}`);
      const rows = [...new Set(before.map(({ row }) => JSON.stringify(row)))].slice(0, 8);
      const details = [...lines, "the row was one of:", ...rows].join("\n  ");
      throw new Error(`I1: no order explains the history of ID ${this.#id}:\n  ${details}`);
    }
  }

  /** A transaction begins, or has ended and the scan has passed it. */
  setBlocked(mayBeBlocked: boolean): void {
    this.#mayBeBlocked = mayBeBlocked;
    for (const send of this.#sends.values()) send.wasBlocked ||= mayBeBlocked;
    this.#add(mayBeBlocked ? "a transaction begins" : "the transaction is over", (replay) => {
      if (!mayBeBlocked) replay.expand();
      replay.mayBeBlocked = mayBeBlocked;
    });
  }

  /** From now on, any job may be locked for a worker that never gets it, or no longer. */
  setLosesLocks(mayLoseLocks: boolean): void {
    this.#add("", (replay) => {
      if (!mayLoseLocks) replay.expand();
      replay.mayLoseLocks = mayLoseLocks;
    });
  }

  /** Its result is "kept" or "duplicate". */
  send(job: Job): Call {
    const send = { wasBlocked: this.#mayBeBlocked };
    const isNew = this.#isStoredLater();
    const call = this.#begin(`send ${job.name} ${job.ifExists}`, (row, _, now) => {
      const waiting = row.delayed?.isSchedule ? null : row.delayed;
      const add = (to: Row): readonly [Row, Result] => {
        const admitted = admit(to, job);
        return admitted === null ? [row, "duplicate"] : [admitted, "kept"];
      };
      const overtaking = row.arriving.flatMap((each, i) =>
        each.isSchedule ? [] : [add({ ...row, arriving: row.arriving.toSpliced(i, 1) })],
      );
      if (waiting === null) return [add(row), ...overtaking];
      const mayTakePlace = job.ifExists === "replace" || isDue(waiting, now);
      return [
        ...(job.ifExists === "replace" ? [] : [[row, "duplicate"] as const]),
        ...(mayTakePlace ? [add({ ...row, delayed: null })] : []),
        ...(send.wasBlocked && isNew(waiting) ? [add(row), ...overtaking] : []),
      ];
    });
    this.#sends.set(call, send);
    return call;
  }

  /** The log has the job of this send. */
  acknowledge(call: Call): void {
    call.isAcknowledged = this.#sends.get(call)?.wasBlocked === false;
    this.#sends.delete(call);
    this.#add(`#${call.id} is stored`, () => {});
  }

  /** A delayed job or a schedule. Its result is "kept", "duplicate" or "rejected". */
  delay(job: Job, isTransactional = false): Call {
    const text = `${job.isSchedule ? "schedule" : "delay"} ${job.name} ${job.ifExists}`;
    const call = this.#begin(isTransactional ? `${text} in a transaction` : text, (row) => {
      const { delayed } = row;
      if (delayed?.isSchedule && !job.isSchedule) return [[row, "rejected"]];
      if (delayed && !job.isSchedule && job.ifExists !== "replace") return [[row, "duplicate"]];
      // A schedule that is declared again keeps its time.
      const dueAt = (delayed?.isSchedule ? delayed : job).dueAt ?? Infinity;
      const stored = [{ ...row, delayed: { ...job, dueAt } }, "kept"] as const;
      return isTransactional && write.hasOverlap ? [stored, [row, "kept"]] : [stored];
    });
    const write = this.#noteWrite(call, isTransactional);
    this.#storedAt.set(job.name, Infinity);
    this.#names.set(call, job.name);
    return call;
  }

  /** A write of a transaction that will be aborted. It only counts as an overlap. */
  abortedWrite(): Call {
    const call = this.#begin("aborted write");
    this.#noteWrite(call, true);
    return call;
  }

  /** Its result is the number of canceled jobs. With `includesQueued`, it has a second step. */
  cancel(includesQueued: boolean): Call {
    // The record of an open transaction counts as canceled.
    const delayed: Step = (row) => [
      ...(row.delayed === null ? [[row, 0] as const] : []),
      ...(row.delayed !== null || write.hasOverlap
        ? [[{ ...row, delayed: null, outcome: "canceled" }, 1] as const]
        : []),
    ];
    const queued: Step = (row, count) => {
      const rest = cancelWaiting(row);
      const added = row.jobs.length - rest.jobs.length;
      return row.arriving.length > 0 ? [] : [[rest, Number(count) + added]];
    };
    const text = includesQueued ? "cancel" : "cancel the delayed job";
    const call = this.#begin(text, delayed, ...(includesQueued ? [queued] : []));
    const write = this.#noteWrite(call, false);
    // So its outcome can also come from an attempt that fails.
    const early: Step = (row) => [row, { ...row, outcome: "canceled" }].map((each) => [each, 0]);
    this.#add("", () => {
      if (write.hasOverlap && call.steps[0] !== early) call.steps.unshift(early);
    });
    return call;
  }

  /** A tombstone in a transaction that commits. The outcome is stored when it is written. */
  cancelInTransaction(): Call {
    const call = this.#begin(
      "cancel in a transaction",
      (row) => [row.delayed === null ? [row, 0] : [{ ...row, outcome: "canceled" }, 1]],
      (row, count) => [
        [count === 1 ? { ...row, delayed: null } : row, count],
        ...(write.hasOverlap ? [[row, count] as const] : []),
      ],
    );
    const write = this.#noteWrite(call, true);
    return call;
  }

  /** Its result is "unknown", "canceled", or one of delayed, schedule, queued, running, done and dead with a name. */
  lookUp(): Call {
    const isNew = this.#isStoredLater();
    const call = this.#begin("lookUp", (row) => {
      const { delayed } = row;
      const queued = row.arriving.length > 0 ? [] : [[row, viewOf(row)] as const];
      if (delayed === null) return queued;
      const found = [
        row,
        `${delayed.isSchedule ? "schedule" : "delayed"} ${delayed.name}`,
      ] as const;
      return isNew(delayed) ? [found, ...queued] : [found];
    });
    call.isReadOnly = true;
    return call;
  }

  /** Its result is the name of the job that it has started, or "none". Without a result, that job's lock is lost. */
  fetch(): Call {
    const call: Call = this.#begin("", (row) => {
      const name = row.holder === null ? row.jobs[0]?.name : undefined;
      const holder = call.accepts === null ? lostHolder : call.id;
      const started = name === undefined ? [] : [[{ ...row, holder }, name] as const];
      return [[row, "none"], ...started];
    });
    return call;
  }

  /** The delivery of this fetch may end like this from now on, or from the given time, unless it has ended. */
  allowEnding(fetch: Call, ending: Ending, from?: number): void {
    this.#add(from === undefined ? `#${fetch.id} may ${ending}` : "", ({ endings }) =>
      endings.getOrInsert(fetch.id, []).push({ ending, from: from ?? -Infinity }),
    );
  }

  /** The delivery of this fetch is over. */
  confirmEnding(fetch: Call): void {
    this.#add(`#${fetch.id} has ended`, (replay) =>
      replay.keep(({ row }) => row.holder !== fetch.id),
    );
  }

  /** Ends a call. Without a result, any is right. True stands for any count but 0. */
  respond(call: Call, result?: Result | true): void {
    if (result === true) call.accepts = (count) => count !== 0;
    else if (result !== undefined) call.accepts = (found) => found === result;
    call.isReadOnly ||= readOnlyResults.some((each) => each === result);
    const text = result === "none" ? "" : `#${call.id} ${call.text || "fetch"} returns ${result}`;
    this.#add(text, (replay) => replay.close(call));
    const name = this.#names.get(call);
    if (name !== undefined) this.#storedAt.set(name, this.#callCount);
    for (const each of [this.#open, this.#writes, this.#sends, this.#names]) each.delete(call);
  }

  /** The result says whether the send of a delayed job had not ended at this moment. */
  #isStoredLater(): (job: Job) => boolean {
    const callCount = this.#callCount;
    return ({ name }) => (this.#storedAt.get(name) ?? 0) > callCount;
  }

  #noteWrite(call: Call, isTransactional: boolean): Write {
    const write = { isTransactional, hasOverlap: false };
    for (const other of this.#writes.values())
      if (other.isTransactional !== isTransactional) other.hasOverlap = write.hasOverlap = true;
    this.#writes.set(call, write);
    return write;
  }

  #begin(text: string, ...steps: Step[]): Call {
    // A worker can start a job before the scan has reached the next one.
    const follows = text === "" ? [] : [...this.#open].filter((each) => each.isAcknowledged);
    const id = (this.#callCount += 1);
    const call = {
      id,
      text,
      steps,
      follows,
      isAcknowledged: false,
      accepts: null,
      isReadOnly: false,
    };
    this.#open.add(call);
    this.#add(text && `#${id} ${text}`, ({ open }) => open.add(call));
    return call;
  }

  #add(text: string, run: (replay: Replay) => unknown): void {
    this.#events.push({ at: this.#now(), text, run });
  }
}
