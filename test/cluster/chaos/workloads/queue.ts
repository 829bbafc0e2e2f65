// A work queue: a producer writes numbered jobs, and a worker takes them from a share group over HTTP.
// A job's number decides whether the worker accepts it, retries it or lets it become a dead letter.

import { deepEqual, ok } from "node:assert/strict";
import type { Member } from "../cluster/members.ts";
import type { Access } from "../cluster/access.ts";
import { deadlineMs, waitFor } from "../tasks.ts";
import { textOf, tieredConfigs } from "./topics.ts";
import type { Fixture, Workload } from "../workload.ts";

const topic = "jobs";
const deadLetterTopic = "dlq.jobs";
const group = "workers";
const partitions = 2;
const jobsPerSecond = 20;
/** The producer waits for a backlog this large. */
const waitingJobsMax = 30 * jobsPerSecond;

interface Delivery {
  readonly partition: number;
  readonly value: string;
  readonly deliveryCount: number;
  readonly receipt: string;
}

/** An abandoned job is delivered again when its lock expires. */
type Outcome = "accept" | "release" | "reject" | "abandon";

function outcomeOf(job: number, deliveryCount: number): Outcome {
  if (job % 53 === 7) return "reject";
  // These run out of deliveries.
  if (job % 199 === 11) return "release";
  if (deliveryCount > 1) return "accept";
  if (job % 101 === 5) return "abandon";
  return job % 11 === 3 ? "release" : "accept";
}

export class Queue implements Workload {
  readonly #access: Access;
  /** The jobs that the worker has tried to accept, and those for which the cluster confirmed it. */
  readonly #accepted = new Set<number>();
  readonly #confirmed = new Set<number>();
  /** Per partition, the highest confirmed job. */
  readonly #newest = Array.from({ length: partitions }, () => -1);
  #gateway: Member | undefined;
  #jobCount = 0;
  #deliveryCount = 0;
  #isStopped = false;

  private constructor({ access, tasks }: Fixture) {
    this.#access = access;
    const producer = access.client("worker").producer({ deliveryTimeoutMs: deadlineMs });
    tasks.repeat("the producer of jobs", 1000, async () => {
      if (this.#isStopped || this.#jobCount > Math.max(...this.#newest) + waitingJobsMax) return;
      const jobs = Array.from({ length: jobsPerSecond }, (_, i) => this.#jobCount + i);
      this.#jobCount += jobs.length;
      await Promise.all(
        jobs.map((job) => producer.send({ topic, partition: job % partitions, value: `${job}` })),
      );
    });
    tasks.repeat("the queue worker", 250, () => this.#work());
  }

  static async start(this: void, fixture: Fixture): Promise<Queue> {
    const { admin } = fixture.access;
    await admin.createTopic({ name: topic, partitions, configs: tieredConfigs });
    await admin.createTopic({
      name: deadLetterTopic,
      partitions: 1,
      configs: { ...tieredConfigs, "errors.deadletterqueue.group.enable": "true" },
    });
    await admin.configure(
      { group },
      {
        "share.auto.offset.reset": "earliest",
        "pyralog.share.retry.backoff.ms": "0",
        "share.record.lock.duration.ms": `${fixture.plan.sizes.lockMs ?? 15_000}`,
        "share.delivery.count.limit": "10",
        "errors.deadletterqueue.topic.name": deadLetterTopic,
        "errors.deadletterqueue.copy.record.enable": "true",
      },
    );
    await fixture.access.waitForMetadata();
    return new Queue(fixture);
  }

  /**
   * A deposed leader may deliver a record that its successor has finished (docs/reference/queues.md).
   * The worker stays with one node while that runs, so it never returns to an earlier leader.
   */
  readonly #member = (): Member => {
    if (this.#gateway?.server.running !== true) this.#gateway = this.#access.nextMember();
    return this.#gateway;
  };

  #post(route: string, body: object, statuses: readonly number[]): Promise<string> {
    const options = { body, statuses, member: this.#member };
    return this.#access.http("worker", `POST /v1/groups/${group}/${route}`, options);
  }

  async #work(): Promise<void> {
    const request = { topic, maxRecords: 200, waitMs: 2000 };
    const records: Delivery[] = JSON.parse(await this.#post("receive", request, [200])).records;
    this.#deliveryCount += records.length;
    for (const { value } of records)
      ok(!this.#confirmed.has(Number(value)), `job ${value} was delivered after its accept`);
    const byOutcome = Map.groupBy(records, (each) =>
      outcomeOf(Number(each.value), each.deliveryCount),
    );
    for (const [outcome, deliveries] of byOutcome) {
      if (outcome === "abandon") continue;
      const receipts = deliveries.map(({ receipt }) => receipt);
      const problem = await this.#post(outcome, { receipts }, [204, 409]);
      if (outcome !== "accept") continue;
      const lost: string[] = problem === "" ? [] : JSON.parse(problem).receipts;
      for (const { partition, value, receipt } of deliveries) {
        const job = Number(value);
        this.#accepted.add(job);
        if (lost.includes(receipt)) continue;
        this.#confirmed.add(job);
        this.#newest[partition] = Math.max(job, this.#newest[partition] ?? -1);
      }
    }
  }

  waitForProgress(): Promise<void> {
    const next = this.#jobCount;
    return waitFor(
      `the worker accepts job ${next} or a later one in each partition`,
      () => Math.min(...this.#newest) >= next || this.#newest,
    );
  }

  async finish(): Promise<string> {
    this.#isStopped = true;
    const jobs = Array.from({ length: this.#jobCount }, (_, job) => job);
    const isDoomed = (job: number) => outcomeOf(job, Infinity) !== "accept";
    await waitFor("the worker has accepted every job that it can", () => {
      const missing = jobs.filter((job) => !isDoomed(job) && !this.#accepted.has(job));
      return missing.length === 0 || missing.slice(0, 20);
    });
    await waitFor("the queue is empty", async () => {
      const lags = await this.#access.admin.groups.lag(group);
      return lags.filter(({ lag }) => lag === 0).length === partitions || lags;
    });
    // A failover may repeat a dead letter (docs/reference/queues.md).
    const dead = new Set<number>();
    await using client = this.#access.client("auditor");
    for await (const { records } of client.consumer([{ topic: deadLetterTopic }], {
      untilEnd: true,
    }))
      for (const { value } of records) dead.add(Number(textOf(value)));
    deepEqual(dead, new Set(jobs.filter(isDoomed)));
    return (
      `${this.#jobCount} jobs in ${this.#deliveryCount} deliveries: ${dead.size} dead letters and ` +
      `${this.#accepted.size} accepted, none delivered after one of ${this.#confirmed.size} confirmed accepts`
    );
  }
}
