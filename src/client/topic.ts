// Topics with typed values, and what they have in common with queues: what a service sends to, and runs its
// handlers on (ADR 175).

import { type DelayCounts, describeErasure, eraseKeys, type Schedule } from "../admin/admin.ts";
import type { ErasureStatus } from "../contracts/operations/erasures.ts";
import { copyHeaders } from "../wire/job_options.ts";
import type { Admin } from "./admin/admin.ts";
import {
  callback,
  checkArgument,
  checkOptions,
  fieldOf,
  flag,
  groupName,
  integerFrom,
  millisecondsFrom,
  object,
  orInfinity,
  type Rule,
  text,
  textOrBytes,
  topicName,
} from "./arguments/arguments.ts";
import type { ConditionalWrites, Versioned } from "./keys/conditional_writes.ts";
import { consumerRules, startAt } from "./consumer/consumer_options.ts";
import { declareTopic, type TopicSettings } from "./declare.ts";
import { topicRules } from "./arguments/declaration_rules.ts";
import {
  type AnyDelayOptions,
  decodeWaiting,
  type Delayed,
  type DelayedSendOptions,
  delayRules,
  type ScheduleOptions,
  scheduleRules,
  type Scheduled,
  sendDelayed,
  type Waiting,
  type WaitingPage,
} from "./delays/delayed_sends.ts";
import type { ListWaitingOptions } from "./delays/delays.ts";
import { isUnknownTopic, KafkaError, UsageError } from "./errors.ts";
import { GroupWorker } from "./group/group_worker.ts";
import { type Handler, HandlerRunner, type Received, workerRules } from "./consumer/attempt.ts";
import { erasureHostOf } from "./keys/erasures.ts";
import { type KeyHistory, readKey, type ReadOptions } from "./keys/key_reads.ts";
import type { Link, LinkOptions, LinkRequests } from "./links.ts";
import type { Network } from "./network/network.ts";
import type { ConsumeOptions } from "./group/partition_worker.ts";
import type { Producer } from "./producer/producer.ts";
import type { Delivered, OutgoingRecord } from "./records/records.ts";
import { ValueCodec, type ValueOptions } from "./records/values.ts";

export interface SendOptions extends Omit<OutgoingRecord, "topic" | "value"> {
  /** Stores the record only if its key has got no record since this version. */
  readonly ifVersion?: string;
}

export interface Worker {
  readonly done: Promise<void>;
  close(): void;
}

/** What a topic or queue needs from its client. */
export interface TopicHost {
  readonly network: Network;
  readonly admin: Admin;
  readonly links: LinkRequests;
  readonly producer: Producer;
  readonly conditional: ConditionalWrites;
  /** Starts the worker, and stops it at the signal or when the client closes. */
  run(start: () => Worker, signal: AbortSignal | undefined): Promise<void>;
}

/** The producer checks their values. */
const anything: Rule = ["", () => true];
const recordRules = { key: anything, headers: anything, partition: anything };
export const scheduleOptionRules = { ...recordRules, ...scheduleRules };
export const sendRules = {
  ...recordRules,
  ...delayRules,
  timestamp: anything,
  ifVersion: anything,
};
const readRules = {
  key: textOrBytes,
  last: integerFrom(1),
  acceptPartial: flag,
  acceptUnordered: flag,
  signal: workerRules.signal,
};
const versionRule: Rule = ["the version of a read, a send or a handler's record", text[1]];
const { untilEnd, onOutOfRange, isolation, rack } = consumerRules;
const consumeRules = {
  ...workerRules,
  attempts: orInfinity(integerFrom(1)),
  backoffMs: millisecondsFrom(0),
  maxBackoffMs: millisecondsFrom(0),
  deadLetterTopic: topicName,
  onErased: callback,
  onAssigned: callback,
  onRevoked: callback,
  from: startAt,
  untilEnd,
  onOutOfRange,
  isolation,
  rack,
};

export abstract class Destination<T, Input> {
  readonly name: string;
  /** @internal */
  protected readonly host: TopicHost;
  /** @internal */
  protected readonly codec: ValueCodec;

