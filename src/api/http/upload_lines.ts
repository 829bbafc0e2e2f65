// What becomes of the lines of an NDJSON upload: a group of them is written, or in a dry run only checked.

import { restoreWaiting } from "../../admin/admin.ts";
import { elementAt } from "../../base/arrays.ts";
import { calendar } from "../../calendar/calendar.ts";
import { delayTopicOf } from "../../contracts/log/delays.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import {
  describeUnregistered,
  ImportCheck,
  type JsonOptions,
  numberAt,
  parseJsonRecord,
  RecordList,
  statedSchemasOf,
  unset,
} from "../../record_codec/record_codec.ts";
import { headersDroppedFor } from "../../wire/job_options.ts";
import { ownRulesOf } from "../../wire/record_validation.ts";
import { Problem } from "../gateway/problems.ts";
import { checkSourceCounts, type WriteOptions } from "../gateway/record_write.ts";
import type { Session } from "../gateway/session.ts";
import { type WriteResults, writeRecords } from "../gateway/writes.ts";
import { writeWithErasures } from "./upload_erasures.ts";
import { registryOf } from "../schemas/loader.ts";
import { encodeRecords, type PartSchemas } from "../schemas/serde.ts";
import { findReadable } from "../schemas/access.ts";
import { guidOf } from "../../registry/contract.ts";
import { findSchemaProblem } from "../../contracts/log/exported_schemas.ts";

export interface UploadOptions extends WriteOptions {
  readonly schemas: PartSchemas;
  readonly isDryRun: boolean;
}

class Lines {
  readonly records = new RecordList();
  /** The 1-based number of the line of each record. */
  readonly numbers: number[] = [];
}

export class LineGroup {
  readonly plain = new Lines();
  /** The waiting records and schedules of an export, which few groups have. */
  waiting: Lines | null = null;
  /** By line number. */
  readonly problems = new Map<number, Problem>();
  /** By record of `plain`. Null until they have been written. */
  results: Pick<WriteResults, "partitions" | "offsets"> | null = null;
  /** The IDs of the waiting records that have been written, by line number. */
  readonly ids = new Map<number, string>();

  /** @throws RecordError, and then adds nothing. */
  add(line: Uint8Array, number: number, options: JsonOptions): void {
    const { records, numbers } = this.plain;
    const index = records.count;
    const sideBytes = records.side.position;
    parseJsonRecord(line, records, options);
    if (records.delays[index] === undefined) {
      records.removeHeaders(index, headersDroppedFor.sameJob);
      return void numbers.push(number);
    }
    records.truncate(index, sideBytes);
    this.waiting ??= new Lines();
    parseJsonRecord(line, this.waiting.records, options);
    this.waiting.numbers.push(number);
  }

  get parts(): readonly Lines[] {
    const parts = this.waiting === null ? [this.plain] : [this.plain, this.waiting];
    return parts.filter(({ numbers }) => numbers.length > 0);
  }

  get bytes(): number {
    return this.plain.records.side.position + (this.waiting?.records.side.position ?? 0);
  }

  /** Fails the lines that have no result yet. */
  failRest(problem: Problem): void {
    for (const part of this.parts)
      if (part !== this.plain || this.results === null)
        for (const number of part.numbers) this.problems.set(number, problem);
  }
}

function invalid(reason: string): Problem {
  return new Problem("invalid-record", `${reason}.`);
}

export class Upload {
  readonly jsonOptions: JsonOptions;
  readonly #session: Session;
  readonly #options: UploadOptions;
  readonly #encoded: PartSchemas;
  #check: ImportCheck | undefined;

