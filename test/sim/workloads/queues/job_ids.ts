// The clients of the simulator of job IDs (job_ids.ts). Each repeats a request until it has a result, as our own
// clients do, so that every call takes effect once. A job's value is its name, and its key is its ID.

import { ErrorCode } from "../../../../src/base/error_code.ts";
import { partitionIndex, topicId } from "../../../../src/base/ids.ts";
import { Attribute } from "../../../../src/contracts/log/batch_summary.ts";
import { DelayHeader, delayTopicOf } from "../../../../src/contracts/log/delays.ts";
import {
  ifExistsValues,
  JobAction,
  JobHeader,
  JobState,
} from "../../../../src/contracts/log/jobs.ts";
import {
  AcknowledgeType,
  QueueConfig,
  ShareSessionEpoch,
} from "../../../../src/contracts/log/share.ts";
import { textHeader, textOf } from "../../../../src/wire/delayed_records.ts";
import { buildBatch, type NewRecord, readPayload } from "../../../../src/wire/records.ts";
import { type Call, type Ending, IdHistory, type Job } from "../../checkers/id_history.ts";
import { Client, isOk } from "../../client.ts";
import { shareLockMs } from "../../parameters.ts";
import type { Scenario, Task } from "../../scenario.ts";
import { fail } from "../../violation.ts";
import { awaitMetadata } from "../topics.ts";
import { recordsOf } from "./worker.ts";

/** Every run also has plain sends, delayed sends and lookups. */
export const operationNames = [
  "produce",
  "sendTwo",
  "cancel",
  "cancelDelayed",
  "cancelByKey",
  "tombstone",
  "schedule",
  "transaction",
] as const;

const topic = "jobs";
const groupId = "jobs";
const delayTopic = delayTopicOf(topic);
const target = { groupId, topic, key: null };
/** An ID gets no further call while it has this many, because each doubles the checker's work. */
const openCallsMax = 5;
const neverMs = 3_600_000;
/** A node's time is that of its last tick. */
const tickLagMs = 25;
const encoder = new TextEncoder();

interface Id {
  readonly text: string;
  readonly bytes: Uint8Array;
  readonly history: IdHistory;
}

interface Producer {
  readonly producerId: number;
  readonly producerEpoch: number;
  readonly transactionalId: string | null;
}

export class IdUsers {
  /** The topics whose leaders take part. */
  readonly topics = [topic, delayTopic, topic, delayTopic, "__consumer_offsets"];
  readonly #scenario: Scenario;
  readonly #ids: readonly Id[];
  readonly #operations: readonly string[];
  /** The tasks that may still add a job. */
  #senderCount = 0;
  #isDrained = false;
  /** The delayed jobs that are not due within the run. */
  readonly #distant = new Set<string>();

