// A registry without a node: its log is in memory, and its tasks run on the calling thread.

import { RegistryCode, RegistryError, type Source } from "../../../src/registry/contract.ts";
import { attempt, type RunTask, tasks } from "../../../src/registry/formats/tasks.ts";
import type {
  LogRecord,
  LogSnapshot,
  SchemaLog,
  SchemaRequest,
} from "../../../src/registry/registry.ts";

export const run: RunTask = async (name, ...args) => {
  const outcome = attempt(() => Reflect.apply(tasks[name], undefined, args));
  if (outcome.kind === "ok") return outcome.value;
  throw new RegistryError(RegistryCode.invalidSchema, `Invalid schema: ${outcome.message}`);
};

export function requestOf(
  subject: string,
  { schemaType, text }: Source,
  fields: Partial<SchemaRequest> = {},
): SchemaRequest {
  const defaults = { references: [], normalize: false, id: null, guid: null, version: null };
  return { subject, schemaType, schema: text, ...defaults, ...fields };
}

export class MemoryLog implements SchemaLog {
  records: LogRecord[] = [];
  lineage = { clusterId: "a", restoreCount: 0 };
  /** False plants a bug. */
  checksEnd = true;
  losesResponses = false;
  #appends = 0;

  async open(): Promise<LogSnapshot> {
    return {
      identity: "memory",
      lineage: this.lineage,
      end: this.records.length,
      read: async (offset) => ({ records: this.records.slice(offset), next: this.records.length }),
      append: async (records, expectedEnd) => {
        await new Promise(setImmediate);
        if (this.checksEnd && expectedEnd !== null && expectedEnd !== this.records.length)
          return "conflict";
        this.records.push(...records);
        this.#appends += 1;
        return this.losesResponses && this.#appends % 3 === 0 ? "unknown" : "committed";
      },
    };
  }

  reportSkipped(): void {
    throw new Error("the registry cannot read its own record");
  }

  compact(): void {
    this.records = this.records.filter(
      ({ key, value }, i, all) =>
        value !== null && all.findLastIndex((each) => each.key === key) === i,
    );
  }
}