  /** @internal */
  constructor(host: TopicHost, call: string, name: string, options: ValueOptions) {
    checkArgument(call, "the name", name, topicName);
    this.name = name;
    this.host = host;
    this.codec = new ValueCodec(call, options);
  }

  /**
   * Resolves when the cluster has stored the value. Concurrent calls share batches. Records with the
   * same key keep the order of their calls, unless the schema is asynchronous.
   * @throws UsageError if the value is invalid.
   * @throws ConflictError if the key has changed since `ifVersion`.
   * @throws KafkaError if the cluster rejects the record.
   * @throws UnreachableError after two minutes without success. The record may have been stored.
   * @example
   * await orders.send({ id: 1, cents: 250 }, { key: "customer-42", headers: { source: "web" } });
   */
  send(value: Input, options: SendOptions & { readonly ifVersion: string }): Promise<Versioned>;
  /**
   * Without `ifVersion`, the value is stored whatever other writers do.
   * @example
   * await orders.send({ id: 1, cents: 250 });
   */
  send(value: Input, options?: SendOptions): Promise<Delivered>;
  /**
   * Resolves when the cluster has stored the value, which it appends to the topic at the due time.
   * @example
   * await reminders.send(invoice, { id: invoice.id, delayMs: 3 * 86_400_000 });
   */
  send(value: Input, options: DelayedSendOptions): Promise<Delayed>;
  async send(
    value: Input,
    options: SendOptions & AnyDelayOptions = {},
  ): Promise<Delivered | Scheduled> {
    checkOptions("send", options, sendRules);
    return this.sendChecked(value, options);
  }

