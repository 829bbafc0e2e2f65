// Jobs with options, and the requests about them, for tests on the scripted cluster.

import { expect } from "bun:test";
import { noBytes } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { type Steps, waitFor } from "../../../src/base/steps.ts";
import type { ReadOutcome, ReadPart } from "../../../src/contracts/host/node_contract.ts";
import { JobAction, JobHeader, JobState } from "../../../src/contracts/log/jobs.ts";
import { QueueConfig } from "../../../src/contracts/log/share.ts";
import { textHeader } from "../../../src/wire/delayed_records.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import type { Request } from "../../compat/differential/session.ts";
import { ScriptedCluster, type ScriptedOptions } from "../scripted.ts";
import { record } from "./data_requests.ts";
import { ask, declareWith, enqueue, type Worker } from "./share_requests.ts";
import { begin, leaderOf } from "./transaction_requests.ts";

export type Job = Partial<Record<keyof typeof JobHeader | "key" | "value", string | number>>;

export const bytesOf = (text: string) => new Uint8Array(Buffer.from(text));
export const textOf = (bytes: Uint8Array | null | undefined) =>
  bytes && Buffer.from(bytes).toString();

/** Declares a tracked queue, which creates "t" with one partition. */
export function startTracked(
  configs: Record<string, string> = {},
  nodes = 1,
  options: ScriptedOptions = {},
) {
  const kafka = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "num.partitions": "3",
  };
  const cluster = new ScriptedCluster(nodes, { ...options, kafka });
  for (const keyType of [0, 1]) begin(cluster.node(1), "FindCoordinator", 3, { keyType })();
  // Leaders take turns, and this gives the queue another one than its coordinator.
  cluster.createTopic("spare", 1);
  declareWith(cluster, { [QueueConfig.tracksJobs]: "true", ...configs });
  return cluster;
}

function batchOfJobs(jobs: readonly Job[]): Uint8Array {
  const records = jobs.map(({ key, value = "job", ...given }) => ({
    ...record(String(value), undefined, key === undefined ? null : String(key)),
    headers: Object.entries(given).map(([name, text]) => textHeader(JobHeader[name as "id"], text)),
  }));
  return buildBatch(records);
}

export function send(cluster: ScriptedCluster, ...jobs: Job[]): void {
  enqueue(cluster, batchOfJobs(jobs));
}

const queue = { groupId: "g", topic: "t" };

export function describeJobs(cluster: ScriptedCluster, fields: Request<"DescribeJobs"> = {}) {
  return ask(leaderOf(cluster, "t"), "DescribeJobs", { ...queue, key: null, ...fields });
}

export function alterJobs(
  cluster: ScriptedCluster,
  action: keyof typeof JobAction,
  fields: Request<"AlterJobs">,
) {
  const request = { ...queue, key: null, action: JobAction[action], ...fields };
  return ask(leaderOf(cluster, "t"), "AlterJobs", request);
}

export function confirmJobs(cluster: ScriptedCluster, ...offsets: number[]) {
  return ask(leaderOf(cluster, "t"), "ConfirmJobs", { ...queue, offsets });
}

export function lookUp(cluster: ScriptedCluster, ...ids: string[]) {
  const { errorCode, jobs } = describeJobs(cluster, { ids: ids.map(bytesOf) });
  expect(errorCode).toBe(ErrorCode.NONE);
  return jobs;
}

/** Such as "0:running 1:waiting". */
export function statesOf(jobs: readonly { offset: number; state: number }[]): string {
  const nameOf = (state: number) => Object.entries(JobState).find(([, bit]) => bit === state)?.[0];
  return jobs.map(({ offset, state }) => `${offset}:${nameOf(state)}`).join(" ");
}

/** All pages of a listing. */
export function listJobs(cluster: ScriptedCluster, fields: Request<"DescribeJobs"> = {}) {
  const jobs = [];
  for (let fromOffset = 0; fromOffset >= 0;) {
    const page = describeJobs(cluster, { ...fields, fromOffset });
    expect([page.errorCode, page.nextOffset]).not.toEqual([page.errorCode, fromOffset]);
    expect(page.errorCode).toBe(ErrorCode.NONE);
    jobs.push(...page.jobs);
    fromOffset = page.nextOffset;
  }
  return jobs;
}

/** Acknowledges one job with the fields of our extensions, and returns the error code. */
export function settle(worker: Worker, offset: number, type: number, fields: object = {}): number {
  const batch = { firstOffset: offset, lastOffset: offset, acknowledgeTypes: [type], ...fields };
  const request = { topics: worker.topics([batch]), isRenewAck: true };
  const response = worker.await(worker.start("ShareAcknowledge", request));
  return response.responses[0]?.partitions[0]?.errorCode ?? response.errorCode;
}

/** Until it is restored, the cluster behaves as before its finalization. */
export function lowerLevel(cluster: ScriptedCluster): () => void {
  const { image } = cluster.node(1).node.broker;
  Object.defineProperty(image, "featureLevel", { value: 10, configurable: true });
  return () => void Reflect.deleteProperty(image, "featureLevel");
}

/** Replaces `Reads.readOne`. */
export function corruptRead(part: ReadPart): Steps<ReadOutcome> {
  return waitFor((done) => done({ status: "corrupt", records: noBytes, nextOffset: part.offset }));
}
