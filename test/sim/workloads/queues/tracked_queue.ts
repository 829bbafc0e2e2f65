// A tracked queue (ADR 300) with random limits, on a topic of its own. Its jobs share a few IDs and keys. They
// arrive directly, in transactions, from the delay topic and from redrives. An operator cancels them, looks
// them up, trims the log, and in the end resets the queue. checkers/job_model.ts has the invariants.

import { copyHeaders } from "../../../../src/wire/job_options.ts";
import { ErrorCode } from "../../../../src/base/error_code.ts";
import { topicId } from "../../../../src/base/ids.ts";
import { Attribute } from "../../../../src/contracts/log/batch_summary.ts";
import { DelayHeader, delayTopicOf } from "../../../../src/contracts/log/delays.ts";
import { JobAction, JobHeader } from "../../../../src/contracts/log/jobs.ts";
import { isDeadLetterHeader, QueueConfig } from "../../../../src/contracts/log/share.ts";
import { keyPartitionerConfig } from "../../../../src/contracts/operations/keys.ts";
import { textHeader } from "../../../../src/wire/delayed_records.ts";
import { buildBatch, type RecordHeader, type StoredRecord } from "../../../../src/wire/records.ts";
import { JobModel, type Send, type Span } from "../../checkers/job_model.ts";
import { QueueModel } from "../../checkers/queue_model.ts";
import { type PartitionModel, TopicModel } from "../../checkers/topic_model.ts";
import { Client, isOk } from "../../client.ts";
import type { Scenario, Task } from "../../scenario.ts";
import { fail } from "../../violation.ts";
import { awaitMetadata } from "../topics.ts";
import {
  configureGroup,
  createDeadLetterTopic,
  createOwnTopic,
  readTopic,
  runWorkers,
  sendJobs,
} from "./queue.ts";

const name = "tracked";
const groupId = "tracking";
const deadLetterTopic = "dlq.tracked";
const delayTopic = delayTopicOf(name);
const target = { groupId, topic: name, key: null };
/** A node can lack the topic or the configs. */
const earlyErrors = [ErrorCode.INVALID_REQUEST, ErrorCode.GROUP_ID_NOT_FOUND];
const encoder = new TextEncoder();

export function trackedQueue(scenario: Scenario): void {
  scenario.spawn(groupId, run(scenario));
}

function* run(scenario: Scenario): Task {
  const { random } = scenario;
  const topic = new TopicModel(scenario, name, 1);
  const queue = new QueueModel(scenario, topic, {
    groupId,
    attempts: random.pick([2, 3, 5]),
    deadLetterTopic,
    isOrdered: random.chance(250),
    isDeclared: true,
    repeatsAfterCrash: scenario.parameters.noRepeats === 0,
  });
  const limits = {
    concurrency: random.pick([0, 0, 4]),
    concurrencyPerKey: random.pick([0, 1, 2]),
    rateLimitMax: random.pick([0, 0, 10]),
    rateLimitPerMs: 300,
  };
  const jobs = (queue.jobs = new JobModel(scenario, queue, limits));
  yield* createDeadLetterTopic(scenario, queue);
  yield* createOwnTopic(scenario, topic, { [keyPartitionerConfig]: "murmur2" });
  yield* configureGroup(scenario, queue, {
    [QueueConfig.tracksJobs]: "true",
    [QueueConfig.isolation]: "read_committed",
    [QueueConfig.fairBy]: random.pick(["none", "key"]),
    [QueueConfig.concurrency]: `${limits.concurrency}`,
    [QueueConfig.concurrencyPerKey]: `${limits.concurrencyPerKey}`,
    [QueueConfig.rateLimitMax]: `${limits.rateLimitMax}`,
    [QueueConfig.rateLimitPerMs]: `${limits.rateLimitPerMs}`,
  });
  const users = new Users(scenario, jobs, topic.partitions[0] ?? fail("no partition"));
  yield* users.start();
  const ends = yield* runWorkers(scenario, queue, 0.1);
  const log = yield* users.finishLog();
  queue.verify(ends, jobs.verify(log, ends[0] ?? 0));
  if (!scenario.mayHaveLostData) yield* users.replay();
}

