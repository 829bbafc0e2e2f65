// The write protocol on an in-memory log that loses responses, compacts, and loses its tail.

import { expect, test } from "bun:test";
import { type RunTask, tasks } from "../../src/registry/formats/tasks.ts";
import {
  type LogRecord,
  type LogSnapshot,
  type SchemaLog,
  SchemaRegistry,
} from "../../src/registry/registry.ts";
import { checkRace, contender } from "./race.ts";

const run: RunTask = async (name, ...args) => Reflect.apply(tasks[name], undefined, args);

class MemoryLog implements SchemaLog {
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

/** Registers through a node that has just started. */
function register(log: SchemaLog, i: number) {
  return new SchemaRegistry(log, run).register({
    ...contender(i),
    schemaType: "AVRO",
    references: [],
    normalize: false,
    id: null,
    version: null,
  });
}

async function race(checksEnd: boolean) {
  const log = Object.assign(new MemoryLog(), { checksEnd, losesResponses: true });
  const results = await Promise.allSettled(Array.from({ length: 30 }, (_, i) => register(log, i)));
  const acknowledged = results.flatMap((each) => (each.status === "fulfilled" ? [each.value] : []));
  const state = await new SchemaRegistry(log, run).current();
  const stored = state.subjects().flatMap((subject) => state.versionsOf(subject));
  return {
    counts: [acknowledged.length, stored.length],
    violations: checkRace(acknowledged, stored),
  };
}

test("registry: racing nodes keep the invariants, and break all of them without the offset check", async () => {
  expect(await race(true)).toEqual({ counts: [10, 10], violations: [] });
  expect((await race(false)).violations).toHaveLength(3);
});

test("registry: compaction neither frees an ID nor revives a deleted version", async () => {
  const log = new MemoryLog();
  for (const i of [0, 6]) await register(log, i);
  const registry = new SchemaRegistry(log, run);
  await registry.deleteSubject("race-0", false);
  for (const isPermanent of [false, true]) await registry.deleteSubject("race-1", isPermanent);
  log.compact();
  expect(await register(log, 7)).toMatchObject({ id: 3, version: 1 });
  log.compact();
  const state = await new SchemaRegistry(log, run).current();
  expect([state.isLive("race-0"), state.isLive("race-1")]).toEqual([false, true]);
});

test.each([
  [{ clusterId: "b", restoreCount: 0 }, 1_000_002],
  [{ clusterId: "b", restoreCount: 2 }, 2_000_002],
])(
  "registry: IDs skip ahead once after the log may have lost its tail (%j)",
  async (lineage, id) => {
    const log = new MemoryLog();
    await register(log, 0);
    log.lineage = lineage;
    expect([(await register(log, 6)).id, (await register(log, 12)).id]).toEqual([id, id + 1]);
  },
);