  constructor(scenario: Scenario, idCount: number, operations: readonly string[]) {
    const unknown = operations.find((name) => !operationNames.some((each) => each === name));
    if (unknown !== undefined) throw new Error(`operations must be of ${operationNames.join()}`);
    this.#scenario = scenario;
    this.#operations = operations;
    this.#ids = Array.from("abcdefgh".slice(0, idCount), (text) => ({
      text,
      bytes: encoder.encode(text),
      history: new IdHistory(text, () => this.#now),
    }));
  }

  get #now(): number {
    return this.#scenario.cluster.clock.now;
  }

  *declare(): Task {
    const scenario = this.#scenario;
    const client = new Client(scenario);
    const groupConfigs = Object.entries({
      [QueueConfig.tracksJobs]: "true",
      [QueueConfig.attempts]: "25",
      [QueueConfig.backoffMs]: scenario.random.pick(["0", "40"]),
      [QueueConfig.backoffMsMax]: "40",
      [QueueConfig.deadLetterTopic]: "",
    }).map(([name, value]) => ({ name, value }));
    yield* this.#repeat(function* () {
      const node = yield* client.findCoordinator(groupId);
      const request = { groupId, topic, groupConfigs };
      return (yield* client.request(node, "DeclareQueue", 0, request))?.isHeld || null;
    });
    const topics = [{ name: delayTopic, numPartitions: -1, replicationFactor: -1 }];
    while (scenario.cluster.image.topicByName(delayTopic) === undefined)
      yield* client.request(client.anyNode(), "CreateTopics", 7, { topics, timeoutMs: 1000 });
    if (this.#operations.includes("transaction")) yield* client.findCoordinator(groupId, 1);
    yield* awaitMetadata(scenario);
  }

  start(): void {
    const scenario = this.#scenario;
    const names = ["send", "delay", "delay", ...this.#operations];
    const single = names.filter((name) => name !== "transaction");
    for (let i = 0; i < 3; i += 1)
      this.#loop(1, (client, id) => this.#operate(client, id, scenario.random.pick(single)));
    if (names.includes("transaction")) this.#loop(8, (client, id) => this.#transact(client, id));
    this.#loop(0.4, (client, id) => this.#lookUp(client, id));
    scenario.spawn("worker", this.#work());
    scenario.spawn("drain", this.#drain());
  }

  verify(): void {
    for (const { history } of this.#ids) history.verify();
  }

  #spawnSender(task: Task): void {
    this.#senderCount += 1;
    const done = () => (this.#senderCount -= 1);
    function* run(): Task {
      yield* task;
      done();
    }
    this.#scenario.spawn("sender", run());
  }

  #loop(pause: number, step: (client: Client, id: Id) => Task<unknown>): void {
    const scenario = this.#scenario;
    const ids = this.#ids;
    function* loop(client: Client): Task {
      for (; scenario.isActive; yield* scenario.think(pause)) {
        const id = scenario.random.pick(ids);
        if (id.history.openCount < openCallsMax) yield* step(client, id);
      }
    }
    this.#spawnSender(loop(new Client(scenario)));
  }

  /** Runs `attempt` until it returns something other than null. */
  *#repeat<T>(attempt: () => Task<T | null>): Task<T> {
    for (; ; yield* this.#scenario.sleep(5 + this.#scenario.random.below(20))) {
      const result = yield* attempt();
      if (result !== null) return result;
    }
  }

  *#operate(client: Client, id: Id, name: string): Task {
    this.#scenario.count(name);
    if (name === "send" || name === "sendTwo")
      yield* this.#send(client, id, name === "send" ? 1 : 2);
    else if (name === "produce")
      this.#spawnSender(this.#send(new Client(this.#scenario), id, 1, 3));
    else if (name === "delay" || name === "schedule") yield* this.#delay(client, id, name);
    else if (name === "cancel") yield* this.#cancel(client, id);
    else yield* this.#cancelDelayed(client, id, name);
  }

  #newJob(): Job {
    const { random } = this.#scenario;
    return { name: `j${this.#scenario.count("jobs")}`, ifExists: random.pick(ifExistsValues) };
  }

  #newProducer(): Producer {
    return {
      producerId: this.#scenario.count("producers") + 1e9,
      producerEpoch: 0,
      transactionalId: null,
    };
  }

  /** Returns the result once the batch is stored, or rejected as invalid. */
  #produce(client: Client, name: string, batch: NewRecord[], producer = this.#newProducer()) {
    const { transactionalId } = producer;
    const attributes = transactionalId === null ? 0 : Attribute.transactional;
    const records = buildBatch(batch, { ...producer, baseSequence: 0, attributes });
    const topics = [{ name, partitions: [{ index: 0, records }] }];
    const request = { transactionalId, acks: -1, timeoutMs: 1000, topics };
    return this.#repeat(function* () {
      const response = yield* client.request(client.guessLeader(name, 0), "Produce", 12, request);
      const result = response?.topics[0]?.partitions[0];
      if (result?.errorCode === ErrorCode.INVALID_RECORD) return result;
      return result && isOk(result, ErrorCode.CONCURRENT_TRANSACTIONS) ? result : null;
    });
  }

  /** A Kafka producer does not ask for the verdict, so its job is only looked at after a pause. */
  *#send(client: Client, id: Id, count: number, pause = 0): Task {
    const jobs = Array.from({ length: count }, () => this.#newJob());
    const calls = jobs.map((job) => id.history.send(job));
    const { baseOffset } = yield* this.#produce(
      client,
      topic,
      jobs.map((job) => plainRecord(id, job)),
    );
    for (const call of calls) id.history.acknowledge(call);
    if (pause > 0) yield* this.#scenario.think(pause);
    yield* this.#confirm(client, id, calls, baseOffset);
  }

  *#confirm(client: Client, { history }: Id, calls: readonly Call[], baseOffset: number): Task {
    const request = { groupId, topic, offsets: calls.map((_, i) => baseOffset + i) };
    const duplicates = yield* this.#repeat(function* () {
      const response = yield* client.request(
        client.guessLeader(topic, 0),
        "ConfirmJobs",
        0,
        request,
      );
      return response && isOk(response) ? response.duplicates : null;
    });
    for (const [i, call] of calls.entries()) {
      const result = ["kept", "duplicate"][duplicates[i] ?? -1] ?? fail("I1: a job has no verdict");
      this.#scenario.count(result);
      history.respond(call, result);
    }
  }

  #newDelayedJob(id: Id, isSchedule: boolean): { job: Job; record: NewRecord } {
    const { random } = this.#scenario;
    const delayMs = isSchedule ? 100 : random.pick([0, 10, 30, 80, 200, neverMs]);
    const job = { ...this.#newJob(), isSchedule, dueAt: this.#now + delayMs - tickLagMs };
    if (delayMs === neverMs) this.#distant.add(job.name);
    const headers = [
      textHeader(isSchedule ? DelayHeader.everyMs : DelayHeader.delayMs, delayMs),
      textHeader(DelayHeader.key, id.text),
      textHeader(JobHeader.ifExists, job.ifExists),
    ];
    return {
      job,
      record: { key: id.bytes, value: encoder.encode(job.name), headers, timestamp: -1 },
    };
  }

  *#delay(client: Client, id: Id, kind: "delay" | "schedule"): Task {
    const { job, record } = this.#newDelayedJob(id, kind === "schedule");
    const call = id.history.delay(job);
    const result = yield* this.#produce(client, delayTopic, [record]);
    id.history.respond(call, job.isSchedule ? "kept" : verdictOf(result));
    // A schedule would leave its ID to itself.
    if (!job.isSchedule) return;
    yield* this.#scenario.sleep(this.#scenario.random.below(300));
    yield* this.#cancel(client, id);
  }

  *#cancel(client: Client, { bytes, history }: Id): Task {
    const { random } = this.#scenario;
    const call = history.cancel(true);
    const token = topicId(random.id());
    const request = { ...target, ids: [bytes], action: JobAction.cancel, token, delayedFrom: 0 };
    const [count] = yield* this.#repeat(function* () {
      const response = yield* client.request(client.guessLeader(topic, 0), "AlterJobs", 0, request);
      // The client retries if the response is lost.
      return response && isOk(response) && random.chance(900) ? response.counts : null;
    });
    history.respond(call, count);
  }

  /** Through the topic, which knows nothing of its queues. */
  *#cancelDelayed(client: Client, { bytes, history }: Id, how: string): Task {
    const call = history.cancel(false);
    if (how === "tombstone") {
      yield* this.#produce(client, delayTopic, [{ key: bytes, value: null, timestamp: -1 }]);
      return history.respond(call);
    }
    let count = 0;
    for (let fromOffset = 0; fromOffset >= 0 && count === 0;) {
      const fields = { topic, token: topicId(this.#scenario.random.id()) };
      [count, fromOffset] = yield* this.#repeat(function* (): Task<[number, number] | null> {
        const node = client.guessLeader(delayTopic, 0);
        if (how === "cancelByKey") {
          const request = { ...fields, key: bytes, fromOffset, otherKeys: [] };
          const response = yield* client.request(node, "CancelDelayedByKey", 0, request);
          return response && isOk(response) ? [response.canceledCount, response.nextOffset] : null;
        }
        const request = { ...fields, records: [{ id: bytes }] };
        const response = yield* client.request(node, "CancelDelayed", 0, request);
        return response && isOk(response) ? [Number(response.records[0]?.wasWaiting), -1] : null;
      });
    }
    history.respond(call, count);
  }

  /** Writes a job, which holds up the scan, or to the delay topic, or both. */
  *#transact(client: Client, id: Id): Task {
    const scenario = this.#scenario;
    const { random } = scenario;
    const { history } = id;
    const producer = yield* this.#initProducer(client);
    const committed = random.chance(700);
    for (const each of this.#ids) each.history.setBlocked(true);
    const ends: (() => Task | undefined)[] = [];
    const orders = [["job"], ["delay"], ["cancel"], ["job", "delay"], ["delay", "job"]];
    for (const kind of random.pick(orders)) {
      if (kind === "job") {
        const job = this.#newJob();
        const call = committed ? history.send(job) : null;
        const { baseOffset } = yield* this.#produce(
          client,
          topic,
          [plainRecord(id, job)],
          producer,
        );
        if (call !== null) ends.push(() => this.#confirm(client, id, [call], baseOffset));
        continue;
      }
      const { job, record } = this.#newDelayedJob(id, false);
      const tombstone = { key: id.bytes, value: null, timestamp: -1 };
      const begin = () =>
        kind === "delay" ? history.delay(job, true) : history.cancelInTransaction();
      const call = committed ? begin() : history.abortedWrite();
      const batch = [kind === "delay" ? record : tombstone];
      const verdict = verdictOf(yield* this.#produce(client, delayTopic, batch, producer));
      ends.unshift(
        () => void history.respond(call, committed && kind === "delay" ? verdict : undefined),
      );
    }
    yield* scenario.think(3);
    const request = { ...producer, transactionalId: groupId, committed };
    yield* this.#repeat(function* () {
      const node = yield* client.findCoordinator(groupId, 1);
      const response = yield* client.request(node, "EndTxn", 5, request);
      return isOk(response, ErrorCode.CONCURRENT_TRANSACTIONS) || null;
    });
    // This succeeds only once the markers are written.
    yield* this.#initProducer(client);
    for (const end of ends) yield* end() ?? [];
    yield* this.#lookUp(client, id);
    for (const each of this.#ids) each.history.setBlocked(false);
    scenario.count("transaction");
  }

  #initProducer(client: Client): Task<Producer> {
    const request = { transactionalId: groupId, transactionTimeoutMs: 600_000 };
    return this.#repeat(function* () {
      const node = yield* client.findCoordinator(groupId, 1);
      const response = yield* client.request(node, "InitProducerId", 5, request);
      if (!response || !isOk(response, ErrorCode.CONCURRENT_TRANSACTIONS)) return null;
      const { producerId, producerEpoch } = response;
      return { producerId, producerEpoch, transactionalId: groupId };
    });
  }

  *#lookUp(client: Client, { bytes, history }: Id): Task<string> {
    const call = history.lookUp();
    const request = { ...target, ids: [bytes], includesRecords: true };
    const job = yield* this.#repeat(function* () {
      const response = yield* client.request(
        client.guessLeader(topic, 0),
        "DescribeJobs",
        1,
        request,
      );
      return response && isOk(response) ? (response.jobs[0] ?? null) : null;
    });
    const name = job.record && textOf(readPayload(job.record).value);
    const view = {
      [JobState.unknown]: "unknown",
      [JobState.canceled]: "canceled",
      [JobState.delayed]: `${job.schedule ? "schedule" : "delayed"} ${name}`,
      [JobState.waiting]: `queued ${name}`,
      [JobState.retrying]: `queued ${name}`,
      [JobState.running]: `running ${name}`,
      [JobState.done]: `done ${name}`,
      [JobState.dead]: `dead ${name}`,
    }[job.state];
    this.#scenario.count("lookUp");
    history.respond(call, view ?? `state ${job.state}`);
    return view ?? "";
  }

  *#work(): Task {
    const scenario = this.#scenario;
    const client = new Client(scenario);
    const pause = scenario.random.pick([0.1, 0.5, 2]);
    const { id } = scenario.cluster.image.topicByName(topic) ?? fail("the topic disappeared");
    for (; !this.#isDrained; yield* scenario.think(scenario.isActive ? pause : 0.1)) {
      const memberId = `w${scenario.count("fetches")}`;
      const member = { groupId, memberId, shareSessionEpoch: ShareSessionEpoch.sessionless };
      const calls = this.#ids.map(({ history }) => history.fetch());
      const sentAt = this.#now;
      const expiry = sentAt + shareLockMs - tickLagMs;
      for (const [i, { history }] of this.#ids.entries())
        history.allowEnding(calls[i] ?? fail("no call"), "release", expiry);
      const response = yield* client.request(client.guessLeader(topic, 0), "ShareFetch", 2, {
        ...member,
        maxWaitMs: 40,
        minBytes: 1,
        maxRecords: 10,
        topics: [{ topicId: id, partitions: [{ partitionIndex: 0 }] }],
      });
      const result = response?.responses[0]?.partitions[0];
      const records = recordsOf(result?.records ?? null);
      // After an error or a long save, a lock may have been stored without a delivery.
      const isSure =
        isOk(response) && (result?.errorCode ?? 0) === 0 && this.#now < sentAt + shareLockMs / 2;
      for (const [i, { text, history }] of this.#ids.entries()) {
        const call = calls[i] ?? fail("no call");
        const record = records.find(({ key }) => textOf(key) === text);
        history.respond(call, record ? textOf(record.value) : isSure ? "none" : undefined);
        if (record === undefined) continue;
        const topicsOf = (type: number) => {
          const batch = {
            firstOffset: record.offset,
            lastOffset: record.offset,
            acknowledgeTypes: [type],
          };
          return [
            { topicId: id, partitions: [{ partitionIndex: 0, acknowledgementBatches: [batch] }] },
          ];
        };
        scenario.spawn(
          "handler",
          this.#handle(history, call, (type) => ({ ...member, topics: topicsOf(type) })),
        );
      }
    }
  }

  *#handle(history: IdHistory, fetch: Call, requestOf: (type: number) => object): Task {
    const scenario = this.#scenario;
    const client = new Client(scenario);
    const endings: readonly Ending[] = [
      "accept",
      "accept",
      "accept",
      "release",
      "release",
      "reject",
    ];
    const ending = scenario.isActive ? scenario.random.pick(endings) : "accept";
    yield* scenario.sleep(scenario.random.pick([0, 0, 20, 80]));
    history.allowEnding(fetch, ending);
    const request = requestOf(AcknowledgeType[ending]);
    yield* this.#repeat(function* () {
      const node = client.guessLeader(topic, 0);
      const response = yield* client.request(node, "ShareAcknowledge", 2, request);
      const result = response?.responses[0]?.partitions[0];
      if (result?.errorCode !== ErrorCode.INVALID_RECORD_STATE) return isOk(result) || null;
      // The lock has expired, or an earlier attempt has ended it. But a former leader never knew it.
      const { image } = scenario.cluster;
      const slot = image.topicByName(topic)?.slotOf(partitionIndex(0));
      return (slot !== undefined && image.leaderOf(slot) === node.id) || null;
    });
    history.confirmEnding(fetch);
    scenario.count(ending);
  }

  /** I2. */
  *#drain(): Task {
    const scenario = this.#scenario;
    const client = new Client(scenario);
    while (scenario.isActive || this.#senderCount > 0) yield* scenario.sleep(20);
    for (const id of this.#ids)
      for (; ; yield* scenario.sleep(30)) {
        const [state = "", name = ""] = (yield* this.#lookUp(client, id)).split(" ");
        if (state === "schedule" || this.#distant.has(name))
          yield* this.#cancelDelayed(client, id, "");
        else if (!["delayed", "queued", "running"].includes(state)) break;
      }
    this.#isDrained = true;
  }
}

function plainRecord(id: Id, { name, ifExists }: Job): NewRecord {
  const headers = [textHeader(JobHeader.id, id.text), textHeader(JobHeader.ifExists, ifExists)];
  return { key: id.bytes, value: encoder.encode(name), headers, timestamp: -1 };
}

function verdictOf(result: { errorCode: number; scheduleTimes: readonly number[] | null }): string {
  if (result.errorCode !== ErrorCode.NONE) return "rejected";
  return (result.scheduleTimes?.[0] ?? -1) < 0 ? "kept" : "duplicate";
}