/** Everything but the workers. */
class Users {
  readonly #scenario: Scenario;
  readonly #jobs: JobModel;
  readonly #partition: PartitionModel;
  readonly #idCount: number;
  #hasDelays = false;
  /** The log as far as it has been read, which is also as far as it may be trimmed. */
  readonly #log: StoredRecord[] = [];
  #isTrimming = false;

  constructor(scenario: Scenario, jobs: JobModel, partition: PartitionModel) {
    this.#scenario = scenario;
    this.#jobs = jobs;
    this.#partition = partition;
    this.#idCount = scenario.random.pick([3, 10, 40]);
  }

  get #now(): number {
    return this.#scenario.cluster.clock.now;
  }

  /** Each run leaves out some users, so that the others reach deeper states. */
  *start(): Task {
    const scenario = this.#scenario;
    const { random } = scenario;
    if (random.chance(500)) this.#hasDelays = yield* this.#createDelayTopic();
    this.#repeat(0.7, (client) => this.#send(client));
    this.#repeat(0.5, (client) =>
      // Before its first worker, the queue has no state that could remember a cancel.
      random.chance(300) && this.#jobs.hasStarted ? this.#cancel(client) : this.#lookUp(client),
    );
    if (this.#hasDelays) this.#repeat(2, (client) => this.#sendDelayed(client));
    if (random.chance(500)) this.#repeat(3, (client) => this.#sendInTransaction(client));
    if (random.chance(500)) scenario.spawn(groupId, this.#redrive());
    if (random.chance(400)) this.#repeat(6, (client) => this.#trim(client));
  }

  #repeat(pause: number, step: (client: Client) => Task): void {
    const scenario = this.#scenario;
    function* loop(client: Client): Task {
      for (; scenario.areOperatorsActive; yield* scenario.think(pause)) yield* step(client);
    }
    scenario.spawn(groupId, loop(new Client(scenario)));
  }

  *#createDelayTopic(): Task<boolean> {
    const scenario = this.#scenario;
    const client = new Client(scenario);
    const topics = [{ name: delayTopic, numPartitions: -1, replicationFactor: -1 }];
    while (scenario.cluster.image.topicByName(delayTopic) === undefined) {
      if (!scenario.areOperatorsActive) return false;
      yield* client.request(client.anyNode(), "CreateTopics", 7, { topics, timeoutMs: 1000 });
      yield* scenario.think();
    }
    yield* awaitMetadata(scenario);
    return true;
  }

  #newSend(kind: Send["kind"] = "plain"): Send {
    return { kind, sentAt: this.#now, endedAt: Infinity };
  }

  #newJob(send: Send, headers: readonly RecordHeader[], key: Uint8Array | null) {
    const value = `job ${this.#scenario.count("trackedJobs")}`;
    this.#jobs.sends.set(value, send);
    return { key, value: encoder.encode(value), headers, timestamp: -1 };
  }

  #randomJobs(send: Send) {
    const { random } = this.#scenario;
    return Array.from({ length: 1 + random.below(3) }, () => {
      const headers = [
        textHeader(JobHeader.priority, 1 + random.below(5)),
        textHeader(JobHeader.id, random.below(this.#idCount)),
        textHeader(JobHeader.ifExists, random.pick(["skip", "rerun", "rerun", "replace"])),
      ].slice(0, random.pick([0, 1, 2, 3, 3, 3, 3]));
      // The workers fail every job whose key is 0.
      return this.#newJob(
        send,
        headers,
        random.chance(200) ? null : Uint8Array.of(random.below(8)),
      );
    });
  }

  *#send(client: Client): Task {
    const send = this.#newSend();
    if (yield* sendJobs(client, this.#partition, this.#randomJobs(send))) send.endedAt = this.#now;
  }

  /** Returns the first offset, or -1. The checker allows for a batch that is stored all the same. */
  *#produce(
    client: Client,
    topic: string,
    records: Uint8Array,
    transactionalId: string | null = null,
  ): Task<number> {
    const topics = [{ name: topic, partitions: [{ index: 0, records }] }];
    const request = { transactionalId, acks: -1, timeoutMs: 300, topics };
    const response = yield* client.request(client.guessLeader(topic, 0), "Produce", 12, request);
    const result = response?.topics[0]?.partitions[0];
    return result?.errorCode === ErrorCode.NONE ? result.baseOffset : -1;
  }

  *#sendDelayed(client: Client): Task {
    const { random } = this.#scenario;
    const send = this.#newSend();
    const headers = [
      textHeader(DelayHeader.delayMs, random.below(400)),
      textHeader(JobHeader.ifExists, random.pick(["skip", "replace"])),
    ];
    const job = this.#newJob(send, headers, encoder.encode(`${random.below(this.#idCount)}`));
    if ((yield* this.#produce(client, delayTopic, buildBatch([job]))) >= 0)
      send.endedAt = this.#now;
    this.#scenario.count("trackedDelays");
  }

  /** A transaction whose end fails is aborted by the next one, or by its timeout. */
  *#sendInTransaction(client: Client): Task {
    const scenario = this.#scenario;
    const transactionalId = groupId;
    const node = yield* client.findCoordinator(transactionalId, 1);
    const start = { transactionalId, transactionTimeoutMs: 1500 };
    const started = yield* client.request(node, "InitProducerId", 5, start);
    if (started?.errorCode !== ErrorCode.NONE) return;
    const producer = { producerId: started.producerId, producerEpoch: started.producerEpoch };
    const send = this.#newSend("aborted");
    const options = { ...producer, baseSequence: 0, attributes: Attribute.transactional };
    const batch = buildBatch(this.#randomJobs(send), options);
    if ((yield* this.#produce(client, name, batch, transactionalId)) >= 0) send.endedAt = this.#now;
    yield* scenario.think(2);
    const committed = send.endedAt < Infinity && scenario.random.chance(700);
    if (committed) send.kind = "in-doubt";
    const end = { transactionalId, ...producer, committed };
    const ended = yield* client.request(node, "EndTxn", 5, end);
    if (committed && ended?.errorCode === ErrorCode.NONE) send.kind = "plain";
    scenario.count("trackedTransactions");
  }

  /** The gateway does not run here, so this repeats its choice of headers. */
  *#redrive(): Task {
    const scenario = this.#scenario;
    const client = new Client(scenario);
    for (
      let from = 0;
      scenario.areOperatorsActive && !scenario.mayHaveLostData;
      yield* scenario.think(4)
    ) {
      const letters: StoredRecord[] = [];
      yield* readTopic(scenario, groupId, deadLetterTopic, (each) => letters.push(each), from);
      from = (letters.at(-1)?.offset ?? from - 1) + 1;
      const send = this.#newSend("redriven");
      const jobs = letters.slice(0, 5).map(({ key, headers }) => {
        const kept = copyHeaders(headers, "sameJob").filter((each) => !isDeadLetterHeader(each));
        return this.#newJob(send, kept, key);
      });
      if (jobs.length === 0 || !scenario.areOperatorsActive) continue;
      if (yield* sendJobs(client, this.#partition, jobs)) send.endedAt = this.#now;
      scenario.count("trackedRedrives");
    }
  }

  /** Cancels only every third ID, because a cancel excuses the loss of any job of its ID. */
  *#cancel(client: Client): Task {
    const { random } = this.#scenario;
    const text = `${3 * random.below(Math.ceil(this.#idCount / 3))}`;
    const id = encoder.encode(text);
    const span: Span = { sentAt: this.#now, endedAt: Infinity };
    if (this.#hasDelays) {
      // As in job_actions.ts: the lookup waits for the jobs that are in flight to the queue.
      const node = client.guessLeader(delayTopic, 0);
      const cancel = { topic: name, token: topicId(random.id()), records: [{ id }] };
      if ((yield* client.request(node, "CancelDelayed", 0, cancel))?.errorCode !== 0) return;
      const wait = { topic: name, id: new Uint8Array(0), awaitsDeliveries: true };
      if ((yield* client.request(node, "LookUpDelayed", 0, wait))?.errorCode !== 0) return;
    }
    this.#jobs.cancels.getOrInsert(text, []).push(span);
    const request = { ...target, ids: [id], action: JobAction.cancel };
    const node = client.guessLeader(name, 0);
    if (isOk(yield* client.request(node, "AlterJobs", 0, request), ...earlyErrors))
      span.endedAt = this.#now;
  }

  *#lookUp(client: Client): Task {
    const end = this.#partition.highWatermark;
    const sentAt = this.#now;
    const offsets = Array.from({ length: Math.min(end, 20) }, (_, i) => end - 1 - i);
    const ids = [encoder.encode(`${this.#scenario.random.below(this.#idCount)}`)];
    const node = client.guessLeader(name, 0);
    const waitMs = this.#scenario.random.pick([0, 0, 300]);
    const request = { ...target, ids, offsets: waitMs > 0 ? [] : offsets, waitMs };
    const response = yield* client.request(node, "DescribeJobs", 1, request);
    if (!response || !isOk(response, ...earlyErrors)) return;
    for (const { offset, state, result } of response.jobs)
      this.#jobs.onReport(offset, state, result, sentAt);
  }

  get #readEnd(): number {
    return (this.#log.at(-1)?.offset ?? -1) + 1;
  }

  #read(): Task {
    return readTopic(this.#scenario, groupId, name, (each) => this.#log.push(each), this.#readEnd);
  }

  *#trim(client: Client): Task {
    const scenario = this.#scenario;
    const partition = this.#partition;
    if (scenario.mayHaveLostData) return;
    this.#isTrimming = true;
    yield* this.#read();
    this.#isTrimming = false;
    if (!scenario.areOperatorsActive) return;
    const offset = scenario.random.below(this.#readEnd + 1);
    partition.requestedLogStart = Math.max(partition.requestedLogStart, offset);
    const topics = [{ name, partitions: [{ partitionIndex: 0, offset }] }];
    yield* client.request(client.guessLeader(name, 0), "DeleteRecords", 1, {
      topics,
      timeoutMs: 1000,
    });
    scenario.count("trackedTrims");
  }

  /** Returns every record that the log has had. */
  *finishLog(): Task<readonly StoredRecord[]> {
    yield* this.#scenario.waitFor(() => (this.#isTrimming ? "a read of the tracked queue" : null));
    if (!this.#scenario.mayHaveLostData) yield* this.#read();
    return this.#log;
  }

  /** Sends a job, resets the queue to it, and sends its ID again (J10). Any failure ends that. */
  *replay(): Task {
    const scenario = this.#scenario;
    const client = new Client(scenario);
    const headers = [textHeader(JobHeader.id, "old"), textHeader(JobHeader.ifExists, "skip")];
    const batch = buildBatch([this.#newJob(this.#newSend(), headers, null)]);
    const startOffset = yield* this.#produce(client, name, batch);
    if (startOffset < 0) return;
    const first = { groupId, topic: name, offsets: [startOffset] };
    const scanned = yield* client.request(client.guessLeader(name, 0), "ConfirmJobs", 0, first);
    if (scanned?.duplicates[0] !== 0) return;
    scenario.onProgress(groupId);
    const topics = [{ topicName: name, partitions: [{ partitionIndex: 0, startOffset }] }];
    const node = yield* client.findCoordinator(groupId);
    const reset = yield* client.request(node, "AlterShareGroupOffsets", 0, { groupId, topics });
    if (reset?.responses[0]?.partitions[0]?.errorCode !== ErrorCode.NONE) return;
    scenario.onProgress(groupId);
    const offset = yield* this.#produce(client, name, batch);
    // The first request makes the leader drop its old state.
    for (let tries = offset < 0 ? 0 : 3; tries > 0; tries -= 1) {
      const request = { groupId, topic: name, offsets: [offset] };
      const found = yield* client.request(client.guessLeader(name, 0), "ConfirmJobs", 0, request);
      if (found?.errorCode === ErrorCode.NONE)
        return this.#jobs.onReplayed(offset, found.duplicates[0] === 1);
    }
  }
}
