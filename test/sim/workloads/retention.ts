// A producer whose timestamps are unordered, very old or in the future, and an operator who keeps
// changing the retention of its topic. checkers/retention.ts has the invariants.

import type { Slot } from "../../../src/base/ids.ts";
import { ConfigResource } from "../../../src/core/metadata/metadata.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { buildBatch, readBatch, type StoredRecord } from "../../../src/wire/records.ts";
import { RetentionModel } from "../checkers/retention.ts";
import { TopicModel } from "../checkers/topic_model.ts";
import { Client } from "../client.ts";
import { remoteSettings } from "../parameters.ts";
import type { Scenario, Task } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";
import { createTopic } from "./topics.ts";

const name = "expiring";
const batchBytesMax = 400;
/** Null removes the config. */
const choices = {
  "retention.ms": ["300", "300", "1500", "10000", "-1", "-1", null],
  "retention.bytes": ["600", "2000", "-1", null],
  "cleanup.policy": ["", "delete", null, null],
} as const;

const workloads = new WeakMap<Scenario, RetentionWorkload>();

export function retention(scenario: Scenario): void {
  scenario.spawn("retention", start(scenario));
}

export function checkRetention(scenario: Scenario): Checker {
  return {
    verify() {
      const workload = workloads.get(scenario);
      if (workload !== undefined && !scenario.mayHaveLostData)
        scenario.spawn("retention", workload.verify());
    },
  };
}

function* start(scenario: Scenario): Task {
  // A local retention of 0 is valid with every total retention.
  const local = { "local.retention.ms": scenario.random.pick(["0", "-2"]) };
  const configs = { ...local, "local.retention.bytes": "-2" };
  yield* createTopic(scenario, new TopicModel(scenario, name, 1), configs);
  const topic = scenario.cluster.image.topicByName(name) ?? fail("a topic disappeared");
  scenario.createdTopics.delete(topic.id);
  const workload = new RetentionWorkload(scenario, topic.slotOf(0) ?? fail("no partition"));
  workloads.set(scenario, workload);
  scenario.spawn("retention operator", workload.reconfigure());
  yield* workload.produce();
}

class RetentionWorkload {
  readonly #scenario: Scenario;
  readonly #slot: Slot;
  readonly #model: RetentionModel;
  /** The timestamps of the acknowledged records that `verify` has not read yet, by offset. */
  readonly #unread = new Map<number, number>();

  constructor(scenario: Scenario, slot: Slot) {
    this.#scenario = scenario;
    this.#slot = slot;
    this.#model = new RetentionModel(scenario, name, slot);
    scenario.cluster.observers.push(this.#model);
  }

  *produce(): Task {
    const { random } = this.#scenario;
    const client = new Client(this.#scenario);
    while (this.#scenario.areOperatorsActive) {
      const { time } = this.#model;
      const past = [time, time, time, time - random.below(2000), Math.floor(time / 1000)];
      const timestamp = random.chance(30) ? time + random.pick([500, 600_000]) : random.pick(past);
      const value = new Uint8Array(random.pick([1, 30, batchBytesMax - 100]));
      const records = buildBatch([{ key: null, value, timestamp, headers: [] }], {});
      const topics = [{ name, partitions: [{ index: 0, records }] }];
      const request = { acks: -1, timeoutMs: 300, topics };
      const response = yield* client.request(client.guessLeader(name, 0), "Produce", 9, request);
      const result = response?.topics[0]?.partitions[0];
      if (result?.errorCode === 0) this.#unread.set(result.baseOffset, timestamp);
      yield* this.#scenario.think(0.5);
    }
  }

  *reconfigure(): Task {
    const { random } = this.#scenario;
    const client = new Client(this.#scenario);
    while (this.#scenario.areOperatorsActive) {
      const configs = random.sample(Object.entries(choices), 2).map(([config, values]) => {
        const value = random.pick<string | null>(values);
        return { name: config, value, configOperation: value === null ? 1 : 0 };
      });
      const resources = [{ resourceType: ConfigResource.topic, resourceName: name, configs }];
      client.send(client.anyNode(), "IncrementalAlterConfigs", 1, { resources }, () => {});
      yield* this.#scenario.sleep(random.below(1000));
    }
  }

  *verify(): Task {
    const scenario = this.#scenario;
    const { image } = scenario.cluster;
    const client = new Client(scenario);
    const { time } = this.#model;
    for (const fetchOffset of this.#unread.keys())
      while (this.#unread.has(fetchOffset) && fetchOffset >= image.logStartOf(this.#slot)) {
        const partitions = [{ partition: 0, fetchOffset, partitionMaxBytes: 1 << 20 }];
        const request = { maxWaitMs: 1000, minBytes: 1, topics: [{ topic: name, partitions }] };
        const response = yield* client.request(client.guessLeader(name, 0), "Fetch", 12, request);
        const records = response?.responses[0]?.partitions[0]?.records ?? new Uint8Array(0);
        if (records.byteLength === 0) yield* scenario.think();
        for (const batch of batchesOf(records))
          for (const { offset, timestamp } of readBatch(batch) as StoredRecord[]) {
            if ((this.#unread.get(offset) ?? timestamp) !== timestamp)
              fail(`R2: offset ${offset} has another record`);
            this.#unread.delete(offset);
          }
      }
    const chunkBytes = image.isTiered(this.#slot) ? 2 * remoteSettings.chunkBytes : 0;
    yield* scenario.waitFor(() => this.#model.findExcess(time, batchBytesMax + chunkBytes));
  }
}
