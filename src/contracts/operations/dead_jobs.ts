// What the broker and the API layer share of the requests about dead jobs (ADR 435).

const success = { errorCode: 0, errorMessage: null } as const;

export const blankResponses = {
  DescribeDeadJobs: { ...success, problem: "", rest: [], dropsFailedJobs: false, jobs: [] },
  AlterDeadJobs: {
    ...success,
    problem: "",
    rest: [],
    count: 0,
    sent: 0,
    withoutHeaders: 0,
    superseded: 0,
    missing: 0,
    inDoubt: 0,
    handledBefore: 0,
    unknown: 0,
    restCount: 0,
  },
  CountDeadJobs: { ...success, counts: [] },
} as const;

export type DeadJobsApi = keyof typeof blankResponses;