  /** Hands the record to the producer before it returns, unless the schema is asynchronous. @internal */
  protected async sendChecked(
    value: Input,
    given: SendOptions & AnyDelayOptions,
    trackedGroup: string | null = null,
  ): Promise<Delivered | Scheduled> {
    // A version that is undefined by mistake must not turn the check off.
    if ("ifVersion" in given) checkArgument("send", "ifVersion", given.ifVersion, versionRule);
    const { id, delayMs, deliverAt, ifVersion, ...options } = given;
    if ((id ?? delayMs ?? deliverAt) !== undefined) {
      if (ifVersion !== undefined)
        throw new UsageError("send: a delayed record cannot have ifVersion");
      return this.sendDelayed("send", value, given, trackedGroup);
    }
    const encoded = this.codec.encode(value);
    const headers = this.codec.headersFor(value, options.headers);
    return this.#send(
      {
        ...options,
        ...(headers !== undefined && { headers }),
        topic: this.name,
        value: encoded instanceof Promise ? await encoded : encoded,
      },
      trackedGroup,
      ifVersion,
    );
  }

  /**
   * Appends the value again and again, until `cancel`. It is safe to repeat, also from many processes:
   * a schedule with the same ID, rule and `deliverAt` gets the new value, and keeps its next time.
   * @example
   * await reports.schedule({ kind: "daily" }, { id: "daily", cron: "0 9 * * *", timeZone: "Europe/Berlin" });
   */
  async schedule(value: Input, options: ScheduleOptions): Promise<Scheduled> {
    checkOptions("schedule", options, scheduleOptionRules, ["id"]);
    return this.sendDelayed("schedule", value, options);
  }

  /**
   * Returns one page of the waiting records and schedules, by due time. With a key, the node reads all
   * waiting records.
   * @example
   * const { records, next } = await reminders.listWaiting({ key: "customer-7" });
   */
  async listWaiting(options?: ListWaitingOptions): Promise<WaitingPage<T>> {
    const { records, next } = await this.host.admin.delays.list(this.name, options);
    const decoded = records.map((each) => decodeWaiting<T>(each, this.codec));
    return { records: await Promise.all(decoded), next };
  }

  /**
   * Cancels the waiting records and schedules with this key, and resolves to their number. The node reads
   * all waiting records. After an error, some may be canceled, and the call can be repeated.
   * @example
   * await reminders.cancelByKey({ key: "customer-7" });
   */
  async cancelByKey(records: { readonly key: string | Uint8Array }): Promise<number> {
    checkArgument("cancelByKey", "the argument", records, object);
    return this.host.admin.delays.cancelByKey(this.name, records.key);
  }

  /** Lists the schedules by ID. */
  schedules(): Promise<Schedule[]> {
    return this.host.admin.delays.schedules(this.name);
  }

  /** Counts the waiting records, and says whether they are delivered on time. */
  delays(): Promise<DelayCounts> {
    return this.host.admin.delays.describe(this.name);
  }

  /** @internal */
  protected async sendDelayed(
    call: "send" | "schedule",
    value: Input,
    options: SendOptions & AnyDelayOptions,
    trackedGroup: string | null = null,
  ) {
    const encoded = this.codec.encode(value);
    const headers = this.codec.headersFor(value, options.headers) ?? [];
    const record = {
      topic: this.name,
      value: encoded instanceof Promise ? await encoded : encoded,
    };
    return sendDelayed(call, { ...options, headers, ...record }, (each) =>
      this.#send(each, trackedGroup),
    );
  }

  /**
   * Returns the committed records of one key, and its version. A topic that was created with
   * `orderBy: "key"` has an index of its keys. In any other topic, this scans every partition.
   * @throws PartialHistoryError if the topic is keyed, and has lost its oldest records or is compacted.
   * @throws UnorderedHistoryError if the topic is keyed, and the order of the key's records is unknown.
   * @throws RecordError if a value cannot be decoded.
   * @example
   * const { records, version } = await ledger.read({ key: "account-7" });
   */
  async read(options: ReadOptions): Promise<KeyHistory<T>> {
    checkOptions("read", options, readRules, ["key"]);
    return readKey<T>(this.host.network, this.name, this.codec, options).catch(explainUnknownTopic);
  }

  /**
   * Sends a record that a handler has received, with the same key, value and headers and a new timestamp.
   * @example
   * await orders.consume("archiver", (order) => archive.forward(order));
   */
  async forward(record: Pick<Received<unknown>, "raw">): Promise<Delivered> {
    checkArgument("forward", "the field raw of the record", fieldOf(record, "raw"), object);
    const { key, value, headers } = record.raw;
    const kept = copyHeaders(headers, "sameJob");
    return this.#send({ topic: this.name, key, value, headers: kept }, null);
  }

  async #send(
    record: OutgoingRecord,
    trackedGroup: string | null,
    ifVersion?: string,
  ): Promise<Delivered> {
    try {
      const { producer, conditional } = this.host;
      return await (ifVersion === undefined
        ? producer.sendJob(record, trackedGroup)
        : conditional.send(record, ifVersion));
    } catch (error) {
      return explainUnknownTopic(error);
    }
  }
}

export function explainUnknownTopic(error: unknown): never {
  if (!(error instanceof KafkaError && isUnknownTopic(error))) throw error;
  throw new KafkaError(error.code, error.subject, "does not exist; call declare() first", false);
}

/**
 * A topic whose records are handled in order, by any number of consumer groups. Handlers get a `T`, and
 * `send` takes an `Input`. The two differ only if the schema transforms its values.
 * @example
 * const orders = client.topic("orders", { schema: Order });
 * await orders.send({ id: 1, cents: 250 }, { key: "customer-42" });
 * await orders.consume("billing", (order) => charge(order.value, order.signal));
 */
export class Topic<T, Input = T> extends Destination<T, Input> {
  /**
   * Creates the topic, or applies the settings to the existing one. It is safe to repeat.
   * @example
   * await orders.declare({ partitions: 6, configs: { "retention.ms": "30d" } });
   */
  declare(settings: TopicSettings = {}): Promise<void> {
    checkOptions("declare", settings, topicRules);
    return declareTopic(this.host, this.name, settings);
  }

