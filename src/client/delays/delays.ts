// Lists, looks up, cancels and counts the records that wait for a topic.

import {
  cancelDelayed,
  cancelDelayedByKey,
  type DelayCounts,
  type DelayedPage,
  describeDelays,
  listDelayed,
  listSchedules,
  lookUpDelayed,
  newCancelToken,
  scanDelayed,
  type Schedule,
  validateId,
  type WaitingRecord,
} from "../../admin/admin.ts";
import {
  cancelsPerRequestMax,
  delayTopicOf,
  listedRecordsMax,
} from "../../contracts/log/delays.ts";
import {
  checkArgument,
  checkOptions,
  type Rule,
  text,
  textOrBytes,
  topicName,
} from "../arguments/arguments.ts";
import type { Connection } from "../network/connection.ts";
import { isUnknownTopic, UsageError } from "../errors.ts";
import type { Network } from "../network/network.ts";

interface Cancel {
  readonly id: string;
  resolve(wasWaiting: boolean): void;
  reject(error: unknown): void;
}

export interface ListWaitingOptions {
  /** Only the records that are delivered with this key. */
  readonly key?: string | Uint8Array | undefined;
  /** From 1 to 1,000. Default 100. A page also ends at about 1 MiB. */
  readonly limit?: number | undefined;
  /** The `next` of the previous page. */
  readonly after?: string | undefined;
}

const limitRule: Rule = [
  `a whole number from 1 to ${listedRecordsMax}`,
  (limit) => Number.isInteger(limit) && Number(limit) >= 1 && Number(limit) <= listedRecordsMax,
];

function bytesOf(key: string | Uint8Array): Uint8Array {
  return typeof key === "string" ? new TextEncoder().encode(key) : key;
}

function checkId(call: string, topic: string, id: string): void {
  checkArgument(call, "the topic", topic, topicName);
  checkArgument(call, "id", id, text);
  const error = validateId(id);
  if (error !== null) throw new UsageError(`${call}: ${error}`);
}

/**
 * The delayed records and schedules of any topic, as bytes.
 * @example
 * const { count, latenessMs } = await client.admin.delays.describe("reminders");
 */
export class Delays {
  readonly #network: Network;
  /** By topic, the cancels that wait for the request in flight. */
  readonly #cancels = new Map<string, Cancel[]>();

  /** @internal */
  constructor(network: Network) {
    this.#network = network;
  }

  /** Returns the waiting record or schedule with this ID, or null. */
  async lookUp(topic: string, id: string): Promise<WaitingRecord | null> {
    checkId("lookUp", topic, id);
    return this.#atLeader(topic, (node) => lookUpDelayed(node, topic, id));
  }

  /** Returns one page of waiting records and schedules, by due time. */
  async list(topic: string, options: ListWaitingOptions = {}): Promise<DelayedPage> {
    checkArgument("listWaiting", "the topic", topic, topicName);
    checkOptions("listWaiting", options, { key: textOrBytes, limit: limitRule, after: text });
    const query = { ...options, key: options.key === undefined ? undefined : bytesOf(options.key) };
    return this.#atLeader(topic, (node) => listDelayed(node, topic, query), "ListDelayed");
  }

  /** For exports: yields all waiting records in pages, at the cost of one read of each. @internal */
  async *scan(topic: string): AsyncGenerator<readonly WaitingRecord[]> {
    for (let after: string | null | undefined; after !== null;) {
      const query = { limit: listedRecordsMax, after };
      const read = (node: Connection): Promise<DelayedPage> => scanDelayed(node, topic, query);
      const page: DelayedPage = await this.#atLeader(topic, read, "ListDelayed");
      yield page.records;
      after = page.next;
    }
  }

  /** Cancels the waiting records and schedules of a key. The result lacks those of a failed attempt. */
  async cancelByKey(topic: string, key: string | Uint8Array): Promise<number> {
    checkArgument("cancelByKey", "the topic", topic, topicName);
    checkArgument("cancelByKey", "key", key, textOrBytes);
    const cancel = (node: Connection) => cancelDelayedByKey(node, topic, bytesOf(key));
    return this.#atLeader(topic, cancel, "ListDelayed");
  }

  /** Returns whether a record or schedule with this ID was waiting. Concurrent calls share requests. */
  cancel(topic: string, id: string): Promise<boolean> {
    return new Promise((resolve, reject) => {
      checkId("cancel", topic, id);
      const queue = this.#cancels.get(topic) ?? [];
      queue.push({ id, resolve, reject });
      if (!this.#cancels.has(topic)) void this.#sendCancels(topic, queue);
    });
  }

  async #sendCancels(topic: string, queue: Cancel[]): Promise<void> {
    this.#cancels.set(topic, queue);
    while (queue.length > 0) {
      const cancels = queue.splice(0, cancelsPerRequestMax);
      const ids = cancels.map(({ id }) => id);
      const token = newCancelToken();
      await this.#atLeader(topic, (node) => cancelDelayed(node, topic, ids, token)).then(
        (results) => {
          for (const [i, each] of cancels.entries()) each.resolve(results[i] === true);
        },
        (error: unknown) => {
          for (const each of cancels) each.reject(error);
        },
      );
    }
    this.#cancels.delete(topic);
  }

  /** Returns all schedules of the topic, by ID. */
  async schedules(topic: string): Promise<Schedule[]> {
    checkArgument("schedules", "the topic", topic, topicName);
    const all: Schedule[] = [];
    for (let next: string | null = ""; next !== null;) {
      const after: string = next;
      const page = await this.#atLeader(topic, (node) => listSchedules(node, topic, after));
      all.push(...page.schedules);
      next = page.next;
    }
    return all;
  }

  async describe(topic: string): Promise<DelayCounts> {
    checkArgument("describe", "the topic", topic, topicName);
    return this.#atLeader(topic, (node) => describeDelays(node, topic));
  }

  /** Runs `use` against the leader of the topic's waiting records. @internal */
  atLeader<T>(topic: string, use: (node: Connection) => Promise<T>): Promise<T> {
    return this.#atLeader(topic, use);
  }

  async #atLeader<T>(
    topic: string,
    use: (node: Connection) => Promise<T>,
    api: "DescribeDelays" | "ListDelayed" = "DescribeDelays",
  ): Promise<T> {
    const network = this.#network;
    const name = delayTopicOf(topic);
    await network.topic(topic);
    return network.withRetries(async () => {
      try {
        const found = await network.topic(name).catch((error: unknown) => {
          if (!isUnknownTopic(error)) throw error;
        });
        const leader = found?.partitions[0]?.leader ?? -1;
        const node = await (leader < 0 ? network.any() : network.node(leader));
        if (node.newestVersion(api) < 0)
          throw new UsageError(`${node.address} has no API ${api}; use Pyralog 0.10.0 or later`);
        return await use(node);
      } catch (error) {
        network.invalidate(name);
        throw error;
      }
    });
  }
}
