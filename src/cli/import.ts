// `pyralog import` produces the lines of an export. It checks them first, so that a file is stored whole
// or not at all (ADR 290).

import { checkMayErase, importRulesOf, restoreWaiting } from "../admin/admin.ts";
import { calendar } from "../calendar/calendar.ts";
import { type Client, KafkaError } from "../client/client.ts";
import {
  describeCounts,
  keepsPartition,
  type PartitionChoice,
} from "../contracts/operations/copies.ts";
import {
  describeUnregistered,
  ImportCheck,
  type ImportTarget,
  RecordList,
  statedSchemasOf,
  unset,
} from "../record_codec/record_codec.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { deliveryTimeoutMs, type Target, withClient } from "./connect.ts";
import { bytes, count } from "./format.ts";
import { ImportBuffer } from "./import_buffer.ts";
import { type ImportSource, openSource } from "./import_source.ts";
import {
  addLine,
  describeTransfer,
  formatRate,
  isBlank,
  loadParser,
  type Location,
} from "./lines.ts";
import { parseCompression, requireWritable } from "./produce.ts";
import { progress } from "./progress.ts";
import { connectRegistry, guidLookup, ignoreNotFound, pathOf } from "./schema/connection.ts";
import { printMessage } from "./terminal.ts";
import { findSchemaProblem } from "../contracts/log/exported_schemas.ts";

export interface ImportOptions {
  readonly compression: string;
  readonly keepPartitions?: boolean;
  readonly byKey?: boolean;
  readonly force?: boolean;
  /** False with --no-schema-check. */
  readonly schemaCheck?: boolean;
}

/** An import awaits a record that is this much older than all that it has awaited before. */
const ageStepMs = 3_600_000;

async function targetOf({ admin }: Client, name: string): Promise<ImportTarget> {
  const { partitions } = await admin.topic(name);
  const configs = await admin.topicConfigs(name).catch((error: unknown) => {
    if (!(error instanceof KafkaError) || error.codeName !== "TOPIC_AUTHORIZATION_FAILED")
      throw error;
    printMessage(
      `not authorized to read the configs of ${name}, so its limits are not checked first`,
    );
    return [];
  });
  return { name, partitionCount: partitions.length, ...importRulesOf(configs) };
}

class Checker {
  readonly #target: ImportTarget;
  readonly #choice: PartitionChoice | undefined;
  readonly #check: ImportCheck;
  readonly #records = new RecordList();
  readonly #location: Location;
  readonly #guidOf: ReturnType<typeof guidLookup> | null;
  /** The pairs of an ID and a GUID that lines have stated, and the first lines of those not checked yet. */
  readonly #stated = new Set<string>();
  readonly #unchecked: { id: number; guid: string; line: number }[] = [];
  #failure: CommandError | null = null;

  constructor(
    target: ImportTarget,
    choice: PartitionChoice | undefined,
    name: string,
    guidOf: ReturnType<typeof guidLookup> | null,
  ) {
    this.#guidOf = guidOf;
    this.#target = target;
    this.#choice = choice;
    this.#check = new ImportCheck(target, { choice, compressesOversized: true, now: Date.now });
    this.#location = { name, line: 0 };
  }

  get lineCount(): number {
    return this.#location.line;
  }