  /**
   * Erases the key's records for good, and cancels its waiting records and schedules. Resolves once `read`
   * no longer returns the records. The topic needs the config `pyralog.key.erasure=true`, and the user needs
   * the permissions Write and Delete. After an error, repeat the call.
   * @throws KafkaError if the config or a permission is missing, or an open transaction outlasts the call.
   * @throws UnreachableError after two minutes without success.
   * @example
   * await ledger.erase({ key: "account-7" });
   */
  async erase(options: { readonly key: string | Uint8Array }): Promise<void> {
    checkOptions("erase", options, { key: textOrBytes }, ["key"]);
    const keys = [Buffer.from(options.key)];
    await eraseKeys(erasureHostOf(this.host, this.name), keys).catch(explainUnknownTopic);
  }

  /**
   * Says how far the key's last erasure has come, and what it waits for.
   * @example
   * const { state, waitsFor } = await ledger.erasure({ key: "account-7" });
   */
  async erasure(options: { readonly key: string | Uint8Array }): Promise<ErasureStatus> {
    checkOptions("erasure", options, { key: textOrBytes }, ["key"]);
    const key = Buffer.from(options.key);
    return describeErasure(erasureHostOf(this.host, this.name), key).catch(explainUnknownTopic);
  }

  /**
   * Cancels a delayed record or a schedule. Resolves to true if it was waiting, and is then never
   * delivered. Resolves to false if it was already delivered or canceled, or never existed.
   * @example
   * const wasInTime = await reminders.cancel({ id: invoice.id });
   */
  async cancel(record: { readonly id: string }): Promise<boolean> {
    checkArgument("cancel", "the argument", record, object);
    return this.host.admin.delays.cancel(this.name, record.id);
  }

  /**
   * Returns the delayed record or schedule with this ID, or null if none is waiting.
   * @example
   * const reminder = await reminders.lookUp({ id: invoice.id });
   */
  async lookUp(record: { readonly id: string }): Promise<Waiting<T> | null> {
    checkArgument("lookUp", "the argument", record, object);
    const found = await this.host.admin.delays.lookUp(this.name, record.id);
    return found && decodeWaiting(found, this.codec);
  }

  /**
   * Joins the consumer group (KIP-848), and calls the handler for each record of this member's
   * partitions, in order within each. Resolves after `signal` or `client.close()` has stopped it.
   * @throws RecordError if a record's last attempt fails and it cannot go to a dead-letter topic.
   * @throws KafkaError on an error that a retry cannot fix, such as a missing permission.
   * @example
   * await orders.consume("billing", (order) => charge(order.value, order.signal), {
   *   concurrency: 6,
   *   deadLetterTopic: "dlq.billing",
   * });
   */
  consume(group: string, handler: Handler<T>, options: ConsumeOptions = {}): Promise<void> {
    checkArgument("consume", "the group", group, groupName);
    checkArgument("consume", "the handler", handler, callback);
    checkOptions("consume", options, consumeRules);
    if (options.deadLetterTopic === this.name)
      throw new UsageError(`consume: ${this.name} cannot be its own dead-letter topic`);
    if ((options.maxBackoffMs ?? Infinity) < (options.backoffMs ?? 0))
      throw new UsageError("consume: maxBackoffMs must not be less than backoffMs");
    const { network } = this.host;
    const runner = new HandlerRunner(group, this.codec, handler, options);
    const subscription = { group, topics: [this.name] };
    return this.host.run(
      () => new GroupWorker(network, subscription, runner, options),
      options.signal,
    );
  }

  /**
   * Makes a signed link, with which a browser can read and follow one key, or all keys, without a login.
   * The user needs the permission Read on the topic.
   * @throws UsageError if the options are invalid, or the cluster cannot make links.
   * @throws KafkaError if the login fails or the permission is missing.
   * @throws UnreachableError if no URL has responded within `retryMs`.
   * @example
   * const { path } = await updates.link({ key: "customer-42" });
   * response.send(`https://live.example.com${path}`);
   */
  link(options: LinkOptions): Promise<Link> {
    checkOptions("link", options, { key: text, allKeys: flag, lifetimeMs: millisecondsFrom(1000) });
    return this.host.links.create(this.name, options);
  }
}
