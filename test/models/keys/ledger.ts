// The topic under test, as each interface writes and reads it.

import {
  KafkaError,
  PartialHistoryError,
  UnorderedHistoryError,
  UsageError,
} from "../../../src/client/client.ts";
import { Session } from "../../compat/differential/session.ts";
import { topicResource } from "../../harness/kafka/apis.ts";
import { KafkaClient } from "../../harness/kafka/client.ts";
import type { Deployment } from "../harness/deployment.ts";
import type { Key, Outcome, Read, Stamp } from "./model.ts";

export const name = "ledger";
export const partitionerConfig = "pyralog.key.partitioner";
export const erasureConfig = "pyralog.key.erasure";
/** Longer than any record's age, and than the cluster's default. */
export const ownRetentionMs = "2592000000";

const path = `/v1/topics/${name}`;
const stampOffsetsMs = { now: 0, past: -86_400_000, future: 1_800_000 };

export interface NewRecord {
  readonly key: Key;
  readonly value: number;
  readonly stamp: Stamp;
}

/** The errors with which the product says no. Any other error is a difference. */
const rejections = /^(INVALID_CONFIG|INVALID_REQUEST|POLICY_VIOLATION)$/;

export async function outcomeOf(request: Promise<unknown>): Promise<Outcome> {
  try {
    await request;
    return "done";
  } catch (error) {
    if (error instanceof KafkaError && rejections.test(error.codeName)) return "rejected";
    // The declaration of a queue reports a topic that cannot have one as a mistake of its caller.
    if (error instanceof UsageError && error.message.endsWith("(INVALID_CONFIG)"))
      return "rejected";
    throw error;
  }
}

export class Ledger {
  readonly deployment: Deployment;
  /** From the last step that read each key. */
  readonly versions = new Map<Key, string>();

  constructor(deployment: Deployment) {
    this.deployment = deployment;
  }

  get topic() {
    return this.deployment.client.topic<number>(name);
  }

  get admin() {
    return this.deployment.client.admin;
  }

  async createOverHttp(partitions: number, config: Record<string, string>): Promise<void> {
    const { status, body } = await this.deployment.http("POST", "/v1/topics", {
      name,
      partitions,
      config,
    });
    if (status >= 300) throw new Error(body.detail);
  }

  /** The next two send what Kafka's own tools send. */
  async createWithKafka(partitions: number, configs: Record<string, string>): Promise<void> {
    const producer = await KafkaClient.connect(this.deployment.server.address);
    await producer.createTopic(name, partitions, configs).finally(() => producer.close());
  }

  async replaceConfigs(): Promise<Outcome | number | undefined> {
    const session = new Session({ name: "pyralog", address: this.deployment.server.address });
    // Turning tiered storage off needs a confirmation.
    const configs = [{ name: "remote.log.delete.on.disable", value: "true" }];
    const resources = [{ resourceType: topicResource, resourceName: name, configs }];
    const { responses } = await session
      .query("AlterConfigs", 1, { resources, validateOnly: false })
      .finally(() => session.close());
    return responses[0]?.errorCode === 0 ? "done" : responses[0]?.errorCode;
  }

  async http(method: string, suffix: string, body?: unknown) {
    const response = await this.deployment.http(method, path + suffix, body);
    if (response.status >= 300) throw new Error(`${method} ${suffix}: ${response.body.detail}`);
    return response.body;
  }

  /** A command has been rejected if its error matches `rejection`. */
  async cli(args: readonly string[], rejection?: RegExp): Promise<Outcome> {
    const { code, err } = await this.deployment.cli(args);
    if (code === 0) return "done";
    if (rejection?.test(err)) return "rejected";
    throw new Error(err);
  }

  /** Returns the partition. */
  async send(via: "client" | "http" | "cli", record: NewRecord): Promise<number | undefined> {
    const { key, value } = record;
    if (via === "cli") return void (await this.cli(["produce", name, "-k", key, String(value)]));
    if (via === "http")
      return (await this.http("POST", "/records", bodyOf(record))).offsets[0].partition;
    return (await this.topic.send(value, { key, timestamp: timestampOf(record) })).partition;
  }

  async produce(record: NewRecord, partition: number): Promise<Outcome | number> {
    const key = Buffer.from(record.key);
    const value = Buffer.from(String(record.value));
    const records = [{ key, value, timestamp: timestampOf(record) }];
    const code = await this.deployment.produce(name, partition, records);
    const invalidRecord = 87;
    if (code === 0) return "done";
    return code === invalidRecord ? "rejected" : code;
  }

