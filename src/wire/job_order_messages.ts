// The codec of the messages between the leaders of a tracked queue and of its delay topic.

import { type JobOrderMessage, jobOrderTables } from "../../proto/records/job_order_messages.ts";
import { UnionCodec } from "./union_codec.ts";

export type { JobOrderMessage };

export const jobOrderCodec = new UnionCodec<JobOrderMessage>(jobOrderTables);
