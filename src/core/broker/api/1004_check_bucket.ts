// CheckBucket (1004), v0, a Pyralog extension. Each node has its own settings, credentials and route to
// the bucket, so a client sends the request to every node (ADR 345).

import type {
  CheckBucketRequest,
  CheckBucketResponse,
} from "../../../../proto/kafka/1004_check_bucket.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<CheckBucketRequest, CheckBucketResponse>): void {
  const errorCode = ErrorCode.NONE;
  if (broker.settings.remote === undefined)
    return broker.reply(call, { errorCode, hasBucket: false, problem: null });
  broker.partitions.remote.check((problem) =>
    broker.reply(call, { errorCode, hasBucket: true, problem }),
  );
}

export const checkBucket = defineHandler("CheckBucket", handle);
