// The memory and the deadline of a request body.

import { gatewayElementBytes, jsonRecordsMax, receiveTimeoutMs } from "../../limits/limits.ts";
import { Problem } from "./problems.ts";

/** Bun buffers this much of a body that is not being read, and does not say how much has arrived. */
export const bufferedBytesMax = 1024 * 1024;
/** A body is received, built into batches and copied for the broker. */
const bodyCopies = 3;
/** About the smallest record in JSON. */
const recordBytesMin = 16;

/** What a body of this size takes until its response: its copies, and an object for each record. */
export function memoryOfBody(bytes: number): number {
  const recordCount = Math.min(jsonRecordsMax, Math.ceil(bytes / recordBytesMin));
  return bodyCopies * bytes + gatewayElementBytes * recordCount;
}

export function bufferedBytesOf({ method, headers }: Request): number {
  if (method === "GET" || method === "HEAD") return 0;
  const length = Number(headers.get("content-length") ?? Number.NaN);
  return length >= 0 ? Math.min(length, bufferedBytesMax) : bufferedBytesMax;
}

export interface PendingBody {
  /** Monotonic ms at which the read started. */
  readonly since: number;
  readonly fail: (problem: Problem) => void;
}

/** Call about once a second. */
export function expireBodies(bodies: ReadonlySet<PendingBody>, now: number): void {
  const detail = `the request body did not arrive within ${receiveTimeoutMs} ms. Send it faster, or in smaller requests.`;
  for (const body of bodies) {
    if (now - body.since <= receiveTimeoutMs) return;
    body.fail(new Problem("slow-body", detail));
  }
}