  constructor(session: Session, options: UploadOptions) {
    this.#session = session;
    this.#options = { ...options, isPerRecord: true };
    this.#encoded = options.schemas;
    const encodings = Object.fromEntries(this.#encoded.map(([part]) => [part, "json"]));
    this.jsonOptions = { ...encodings, allowsDelayed: true };
  }

  /** What a dry run adds to the totals of the response. */
  get findings(): object {
    return this.#options.isDryRun ? { partitionCount: this.#check?.sourceCount ?? null } : {};
  }

  /** Sets the group's results and problems. Throws a problem that ends the upload. */
  async process(topic: Topic, group: LineGroup): Promise<void> {
    if (this.#encoded.length > 0) for (const part of group.parts) await this.#encode(part);
    for (const part of group.parts)
      if (part.records.schemaGuids.length > 0) await this.#checkSchemas(part, group);
    if (this.#options.isDryRun) return this.#checkGroup(topic, group);
    const { plain, waiting, problems } = group;
    if (plain.numbers.length > 0) {
      const write = plain.records.erasures.length > 0 ? writeWithErasures : writeRecords;
      const results = await write(this.#session, topic, plain.records, this.#options);
      group.results = results;
      for (const [i, problem] of results.problems)
        problems.set(elementAt(plain.numbers, i), problem);
      if ("failure" in results && results.failure !== null) throw results.failure;
    }
    if (waiting !== null) await this.#writeWaiting(topic, waiting, group);
  }

  /** A record that would not decode with the schema that it was exported with ends the upload. */
  async #checkSchemas({ records, numbers }: Lines, { problems }: LineGroup): Promise<void> {
    const session = this.#session;
    const state = await (await registryOf(session)).current();
    for (const [i, line] of numbers.entries())
      for (const stated of statedSchemasOf(records, i)) {
        const version = findReadable(session, state, stated.id);
        const reason = findSchemaProblem(stated, version === undefined ? null : guidOf(version));
        if (reason === null) continue;
        const detail = `${reason}. Copy the schemas first, or remove the line's schema GUIDs`;
        if (this.#options.isDryRun) problems.set(line, invalid(detail));
        else throw new Problem("invalid-record", `line ${line}: ${detail}.`, { line });
      }
  }

  async #encode({ records, numbers }: Lines): Promise<void> {
    const session = this.#session;
    try {
      for (const [part, target] of this.#encoded)
        await session.retainDuring(() => encodeRecords(session, target, records, part));
    } catch (error) {
      const index = error instanceof Problem ? error.extra["index"] : undefined;
      if (!(error instanceof Problem) || typeof index !== "number") throw error;
      const line = elementAt(numbers, index);
      throw new Problem("invalid-record", `line ${line}: ${error.message}`, { line });
    }
  }

  /** Returns the records for the delay topic. A line that has none gets a problem. */
  #restore(topic: Topic, { records, numbers }: Lines, { problems }: LineGroup) {
    checkSourceCounts(topic, records, this.#options);
    const { partitionChoice, partition: fallback } = this.#options;
    const now = this.#session.gateway.wallMs();
    const scope = { calendar, now, batchBytesMax: topic.maxMessageBytes };
    return records.delays.flatMap((delayed = {}, i) => {
      const own = partitionChoice === "by-key" ? unset : numberAt(records.partitions, i);
      const line = elementAt(numbers, i);
      const restored = restoreWaiting(
        records.recordAt(i),
        delayed,
        own === unset ? fallback : own,
        scope,
      );
      if (typeof restored !== "string") return [{ ...restored, line }];
      problems.set(line, invalid(restored));
      return [];
    });
  }

  async #writeWaiting(target: Topic, waiting: Lines, group: LineGroup): Promise<void> {
    const session = this.#session;
    const restored = this.#restore(target, waiting, group);
    if (restored.length === 0) return;
    const list = new RecordList();
    for (const { record } of restored) list.add({ ...record, timestamp: unset }, 0);
    const name = delayTopicOf(target.name);
    const topic = session.findTopic(name) ?? (await session.createTopicForWrite(name));
    const { problems } = await writeRecords(session, topic, list, { acks: this.#options.acks });
    for (const [i, { id, line }] of restored.entries()) {
      const problem = problems.get(i);
      if (problem === undefined) group.ids.set(line, id);
      else group.problems.set(line, problem);
    }
  }

  async #checkGroup(topic: Topic, group: LineGroup): Promise<void> {
    const check = (this.#check ??= this.#newCheck(topic));
    if (group.waiting !== null) this.#restore(topic, group.waiting, group);
    for (const { records, numbers } of group.parts) {
      checkSourceCounts(topic, records, this.#options);
      for (const [i, line] of numbers.entries()) {
        const reason = check.add(records, i, line);
        if (reason !== null) group.problems.set(line, invalid(reason));
      }
      records.free();
    }
    if (check.hasErasures) this.#session.authorize("Delete", "Topic", topic.name);
    if (check.schemaUses.size === 0) return;
    const state = await (await registryOf(this.#session)).current();
    for (const use of check.schemaUses.values())
      if (!state.isRegistered(use.subject, use.id))
        group.problems.set(use.line, invalid(describeUnregistered(use)));
    check.schemaUses.clear();
  }

  #newCheck(topic: Topic): ImportCheck {
    const { name, slots, isKeyed, configs } = topic;
    const isValidated = { key: configs.validatesKeySchema, value: configs.validatesValueSchema };
    const target = {
      name,
      isKeyed,
      canErase: configs.isErasable,
      partitionCount: slots.length,
      rules: ownRulesOf(topic),
      batchBytesMax: topic.maxMessageBytes,
      validatedParts: (["key", "value"] as const).filter((part) => isValidated[part]),
    };
    const { partitionChoice: choice, partition } = this.#options;
    return new ImportCheck(target, {
      choice,
      partition,
      now: () => this.#session.gateway.wallMs(),
    });
  }
}

/** Returns one line of NDJSON for each line of the group, in their order. */
export function renderAcks({ plain, results, ids, problems }: LineGroup): string {
  const others = [
    ...Array.from(problems, ([line, problem]) => ({ line, problem: problem.body() })),
    ...Array.from(ids, ([line, id]) => ({ line, id })),
  ].sort((a, b) => b.line - a.line);
  let text = "";
  const addOthersUpTo = (last: number): void => {
    while ((others.at(-1)?.line ?? Number.NaN) <= last) text += `${JSON.stringify(others.pop())}\n`;
  };
  if (results !== null)
    for (const [i, line] of plain.numbers.entries()) {
      addOthersUpTo(line);
      if (!problems.has(line))
        text += `{"line":${line},"partition":${results.partitions[i]},"offset":${results.offsets[i]}}\n`;
    }
  addOthersUpTo(Infinity);
  return text;
}
