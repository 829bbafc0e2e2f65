// Sends, replaces and cancels delayed records, also in transactions, and declares a schedule again and
// again, while the delay topic is compacted (ADR 239). Each record has a value of its own.
//
//   D1  No record is in its topic before its due time, unless two machines' clocks have been that far ahead.
//   D2  A committed record that was neither replaced nor canceled is appended.
//   D3  No record is appended twice. A time of a schedule fires again only if those clocks were set back
//       across it by more than the tolerance, and then once for each step of a clock.
//   D4  A record is never appended if its cancel has returned true, or its transaction was aborted.
//   D5  With `wrongClock`, a batch that is sent again is not stored again.

import { ErrorCode } from "../../../src/base/error_code.ts";
import { topicId } from "../../../src/base/ids.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { DelayHeader, delayTopicOf } from "../../../src/contracts/log/delays.ts";
import { clockToleranceMs } from "../../../src/core/partition/partition.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { textHeader, textOf, unwrap } from "../../../src/wire/delayed_records.ts";
import { buildBatch, type NewRecord, readBatch, readPayload } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { TopicModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import { inject } from "../faults.ts";
import { wallClockStartMs } from "../node/node.ts";
import { fullStateErrorsOf } from "../pools.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { awaitMetadata, createTopic } from "./topics.ts";

const name = "later";
const delayTopic = delayTopicOf(name);
const partitionCount = 2;
const encoder = new TextEncoder();
const abortErrors: readonly number[] = [
  ErrorCode.PRODUCER_FENCED,
  ErrorCode.INVALID_PRODUCER_EPOCH,
  ErrorCode.INVALID_TXN_STATE,
  ErrorCode.TRANSACTION_ABORTABLE,
];

interface Job {
  readonly value: string;
  readonly record: NewRecord;
  /** Whether it must be appended in the end. Null if either is right. */
  isExpected: boolean | null;
}

export function delays(scenario: Scenario): void {
  scenario.spawn("delays", run(scenario));
}

function* run(scenario: Scenario): Task {
  const model = new TopicModel(scenario, name, partitionCount);
  yield* createTopic(scenario, model, { "retention.ms": "-1" });
  // The model of the other workloads knows only the records that they send.
  scenario.createdTopics.delete(scenario.cluster.image.topicByName(name)?.id ?? fail("no topic"));
  if (!(yield* createDelayTopic(scenario))) return;
  const target = new Target(scenario);
  const senders = Array.from({ length: 5 }, (_, i) => new Sender(scenario, target, i));
  let running = senders.length;
  if (scenario.parameters.wrongClock === 1) scenario.spawn("wrong clock", misleadClock(scenario));
  function* send(sender: Sender, index: number): Task {
    yield* index === 0 ? sender.keepSchedule() : sender.keepSending(index === 1);
    running -= 1;
  }
  for (const [index, each] of senders.entries()) scenario.spawn("delay sender", send(each, index));
  while (scenario.isActive) {
    yield* target.read();
    yield* scenario.think();
  }
  yield* scenario.waitFor(() => (running === 0 ? null : "delay senders"));
  yield* target.verify();
}

/** Keeps one machine's clock wrong by hours or days, and changes it before or while another node is down. */
function* misleadClock(scenario: Scenario): Task {
  const { random, cluster } = scenario;
  const machine = cluster.options.machineOf(random.pick(cluster.nodes).id);
  const wrong = cluster.nodes.filter(({ id }) => cluster.options.machineOf(id) === machine);
  const others = cluster.nodes.filter((node) => !wrong.includes(node));
  const setClock = (hours = random.pick([-720, -50, -3, 0, 3, 50, 720])): void => {
    for (const node of wrong) node.setWallSkew(hours * 3_600_000);
    scenario.count("wrongClocks");
  };
  while (scenario.isActive) {
    setClock();
    yield* scenario.sleep(random.below(1500));
    const repair = inject(random.pick(["crash", "stop"]), random.pick(others), scenario);
    yield* scenario.sleep(random.below(1000));
    if (random.chance(500)) setClock();
    yield* scenario.sleep(random.below(1000));
    repair?.();
  }
  setClock(0);
}

/** Returns false if the faults end first, because a delay topic has to wait for an upgrade. */
function* createDelayTopic(scenario: Scenario): Task<boolean> {
  const { random, cluster } = scenario;
  const client = new Client(scenario);
  const configs = Object.entries({
    "delete.retention.ms": "0",
    "min.cleanable.dirty.ratio": "0",
    "segment.ms": random.pick(["1", "300"]),
  }).map(([key, value]) => ({ name: key, value }));
  const topics = [{ name: delayTopic, numPartitions: -1, replicationFactor: -1, configs }];
  while (cluster.image.topicByName(delayTopic) === undefined) {
    if (!scenario.isActive) return false;
    yield* client.request(client.anyNode(), "CreateTopics", 7, { topics, timeoutMs: 1000 });
    yield* scenario.think();
  }
  yield* awaitMetadata(scenario);
  return true;
}

function trueTimeOf({ cluster }: Scenario): number {
  return wallClockStartMs + Math.floor(cluster.clock.now);
}

/** Reads the topic, and knows what it should have. */
class Target {
  readonly jobs: Job[] = [];
  /** The latest due time of a record that is not canceled. */
  lastDue = 0;
  /** By value: the true time before which a record with a relative delay must not be appended. */
  readonly notBefore = new Map<string, number>();
  readonly #scenario: Scenario;
  readonly #client: Client;
  readonly #positions = Array.from({ length: partitionCount }, () => 0);
  /** How often each record was read: by value, or for the schedule by due time. */
  readonly #seen = new Map<string, number>();

  constructor(scenario: Scenario) {
    this.#scenario = scenario;
    this.#client = new Client(scenario);
  }

  /** Fetches each partition once. Returns whether it has reached every high watermark. */
  *read(): Task<boolean> {
    const client = this.#client;
    let isAtEnd = true;
    for (const [partition, fetchOffset] of this.#positions.entries()) {
      const partitions = [{ partition, fetchOffset, partitionMaxBytes: 1 << 20 }];
      const request = { maxBytes: 1 << 20, topics: [{ topic: name, partitions }] };
      const node = client.guessLeader(name, partition);
      const result = (yield* client.request(node, "Fetch", 12, request))?.responses[0]
        ?.partitions[0];
      if (this.#scenario.mayHaveLostData) return true;
      for (const batch of result && isOk(result)
        ? batchesOf(result.records ?? new Uint8Array())
        : []) {
        const records = readBatch(batch);
        for (const record of isRejected(records) ? fail("a malformed batch") : records) {
          if (record.offset < fetchOffset) continue;
          this.#onRecord(record);
          this.#positions[partition] = record.offset + 1;
        }
      }
      isAtEnd &&= result?.errorCode === 0 && result.highWatermark === this.#positions[partition];
    }
    return isAtEnd;
  }

  #onRecord(record: NewRecord): void {
    const scenario = this.#scenario;
    const value = textOf(record.value);
    const due = unwrap(record).deliverAt ?? fail("a delivered record has no due time");
    const earlyMs = (this.notBefore.get(value) ?? due) - trueTimeOf(scenario);
    if (earlyMs > this.#aheadMsMax) fail(`D1: ${value} was appended ${earlyMs} ms early`);
    const identity = value === "tick" ? `tick ${due}` : value;
    const count = this.#seen.get(identity) ?? 0;
    if (count > (value === "tick" ? this.#repeatsMaxOf(due) : 0))
      fail(`D3: ${identity} was appended ${count + 1} times`);
    this.#seen.set(identity, count + 1);
    scenario.count(value === "tick" ? "scheduleTicks" : "delayedRecords");
    scenario.onProgress("delays");
  }

  /** The leader rearms a schedule only after a rewind beyond `clockToleranceMs` (ADR 270). */
  #repeatsMaxOf(due: number): number {
    const steps = this.#scenario.cluster.nodes.flatMap(({ wallSteps }) => wallSteps);
    const aheadMs = this.#aheadMsMax;
    const behindMs = -Math.min(0, ...steps.map(({ skewMs }) => skewMs));
    if (aheadMs === 0 || aheadMs + behindMs <= clockToleranceMs) return 0;
    const earliestMs = Math.min(...steps.map(({ atMs }) => atMs)) - behindMs;
    return due > earliestMs ? steps.length : 0;
  }

  /** With fewer than three machines, a node may have no second opinion. */
  get #aheadMsMax(): number {
    const { image, nodes } = this.#scenario.cluster;
    const skews = nodes.map(({ wallSkewMsMax }) => wallSkewMsMax).sort((a, b) => b - a);
    const original = nodes.slice(0, this.#scenario.parameters.nodes);
    const known = original.filter(({ id }) => image.nodeOf(id) !== undefined);
    const machineCount = new Set(known.map(({ id }) => image.machineOf(id))).size;
    return skews[machineCount >= 3 ? 1 : 0] ?? 0;
  }

  *verify(): Task {
    const scenario = this.#scenario;
    const client = this.#client;
    while (!scenario.mayHaveLostData) {
      const leader = client.guessLeader(delayTopic, 0);
      const counts = yield* client.request(leader, "DescribeDelays", 0, { topic: name });
      if ((yield* this.read()) && isOk(counts) && counts?.count === 0) break;
      // Clocks that are behind make records late.
      if (scenario.cluster.nodes.some(({ wallMs }) => wallMs < this.lastDue))
        scenario.onProgress("delays");
      yield* scenario.sleep(100);
    }
    for (const { value, isExpected } of this.jobs) {
      const isSeen = this.#seen.has(value);
      scenario.checkDurable(isExpected !== true || isSeen, () => `D2: ${value} is lost`);
      scenario.checkDurable(isExpected !== false || !isSeen, () => `D4: ${value} was appended`);
    }
  }
}

/** An idempotent producer with one request at a time. Each ID belongs to one sender. */
class Sender {
  readonly #scenario: Scenario;
  readonly #target: Target;
  readonly #client: Client;
  readonly #producerId: number;
  #sequence = 0;
  /** Of the last response to a Produce request. */
  #baseOffset = -1;

  constructor(scenario: Scenario, target: Target, index: number) {
    this.#scenario = scenario;
    this.#target = target;
    this.#client = new Client(scenario);
    this.#producerId = 2 ** 40 + index;
  }

  *keepSending(usesTransactions: boolean): Task {
    const scenario = this.#scenario;
    const { random } = scenario;
    /** Records that only a wrong clock can make due. */
    const distant: Job[] = [];
    for (; scenario.isActive && !scenario.mayHaveLostData; yield* scenario.think()) {
      const jobs = Array.from({ length: 1 + random.below(4) }, () =>
        this.#newJob(`id-${scenario.count("delayIds")}`, random.below(random.pick([100, 2000]))),
      );
      if (distant.length < 3)
        distant.push(this.#newJob(`id-${scenario.count("delayIds")}`, 20_000));
      else if (scenario.parameters.wrongClock === 1 && random.chance(200))
        distant.push(this.#newRelativeJob());
      yield* this.#send([...jobs, ...distant.filter(({ isExpected }) => isExpected === null)]);
      if (random.chance(400) && !usesTransactions) continue;
      yield* scenario.think();
      const first = random.pick(jobs);
      yield* this.#lookUp(random.pick([first, ...distant]));
      const second = (): Job => this.#newJob(textOf(first.record.key), random.below(500));
      if (usesTransactions) yield* this.#replaceInTransaction(first, second());
      else if (random.chance(500)) yield* this.#cancel(first);
      else {
        yield* this.#send([second()]);
        first.isExpected = null;
      }
    }
    for (const job of distant) yield* this.#cancel(job);
  }

  *keepSchedule(): Task {
    const scenario = this.#scenario;
    const headers = [textHeader(DelayHeader.everyMs, 150)];
    const record = {
      key: encoder.encode("tick"),
      value: encoder.encode("tick"),
      timestamp: -1,
      headers,
    };
    const schedule: Job = { value: "tick", record, isExpected: null };
    do {
      yield* this.#send([schedule]);
      yield* scenario.think(3);
    } while (scenario.isActive && !scenario.mayHaveLostData);
    yield* this.#cancel(schedule);
    scenario.checkDurable(schedule.isExpected !== true, () => "D2: the schedule is lost");
  }

  #newJob(id: string, delayMs: number): Job {
    const { random } = this.#scenario;
    const due = trueTimeOf(this.#scenario) + delayMs;
    const value = `${id}/${this.#target.jobs.length}`;
    const headers = [textHeader(DelayHeader.deliverAt, due)];
    if (random.chance(500)) headers.push(textHeader(DelayHeader.key, random.below(10)));
    const record = {
      key: encoder.encode(id),
      value: encoder.encode(value),
      timestamp: -1,
      headers,
    };
    const job = { value, record, isExpected: null };
    this.#target.jobs.push(job);
    this.#target.lastDue = Math.max(this.#target.lastDue, delayMs > 2000 ? 0 : due);
    return job;
  }

  /** The leader computes its due time. */
  #newRelativeJob(): Job {
    const delayMs = 600_000;
    const job = this.#newJob(`id-${this.#scenario.count("delayIds")}`, delayMs);
    this.#target.notBefore.set(job.value, trueTimeOf(this.#scenario) + delayMs);
    const headers = [textHeader(DelayHeader.delayMs, delayMs)];
    return Object.assign(job, { record: { ...job.record, headers } });
  }

  *#send(jobs: readonly Job[]): Task {
    const producer = {
      producerId: this.#producerId,
      producerEpoch: 0,
      baseSequence: this.#sequence,
    };
    const batch = buildBatch(
      jobs.map(({ record }) => record),
      producer,
    );
    yield* this.#produce(batch, null);
    const { parameters, random } = this.#scenario;
    if (parameters.wrongClock === 1 && random.chance(300)) {
      const first = this.#baseOffset;
      yield* this.#scenario.sleep(random.below(1500));
      yield* this.#produce(batch, null);
      this.#scenario.count("delayRetries");
      const isKnown = this.#baseOffset === first;
      this.#scenario.checkDurable(
        isKnown,
        () => `D5: the batch at offset ${first} was stored again`,
      );
    }
    this.#sequence += jobs.length;
    for (const job of jobs) job.isExpected = true;
  }

  #produce(records: Uint8Array, transactionalId: string | null): Task<boolean> {
    const client = this.#client;
    const topics = [{ name: delayTopic, partitions: [{ index: 0, records }] }];
    const request = { transactionalId, acks: -1, timeoutMs: 500, topics };
    const note = (baseOffset = -1) => (this.#baseOffset = baseOffset);
    return this.#retry(function* () {
      const response = yield* client.request(
        client.guessLeader(delayTopic, 0),
        "Produce",
        12,
        request,
      );
      const result = response?.topics[0]?.partitions[0];
      note(result?.baseOffset);
      return result;
    });
  }

  /** Returns false if the transaction was aborted, or data may have been lost. */
  *#retry(attempt: () => Task<{ readonly errorCode: number } | null | undefined>): Task<boolean> {
    const scenario = this.#scenario;
    for (; ; yield* scenario.think(0.3)) {
      const result = yield* attempt();
      if (scenario.mayHaveLostData || abortErrors.includes(result?.errorCode ?? 0)) return false;
      if (isOk(result, ErrorCode.CONCURRENT_TRANSACTIONS, ...fullStateErrorsOf(scenario)))
        return true;
    }
  }

  *#lookUp({ value, record }: Job): Task {
    const client = this.#client;
    const request = { topic: name, id: record.key ?? fail("no ID") };
    const response = yield* client.request(
      client.guessLeader(delayTopic, 0),
      "LookUpDelayed",
      0,
      request,
    );
    if (!isOk(response) || !response?.payload) return;
    this.#scenario.count("delayLookups");
    if (textOf(readPayload(response.payload).value) !== value)
      fail(`a lookup of ${value} found another record`);
  }

  *#cancel(job: Job): Task {
    const client = this.#client;
    const records = [{ id: job.record.key ?? fail("no ID") }];
    const request = { topic: name, token: topicId(this.#scenario.random.id()), records };
    let attempts = 0;
    let wasWaiting = false;
    yield* this.#retry(function* () {
      attempts += 1;
      const response = yield* client.request(
        client.guessLeader(delayTopic, 0),
        "CancelDelayed",
        0,
        request,
      );
      wasWaiting = response?.records[0]?.wasWaiting === true;
      return response;
    });
    this.#scenario.count(wasWaiting ? "cancelsInTime" : "cancelsTooLate");
    // With delete.retention.ms=0, a retry can come after the tombstone that has its result has expired.
    job.isExpected = wasWaiting ? false : attempts === 1 ? true : null;
  }

  *#replaceInTransaction(first: Job, second: Job): Task {
    const scenario = this.#scenario;
    const client = this.#client;
    const transactionalId = "delays";
    const producer = { producerId: -1, producerEpoch: -1 };
    yield* this.#retry(function* () {
      const request = { transactionalId, transactionTimeoutMs: 1500 };
      const node = yield* client.findCoordinator(transactionalId, 1);
      const response = yield* client.request(node, "InitProducerId", 5, request);
      producer.producerId = response?.producerId ?? -1;
      producer.producerEpoch = response?.producerEpoch ?? -1;
      return response;
    });
    if (scenario.mayHaveLostData) return;
    const options = { ...producer, baseSequence: 0, attributes: Attribute.transactional };
    const isWritten = yield* this.#produce(buildBatch([second.record], options), transactionalId);
    yield* scenario.think(2);
    const committed = isWritten && scenario.random.chance(600);
    const isEnded = yield* this.#retry(function* () {
      const node = yield* client.findCoordinator(transactionalId, 1);
      return yield* client.request(node, "EndTxn", 5, { transactionalId, ...producer, committed });
    });
    scenario.count("delayTransactions");
    second.isExpected = committed && (isEnded || null);
    if (committed) first.isExpected = null;
    // The marker follows the response, and the final count must include the record.
    const slot = scenario.cluster.image.topicByName(delayTopic)?.slotOf(0) ?? fail("no topic");
    yield* scenario.waitFor(() => {
      const leader = scenario.cluster.node(scenario.cluster.image.leaderOf(slot));
      const broker = leader.process?.data.node.broker;
      const ownSlot = broker?.image.topicByName(delayTopic)?.slotOf(0);
      const partition = ownSlot === undefined ? undefined : broker?.delays.led.get(ownSlot);
      const isSettled = partition?.isLoaded === true && partition.state.transactions.isEmpty;
      return isSettled || scenario.isActive || scenario.mayHaveLostData ? null : "a marker";
    });
  }
}
