// DescribeDeadJobs (1073), v0, a Pyralog extension: lists a queue's dead jobs. See dead_jobs.ts.

import { delegateHandler } from "./dead_jobs.ts";

export const describeDeadJobs = delegateHandler("DescribeDeadJobs");
