// Exports a topic's waiting records and schedules while the node keeps delivering them (ADR 353).
//
// 1. The export has written the topic's records up to some offsets.
// 2. `write` lists what is waiting. A record that has left the list by then is in the topic after those
//    offsets, or in flight.
// 3. `awaitDeliveries` waits until none is in flight.
// 4. The export continues from those offsets. It skips the deliveries of the records that step 2 has written.

import { setTimeout as sleep } from "node:timers/promises";
import { type Client, type ConsumedRecord, UsageError } from "../client/client.ts";
import { DelayHeader } from "../contracts/log/delays.ts";
import { formatExportLine } from "../text/export_line.ts";
import { describeWaiting } from "../text/waiting.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { count } from "./format.ts";
import type { RegistrySchemas } from "./export_schemas.ts";

const pollMs = 100;
/** A record that is due later than this is not delivered during step 4, even if this clock is wrong. */
const soonMs = 86_400_000;
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

export class WaitingExport {
  /** An ID that was replaced during the listing counts twice. */
  count = 0;
  readonly #client: Client;
  readonly #topic: string;
  readonly #schemas: RegistrySchemas;
  /** By ID, the due times of the written records that are due soon. */
  readonly #dueSoon = new Map<string, number>();

  constructor(client: Client, topic: string, schemas: RegistrySchemas) {
    this.#schemas = schemas;
    this.#client = client;
    this.#topic = topic;
  }

  async write(partitionCount: number, sink: (text: string) => Promise<void>): Promise<void> {
    const topic = this.#topic;
    for await (const records of this.#scan()) {
      await this.#schemas.lookUp(records);
      let text = "";
      for (const record of records) {
        const { id, deliverAt, partition, schedule } = record;
        const rule = Object.entries(schedule ?? {}).filter(([, value]) => value !== null);
        const delayed = { id, deliverAt, ...Object.fromEntries(rule) };
        const place = partition === null ? {} : { partition, partitionCount };
        text += `${formatExportLine({ topic, ...place, delayed, ...this.#schemas.fieldsOf(record) }, record)}\n`;
        if (deliverAt < Date.now() + soonMs) this.#dueSoon.set(id, deliverAt);
        else this.#dueSoon.delete(id);
      }
      this.count += records.length;
      await sink(text);
    }
  }

  async *#scan() {
    const { delays } = this.#client.admin;
    // A node that cannot list waiting records can still export a topic that has none.
    const waitingCount = (await delays.describe(this.#topic)).count;
    if (waitingCount === 0) return;
    try {
      yield* delays.scan(this.#topic);
    } catch (error) {
      if (!(error instanceof UsageError)) throw error;
      throw new CommandError(
        CommandExit.failed,
        `the export lacks ${describeWaiting(waitingCount)}, because ${error.message}`,
        "upgrade that node first, or leave the waiting records out with --no-waiting",
      );
    }
  }

  /** Call it right after `write`. @throws CommandError if due records are still missing after `waitMs`. */
  async awaitDeliveries(waitMs: number): Promise<void> {
    const listedAt = performance.now();
    for (;;) {
      const elapsedMs = performance.now() - listedAt;
      const found = await this.#client.admin.delays.describe(this.#topic);
      if (found.latenessMs <= elapsedMs) return;
      // While delivery has stopped, the counts show whether the listing had every record.
      if (found.problem !== null && found.count <= this.count) return;
      if (elapsedMs >= waitMs)
        throw new CommandError(
          CommandExit.failed,
          `the export may lack some of ${count(found.count)} waiting records, because due ones are not delivered${found.problem === null ? "" : `: ${found.problem}`}`,
          `export again with a longer --wait, or check: pyralog delayed describe ${this.#topic}`,
        );
      await sleep(pollMs);
    }
  }

  /** Whether the record is the delivery of one that `write` has written. */
  hasWritten({ headers }: ConsumedRecord): boolean {
    const textOf = (name: string) =>
      decoder.decode(headers.findLast(({ key }) => key === name)?.value ?? undefined);
    return this.#dueSoon.get(textOf(DelayHeader.id)) === Number(textOf(DelayHeader.deliverAt));
  }
}
