// Translates the Produce method's fields for delayed records.

import { create } from "@bufbuild/protobuf";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import type { DelayOptions } from "../../admin/admin.ts";
import type { DelayedResult } from "../gateway/delayed_writes.ts";
import { messageOf } from "./errors.ts";
import { type Delay, type ProduceResponse, ProduceResponseSchema } from "./pyralog.gen.ts";

export function delayOptionsOf({ id, delayMs, deliverAt }: Delay): DelayOptions {
  return {
    id,
    delayMs: delayMs === undefined ? undefined : Number(delayMs),
    deliverAt: deliverAt && timestampMs(deliverAt),
  };
}

export function delayedResponseOf(results: readonly DelayedResult[]): ProduceResponse {
  const delayed = results.map((each) => {
    if ("problem" in each) return { problem: messageOf(each.problem) };
    const { id, deliverAt } = each;
    return deliverAt === null ? { id } : { id, deliverAt: timestampFromMs(deliverAt) };
  });
  return create(ProduceResponseSchema, { delayed });
}
