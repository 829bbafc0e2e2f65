// What a selector reports of a single job.

/** Where the results topic has a result, and the key that its record must have. */
export interface StoredResult {
  readonly offset: number;
  readonly size: number;
  readonly key: Uint8Array;
}

/** One job, as DescribeJobs reports it. */
export interface JobView {
  readonly offset: number;
  readonly state: number;
  readonly attempt: number;
  readonly attemptsMax: number;
  readonly priority: number;
  readonly error: string;
  /** Of a retrying job, in monotonic ms. */
  readonly dueAt: number;
  readonly postponeScope: number;
  readonly behind: number;
  readonly finishedAt: number;
  readonly progress: Uint8Array | null;
  readonly result: Uint8Array | null;
  readonly droppedResultBytes: number;
  /** In the place of `result`, until that is read. */
  readonly storedResult: StoredResult | null;
}

export function jobView(offset: number, state: number): JobView {
  return {
    offset,
    state,
    attempt: 0,
    attemptsMax: 0,
    priority: 0,
    error: "",
    dueAt: -Infinity,
    postponeScope: -1,
    behind: 0,
    finishedAt: -1,
    progress: null,
    result: null,
    droppedResultBytes: 0,
    storedResult: null,
  };
}
