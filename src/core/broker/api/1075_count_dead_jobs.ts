// CountDeadJobs (1075), v0, a Pyralog extension: counts the dead jobs of queues. See dead_jobs.ts.

import { delegateHandler } from "./dead_jobs.ts";

export const countDeadJobs = delegateHandler("CountDeadJobs");