  async sendIfUnchanged(via: "client" | "http", record: NewRecord): Promise<Outcome> {
    const { key, value } = record;
    const ifVersion = this.versions.get(key) ?? "";
    if (via === "http") {
      const url = `${path}/records?ifVersion=${ifVersion}`;
      const { status, body } = await this.deployment.http("POST", url, bodyOf(record));
      if (status >= 500) throw new Error(body.detail);
      return status < 300 ? "done" : "rejected";
    }
    try {
      await this.topic.send(value, { key, ifVersion, timestamp: timestampOf(record) });
      return "done";
    } catch (error) {
      if (/ConflictError|version is from|needs pyralog\.key/.test(String(error))) return "rejected";
      throw error;
    }
  }

  async erase(via: "client" | "http" | "cli", key: Key): Promise<Outcome> {
    if (via === "client") return outcomeOf(this.topic.erase({ key }));
    if (via === "cli")
      return this.cli(["topic", "erase", name, "--key", key, "--yes"], /needs pyralog/);
    const { status, body } = await this.deployment.http("POST", `${path}/erasures`, {
      keys: [key],
    });
    if (status >= 300 && !body.detail.includes(erasureConfig)) throw new Error(body.detail);
    return status < 300 ? "done" : "rejected";
  }

  /** What a read of the client, a read over HTTP and the status say. */
  async wasErased(key: Key): Promise<boolean[]> {
    const { wasErased } = await this.topic.read({
      key,
      acceptPartial: true,
      acceptUnordered: true,
    });
    const { records } = await this.http("GET", `/records?key=${key}`);
    const { state } = await this.topic.erasure({ key });
    return [wasErased, records[0]?.erased === true, state !== "none"];
  }

  async readWithClient(key: Key, last: number): Promise<Read & { readonly version: string }> {
    const options = {
      key,
      acceptPartial: true,
      acceptUnordered: true,
      ...(last !== Infinity && { last }),
    };
    const { records, version, isPartial, isUnordered } = await this.topic.read(options);
    return { values: records.map(({ value }) => value), isPartial, isUnordered, version };
  }

  /** Whether a read without options throws. */
  async isReadRefused(key: Key): Promise<boolean> {
    try {
      await this.topic.read({ key });
      return false;
    } catch (error) {
      if (error instanceof PartialHistoryError || error instanceof UnorderedHistoryError)
        return true;
      throw error;
    }
  }

  /** Reads pages of at most `limit` records. */
  async readOverHttp(key: Key, last: number, limit: number) {
    const read = { values: [] as number[], isPartial: false, isUnordered: false };
    for (let start = last === Infinity ? "from=earliest" : `last=${last}`; ;) {
      const page = await this.http("GET", `/records?key=${key}&limit=${limit}&${start}`);
      for (const { erased, value } of page.records)
        read.values = erased ? [] : [...read.values, Number(value)];
      read.isPartial ||= page.partial === true;
      read.isUnordered ||= page.unordered === true;
      if (page.atEnd) return { ...read, version: String(page.version) };
      start = `from=${encodeURIComponent(page.next)}`;
    }
  }

  async readWithCli(key: Key, last: number): Promise<Read> {
    const limit = last === Infinity ? [] : ["--last", String(last)];
    const args = ["consume", name, "--key", key, "--raw", ...limit];
    const { code, out, err } = await this.deployment.cli(args);
    if (code !== 0) throw new Error(err);
    return {
      values: out.split("\n").filter(Boolean).map(Number),
      isPartial: err.includes("incomplete"),
      isUnordered: err.includes("is unknown"),
    };
  }

  async search(key: Key): Promise<Read> {
    const values: number[] = [];
    let isPartial = false;
    for (let ranges: string | null | undefined; ranges !== null;) {
      const page = await this.http("POST", "/search", { key, ranges });
      values.push(...valuesOf(page));
      isPartial ||= page.partial === true;
      ranges = page.next;
    }
    return { values: values.sort((a, b) => a - b), isPartial, isUnordered: false };
  }
}

function timestampOf({ stamp }: NewRecord): number {
  return Date.now() + stampOffsetsMs[stamp];
}

function bodyOf(record: NewRecord) {
  const { key, value } = record;
  return { key, value, timestamp: new Date(timestampOf(record)).toISOString() };
}

function valuesOf(page: { readonly records: readonly { value: unknown; erased?: true }[] }) {
  return page.records.flatMap(({ value, erased }) => (erased ? [] : Number(value)));
}