  /** Throws at once for a line that cannot be parsed. */
  add(line: Uint8Array): void {
    const records = this.#records;
    this.#location.line += 1;
    if (isBlank(line)) return;
    records.truncate(0, 0);
    addLine(line, this.#location, records);
    for (const { id, guid } of this.#guidOf === null ? [] : statedSchemasOf(records, 0)) {
      if (!this.#stated.has(`${id} ${guid}`))
        this.#unchecked.push({ id, guid, line: this.lineCount });
      this.#stated.add(`${id} ${guid}`);
    }
    const delayed = records.delays[0];
    const { batchBytesMax } = this.#target;
    const restored =
      delayed &&
      restoreWaiting(records.recordAt(0), delayed, undefined, {
        calendar,
        now: Date.now(),
        batchBytesMax,
      });
    const problem = this.#check.add(records, 0, this.lineCount) ?? restored;
    if (typeof problem === "string") this.#failure ??= this.#rejection(this.lineCount, problem);
  }

  #rejection(line: number, problem: string): CommandError {
    const next = `correct the line, or change the topic: pyralog topic config ${this.#target.name}`;
    return new CommandError(
      CommandExit.rejected,
      `${this.#location.name}:${line}: ${problem}`,
      next,
    );
  }

  /** Throws if the lines so far cannot be stored. Different counts come first, as they explain the rest. */
  throwIfFailed(): void {
    const { name, partitionCount } = this.#target;
    const { sourceCount } = this.#check;
    if (sourceCount !== null && keepsPartition(this.#choice, sourceCount, partitionCount) === null)
      throw new CommandError(
        CommandExit.usage,
        describeCounts(sourceCount, name, partitionCount),
        "pass --keep-partitions, or --by-key, which can move a key to another partition",
      );
    if (this.#failure !== null) throw this.#failure;
  }

  get hasErasures(): boolean {
    return this.#check.hasErasures;
  }

  get hasUncheckedSchemas(): boolean {
    return this.#unchecked.length > 0;
  }

  /** Throws if a record of the lines so far would not decode with the schema that it was exported with. */
  async checkStatedSchemas(): Promise<void> {
    for (const stated of this.#unchecked.splice(0)) {
      const found = await this.#guidOf?.(stated.id);
      const problem = found === undefined ? null : findSchemaProblem(stated, found);
      if (problem !== null)
        throw new CommandError(
          CommandExit.rejected,
          `${this.#location.name}:${stated.line}: ${problem}`,
          "copy the schemas with pyralog schema import URL, or add --no-schema-check if the readers use another registry",
        );
    }
  }

  /** With one ID, the leader rejects every record or none, so the import needs no HTTP listener. */
  async checkSchemaIds(cluster: Target): Promise<void> {
    const { schemaUses } = this.#check;
    if (schemaUses.size <= this.#target.validatedParts.length) return;
    const call = await connectRegistry(cluster);
    for (const use of schemaUses.values()) {
      if (typeof use.id !== "number") continue;
      const path = pathOf("schemas", "ids", use.id, "subjects");
      const subjects = await ignoreNotFound(call<string[]>("GET", `${path}?deleted=true`));
      if (subjects?.includes(use.subject) !== true)
        throw this.#rejection(use.line, describeUnregistered(use));
    }
  }
}

async function checkAhead(source: ImportSource, checker: Checker): Promise<void> {
  const bar = progress(source.size);
  try {
    await source.preview((lines) => {
      for (const line of lines) checker.add(line);
      bar.update(source.readBytes, `checking · ${bytes(source.readBytes)}`);
    });
  } finally {
    bar.stop();
  }
}

async function store(
  source: ImportSource,
  checker: Checker,
  buffer: ImportBuffer,
  isByKey: boolean,
) {
  const bar = progress(source.size);
  const startedMs = performance.now();
  const location = { name: source.name, line: 0 };
  let oldestAwaited = Infinity;
  try {
    for await (const lines of source.read()) {
      for (const line of lines) {
        location.line += 1;
        if (location.line > checker.lineCount) {
          checker.add(line);
          checker.throwIfFailed();
          if (checker.hasUncheckedSchemas) await checker.checkStatedSchemas();
        }
        if (isBlank(line)) continue;
        const timestamp = buffer.add(line, location, isByKey);
        // If it has expired, no later line may be stored: the user's next attempt would repeat that line.
        if (timestamp !== unset && timestamp < oldestAwaited - ageStepMs) {
          oldestAwaited = timestamp;
          await buffer.flush();
        }
        if (!buffer.hasCapacity) await buffer.waitForCapacity();
        if (buffer.failure !== null) return;
      }
      const { recordCount } = buffer;
      const rate = formatRate(recordCount, startedMs);
      bar.update(
        source.readBytes,
        `${count(recordCount)} records · ${bytes(source.readBytes)} · ${rate}`,
      );
    }
  } finally {
    bar.stop();
  }
}

export async function importTopic(
  cluster: Target,
  topic: string,
  file: string | undefined,
  options: ImportOptions,
): Promise<void> {
  requireWritable(topic, options);
  loadParser();
  const compression = parseCompression(options.compression);
  const source = openSource(file);
  const isByKey = options.byKey === true;
  const choice = isByKey ? "by-key" : options.keepPartitions === true ? "keep" : undefined;
  const warn = (reason: string) =>
    printMessage(`warning: cannot check the schemas of the records: ${reason}`);
  const guidOf = options.schemaCheck === false ? null : guidLookup(cluster, warn);
  await withClient(
    cluster,
    async (client, notice) => {
      const checker = new Checker(await targetOf(client, topic), choice, source.name, guidOf);
      notice.pause();
      const startedMs = performance.now();
      const buffer = new ImportBuffer(client, topic, { compression, deliveryTimeoutMs });
      try {
        await checkAhead(source, checker);
        checker.throwIfFailed();
        await checker.checkStatedSchemas();
        await checker.checkSchemaIds(cluster);
        if (checker.hasErasures) await checkMayErase(client.erasureHost(topic));
        await store(source, checker, buffer, isByKey);
      } catch (error) {
        buffer.failure ??= error instanceof Error ? error : new Error(String(error));
      }
      await buffer.flush();
      printMessage(`imported ${describeTransfer(buffer, `to ${topic}`, startedMs)}`);
      if (buffer.failure !== null) throw buffer.failure;
    },
    { writes: true },
  ).finally(() => source.close?.());
}
