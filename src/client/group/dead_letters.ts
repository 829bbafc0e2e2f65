// Writes a consumer group's dead letters, with the same headers as a queue's. Source: KIP-1191.

import { ErrorCode } from "../../base/error_code.ts";
import { DeadLetterHeader, isDeadLetterHeader } from "../../contracts/log/share.ts";
import { deadLetterRoomBytes } from "../../limits/limits.ts";
import { Admin } from "../admin/admin.ts";
import { describeCause, type RecordError } from "../consumer/attempt.ts";
import { isTransient, isUnknownTopic, KafkaError } from "../errors.ts";
import type { Network } from "../network/network.ts";
import { Producer } from "../producer/producer.ts";
import type { ConsumedRecord } from "../records/records.ts";

type Content = Pick<ConsumedRecord, "key" | "value" | "headers">;

const noContent: Content = { key: null, value: null, headers: [] };

export class DeadLetters {
  readonly #network: Network;
  readonly #group: string;
  readonly #topic: string;
  #producer: Producer | undefined;

  constructor(network: Network, group: string, topic: string) {
    this.#network = network;
    this.#group = group;
    this.#topic = topic;
  }

  /**
   * Resolves when the dead letter is stored. One that is too large for the topic only names its record.
   * It loses the key with the value, because a key without a value would read as a deletion.
   */
  async write(error: RecordError, record: Content = noContent): Promise<void> {
    await this.#createTopic(error.topic);
    // The record may have fit its own topic only because it was compressed. Every runtime has gzip.
    const producer = (this.#producer ??= new Producer(this.#network, {
      lingerMs: 0,
      compression: "gzip",
    }));
    const send = ({ key, value, headers }: Content, dropped: readonly string[]) => {
      const own = Object.entries({
        [DeadLetterHeader.topic]: error.topic,
        [DeadLetterHeader.partition]: String(error.partition),
        [DeadLetterHeader.offset]: String(error.offset),
        [DeadLetterHeader.group]: this.#group,
        [DeadLetterHeader.deliveryCount]: String(error.attempt),
        [DeadLetterHeader.message]: describeCause(error.cause),
        ...Object.fromEntries(dropped.map((name) => [name, "true"])),
      });
      const copied = headers.filter((each) => !isDeadLetterHeader(each));
      return producer.send({ topic: this.#topic, key, value, headers: [...own, ...copied] });
    };
    const { valueDropped, headersDropped } = DeadLetterHeader;
    await send(record, [])
      .catch(ifTooLarge(() => send({ ...noContent, headers: record.headers }, [valueDropped])))
      .catch(ifTooLarge(() => send(noContent, [valueDropped, headersDropped])));
  }

  async close(): Promise<void> {
    await this.#producer?.close();
  }

  /**
   * Gives a missing topic no retention limit and room for the source's largest record, if this user may.
   * Else the send creates it.
   */
  async #createTopic(source: string): Promise<void> {
    try {
      await this.#network.topic(this.#topic);
    } catch (error) {
      if (!isUnknownTopic(error)) throw error;
      const admin = new Admin(this.#network);
      try {
        const limit = (await admin.topicConfigs(source)).find(
          ({ name }) => name === "max.message.bytes",
        );
        const bytes = Math.min(Number(limit?.value ?? 0) + deadLetterRoomBytes, 2 ** 31 - 1);
        const configs = { "max.message.bytes": bytes, "retention.ms": -1, "retention.bytes": -1 };
        await admin.createTopic({ name: this.#topic, configs });
      } catch (cause) {
        if (!(cause instanceof KafkaError) || isTransient(cause)) throw cause;
      }
    }
  }
}

const tooLargeCodes: readonly number[] = [
  ErrorCode.MESSAGE_TOO_LARGE,
  ErrorCode.RECORD_LIST_TOO_LARGE,
];

function ifTooLarge<T>(retry: () => Promise<T>): (error: unknown) => Promise<T> {
  return (error) => {
    if (error instanceof KafkaError && tooLargeCodes.includes(error.code)) return retry();
    throw error;
  };
}
