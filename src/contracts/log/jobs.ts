// The vocabulary of single jobs that nodes and clients have in common (ADR 300).

/**
 * The options of a job in a tracked queue. Numbers are decimal text. Of several headers with one name, the
 * last counts. The leader ignores a malformed value.
 */
export const JobHeader = {
  /** 1 to `jobIdBytesMax` bytes. A delayed record is delivered with the same header. */
  id: "pyralog-id",
  /** One of `ifExistsValues`. A job without it is always kept. */
  ifExists: "pyralog-if-exists",
  /** From 1, which goes first, to `priorityLast`. An ordered queue has no priorities. */
  priority: "pyralog-priority",
  /** From 1 to `jobAttemptsMax`. */
  attempts: "pyralog-attempts",
  /** From 0 to `retryDelayMsMax`. */
  backoffMs: "pyralog-backoff-ms",
} as const;

/** The headers of the copy that a redrive appends (wire/redriven_jobs.ts). */
export const RedriveHeader = {
  /** The group of the queue that runs it. */
  group: "pyralog-redrive",
  /** The offset of the record that has died. If it is negative, it counts back from the copy's offset. */
  source: "pyralog-redrive-of",
} as const;

export const ifExistsValues = ["skip", "rerun", "replace"] as const;
export type IfExists = (typeof ifExistsValues)[number];

export const priorityDefault = 3;
export const priorityLast = 5;
export const jobAttemptsMax = 25;
export const jobIdBytesMax = 256;
export const resultBytesMax = 16 * 1024;
export const progressBytesMax = 1024;
/** The IDs and offsets of one request, and the jobs of one response. */
export const jobsPerRequestMax = 1000;

/** Each is a bit, so that a listing can select several. Only a tracked queue remembers finished jobs. */
export const JobState = {
  /** There is no such job, or its outcome has expired. */
  unknown: 0,
  waiting: 1,
  running: 2,
  /** It has failed or was postponed. */
  retrying: 4,
  done: 8,
  /** Includes a job whose dead letter is still being written. */
  dead: 16,
  /** By a request, or by a newer job that has replaced it. */
  canceled: 32,
  /** It was dropped, because its ID had an unfinished job. */
  duplicate: 64,
  /** A clear, a trim, retention or a reset has taken it away. This is the last bit of an int8. */
  removed: -128,
  /** It is no bit: only a lookup by ID reports it, and only from DescribeJobs v1 on. */
  delayed: 3,
} as const;

export const finishedStates =
  JobState.done | JobState.dead | JobState.canceled | JobState.duplicate | JobState.removed;

export const JobAction = {
  /** Ends the backoff of a retrying job. */
  retry: 0,
  /** Makes a retrying job a dead letter. */
  reject: 1,
  /** Finishes a waiting or retrying job of a tracked queue. */
  cancel: 2,
  /** Finishes all waiting and retrying jobs of any queue. */
  clear: 3,
} as const;

/** What does not start until a postponed job is due. Only a tracked queue has `key` and `queue`. */
export const PostponeScope = { job: 0, key: 1, queue: 2 } as const;

/**
 * With one attempt, a delivery without an outcome still gets three tries. Otherwise one crash would make
 * dead letters of all jobs that the worker had fetched.
 */
export function attemptLimitsOf(attempts: number) {
  return { deliveryLimit: attempts === 1 ? 3 : attempts, isSingleAttempt: attempts === 1 };
}

/** The first bytes of a tracked queue's own pages. No page of backoffs starts with them. */
export const trackedPageMark = [0x81, 0] as const;
export const TrackedPageKind = {
  waiting: 1,
  rate: 2,
  outcomes: 3,
  dropped: 16,
  skipped: 17,
  cancels: 20,
  postponement: 21,
} as const;

/** Null for a page of backoffs, and for a removed page. */
export function trackedKindOf(page: Uint8Array): number | null {
  return trackedPageMark.every((byte, i) => page[i] === byte) ? (page[2] ?? null) : null;
}
