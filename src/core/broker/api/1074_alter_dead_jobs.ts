// AlterDeadJobs (1074), v0, a Pyralog extension: sends dead jobs back, or deletes them. See dead_jobs.ts.

import { delegateHandler } from "./dead_jobs.ts";

export const alterDeadJobs = delegateHandler("AlterDeadJobs");
