// The write protocol on an in-memory log that loses responses, compacts, and loses its tail.

import { expect, spyOn, test } from "bun:test";
import { Budget } from "../../../src/limits/budget.ts";
import { nodeOwner } from "../../../src/limits/memory_plan.ts";
import { guidOf } from "../../../src/registry/contract.ts";
import { encodeChange, type LogRecord } from "../../../src/registry/records.ts";
import type { RunTask } from "../../../src/registry/formats/tasks.ts";
import { RegistryStore, type SchemaLog, SchemaRegistry } from "../../../src/registry/registry.ts";
import { MemoryLog, requestOf, run } from "./memory.ts";
import { checkRace, contender } from "./race.ts";
import { record, source } from "./sources.ts";

/** Registers through a node that has just started. */
function register(log: SchemaLog, i: number) {
  return new SchemaRegistry(log, run).register({
    ...contender(i),
    schemaType: "AVRO",
    references: [],
    normalize: false,
    id: null,
    guid: null,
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

const keyOf = (keytype: string) => JSON.stringify({ keytype, subject: "s", version: 1 });

test("registry: metadata in a copied log equals the same value in a request", async () => {
  const log = new MemoryLog();
  const json = '{ "properties": {"b": "\\u00e9", "10": 1.0, "9": true} }';
  log.records.push({
    key: keyOf("SCHEMA"),
    value: `{"id":7,"schema":"\\"int\\"","metadata":${json}}`,
  });
  const registry = new SchemaRegistry(log, run);
  const metadata = JSON.parse(json);
  const found = await registry.register(requestOf("s", source("AVRO", '"int"'), { metadata }));
  const hash = Bun.SHA256.hash(`["AVRO",[],${JSON.stringify(metadata)},null]"int"`, "hex");
  expect([found.id, guidOf(found).replaceAll("-", "")]).toEqual([7, hash.slice(0, 32)]);
  const entries = Object.entries({ b: "é", 10: "1", 9: "true" });
  expect(registry.store.state.requireLatestWith("s", entries, false)).toBe(found);
});

test.each(["subject", "versions"])(
  "registry: a permanent deletion leaves no record of the subject (%s)",
  async (route) => {
    const log = new MemoryLog();
    const registry = new SchemaRegistry(log, run);
    const add = (type: string) => registry.register(requestOf("gone", source("AVRO", type)));
    const replay = async () => {
      const copy = Object.assign(new MemoryLog(), { records: log.records });
      copy.compact();
      const state = await new SchemaRegistry(copy, run).current();
      return { records: copy.records, versions: state.versionsOf("gone", true) };
    };
    for (const type of ['"int"', '"long"']) await add(type);
    await registry.deleteSubject("gone", false);
    await registry.setConfig("gone", { normalize: true });
    await registry.setMode("gone", "READWRITE");
    await registry.deleteVersion("gone", 2, true);
    expect((await replay()).versions).toMatchObject([{ version: 1, deleted: true }]);
    if (route === "subject") await registry.deleteSubject("gone", true);
    else await registry.deleteVersion("gone", 1, true);
    expect((await replay()).records.filter(({ key }) => key.includes("gone"))).toEqual([]);
    await add('"string"');
    expect((await replay()).versions).toEqual(registry.store.state.versionsOf("gone"));
  },
);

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

test("registry: a generated class finds the version that was registered with references", async () => {
  const registry = new SchemaRegistry(new MemoryLog(), run);
  const customer = record("shop.Customer", { name: "string" });
  const order = (buyer: unknown) => source("AVRO", record("shop.Order", { buyer }));
  const references = [{ name: "shop.Customer", subject: "customer", version: 1 }];
  await registry.register(requestOf("customer", source("AVRO", customer)));
  const add = async (subject: string, buyer: unknown, fields = {}) =>
    (await registry.register(requestOf(subject, order(buyer), fields))).version;
  expect([
    await add("a", "Customer", { references }),
    await add("a", customer),
    await add("a", { ...customer, doc: "Another schema." }),
  ]).toEqual([1, 1, 2]);
  // Moving a type to a reference is a new version, and each spelling keeps its own.
  expect([
    await add("b", customer),
    await add("b", "Customer", { references }),
    await add("b", customer),
  ]).toEqual([1, 2, 1]);
});

test("registry: an import takes any schema, and keeps its ID and GUID", async () => {
  const log = new MemoryLog();
  const registry = new SchemaRegistry(log, run);
  await registry.setMode(null, "IMPORT");
  const guid = crypto.randomUUID();
  const hyphenated = source("AVRO", record("shop-db.Envelope", { 'a"b': "int" }));
  const references = [{ name: "Gone", subject: "gone", version: 4 }];
  const requests = [
    requestOf("a", hyphenated, { id: 5, guid }),
    requestOf("b", source("PROTOBUF", "message {"), { id: 6 }),
    requestOf("c", source("AVRO", '"Gone"'), { id: 7, references }),
  ];
  const earlier = await registry.register(requestOf("a", hyphenated, { id: 5 }));
  for (const request of [...requests, ...requests])
    expect(await registry.register({ ...request, version: 1 })).toMatchObject({
      id: request.id,
    });
  for (const fields of [{ id: 6 }, { id: 8, guid }])
    await expect(
      registry.register(requestOf("d", source("AVRO", '"int"'), fields)),
    ).rejects.toThrow("already belongs");
  await registry.register(requestOf("shared", hyphenated, { id: 5 }));
  await registry.setMode(null, "READWRITE");
  await registry.deleteSubject("a", false);
  log.compact();

  const state = await new SchemaRegistry(log, run).current();
  for (const id of [5, guid, guidOf(earlier)])
    expect([...state.versionsWithId(id)].map(guidOf)).toEqual([guid, guid]);
  expect(await run("decode", hyphenated, [Uint8Array.of(2)], 100)).toEqual([
    { kind: "ok", value: '{"a\\"b":1}' },
  ]);
  expect(await registry.lookUp(requestOf("shared", hyphenated), false)).toMatchObject({ id: 5 });
  await expect(registry.register(requestOf("new", hyphenated))).rejects.toThrow(
    'invalid name "shop-db"',
  );
  await expect(
    registry.register(requestOf("b", source("PROTOBUF", "message M {}"))),
  ).rejects.toThrow("version 1 cannot be parsed");
});

test("registry: the GUID of a schema never changes, because records hold it", async () => {
  const stored = await new SchemaRegistry(new MemoryLog(), run).register(
    requestOf("a", source("AVRO", '"int"')),
  );
  expect(guidOf(stored)).toBe("2fd2e6f8-faab-48a9-78d6-61cdcad27ea3");
});

function writerOf(owner: string, audit: string[] = [], authorize = () => {}) {
  const record = (_: unknown, isCommitted: boolean) => void audit.push(`${owner} ${isCommitted}`);
  return { owner, authorize, record };
}

test("registry: a flood of writes delays another owner by one, and ends with its permission", async () => {
  const registry = new SchemaRegistry(new MemoryLog(), run);
  const audit: string[] = [];
  const eve = writerOf("eve", audit, () => {
    if (audit.includes("bob true")) throw new Error("revoked");
  });
  const flood = Promise.allSettled(
    Array.from({ length: 1100 }, () => registry.setMode("e", "READWRITE", false, eve)),
  );
  await registry.setConfig("b", { normalize: true }, writerOf("bob", audit));
  const reasons = (await flood).map((each) => each.status === "rejected" && each.reason.message);
  expect([...new Set(reasons)]).toEqual([false, "revoked"]);
  // The write that was waiting for the shared queue still completes.
  expect(audit).toEqual(["eve true", "bob true", "eve true"]);
});

/** The log as seen by a node that waits for `travel` before each append. */
function distant(log: MemoryLog, travel: (records: readonly LogRecord[]) => unknown): SchemaLog {
  return {
    reportSkipped: () => log.reportSkipped(),
    async open() {
      const snapshot = await log.open();
      const append: typeof snapshot.append = async (records, expectedEnd) => {
        await travel(records);
        return snapshot.append(records, expectedEnd);
      };
      return { ...snapshot, append };
    },
  };
}

test("registry: a write that keeps losing to a faster node goes next", async () => {
  const log = new MemoryLog();
  const fast = new SchemaRegistry(log, run);
  const slow = new SchemaRegistry(
    distant(log, () => Bun.sleep(60)),
    run,
  );
  let isDone = false;
  const flood = (async () => {
    while (!isDone && slow.store.counts.conflicts < 8) await fast.setMode("e", "READWRITE");
  })();
  await slow.setMode("b", "READWRITE");
  isDone = true;
  await flood;
  expect(slow.store.counts.conflicts).toBeLessThan(8);
});

test("registry: a write that keeps losing does not block the other owners of its node", async () => {
  const log = new MemoryLog();
  const audit: string[] = [];
  let lossCount = 0;
  const overtake = ([first]: readonly LogRecord[]): void => {
    if (first?.key.includes('"e"') && (lossCount += 1) < 4)
      log.records.push(encodeChange({ kind: "mode", subject: "x", value: null }));
  };
  const registry = new SchemaRegistry(distant(log, overtake), run);
  await Promise.all(
    ["eve", "bob"].map((owner) =>
      registry.setMode(owner.charAt(0), "READWRITE", false, writerOf(owner, audit)),
    ),
  );
  expect(audit).toEqual(["bob true", "eve true"]);
});

test.each(["fails", "has nothing to change", "waits"])(
  "registry: a write gives up its priority if it then %s",
  async (outcome) => {
    // The priority cannot expire.
    using _ = spyOn(performance, "now").mockReturnValue(performance.now());
    const log = new MemoryLog();
    const noop = encodeChange({ kind: "noop" });
    const changes = [{ kind: "mode", subject: "e", value: null } as const];
    const overtake = ([first]: readonly LogRecord[]): void => {
      if (first?.key.includes('"e"')) log.records.push(...changes.map(encodeChange));
    };
    const hasPriority = Promise.withResolvers<void>();
    const ended = Promise.withResolvers<void>();
    const plan = async () => {
      if (!log.records.some(({ key }) => key === noop.key)) return { changes, result: null };
      hasPriority.resolve();
      if (outcome === "fails") throw new Error("incompatible");
      if (outcome === "waits") await ended.promise;
      return { changes: [], result: null };
    };
    const write = Promise.allSettled([new RegistryStore(distant(log, overtake)).write(plan, true)]);
    await hasPriority.promise;
    using _later = spyOn(Date, "now").mockReturnValue(Date.now() + 1);
    await new SchemaRegistry(log, run).setMode("b", "READONLY");
    ended.resolve();
    await write;
  },
);

test("registry: a permanent deletion that exceeds a batch removes the newest versions first", async () => {
  const log = new MemoryLog();
  const subject = "€".repeat(1000);
  const versions = Array.from({ length: 400 }, (_, i) => i + 1);
  for (const version of versions) {
    const value = JSON.stringify({ id: version, schema: '"int"', deleted: true });
    log.records.push({ key: JSON.stringify({ keytype: "SCHEMA", subject, version }), value });
  }
  const leftCounts: number[] = [];
  const check = (records: readonly LogRecord[]): void => {
    expect(Buffer.byteLength(records.map(({ key }) => key).join(""))).toBeLessThan(2 ** 20);
    const left = registry.store.state.versionsOf(subject, true);
    expect(left.at(-1)?.version).toBe(left.length);
    leftCounts.push(left.length);
  };
  const registry = new SchemaRegistry(distant(log, check), run);
  using _ = spyOn(Bun, "sleep").mockResolvedValue();
  const audit: string[] = [];
  expect(await registry.deleteSubject(subject, true, writerOf("eve", audit))).toEqual(versions);
  expect([leftCounts.length, audit]).toEqual([2, ["eve true", "eve true"]]);
  expect(registry.store.state.subjects()).toEqual([]);
});

test("registry: a write is authorized, and recorded if its outcome is unknown", async () => {
  const log = Object.assign(new MemoryLog(), { losesResponses: true });
  const registry = new SchemaRegistry(log, run);
  const audit: string[] = [];
  const revoked = writerOf("eve", audit, () => {
    throw new Error("revoked");
  });
  expect(await registry.setMode("a", "IMPORT", false, revoked).catch(String)).toContain("revoked");
  expect(log.records).toEqual([]);
  for (const i of [0, 6]) await register(log, i);
  const deletion = registry.deleteSubject("race-0", false, writerOf("bob", audit));
  expect(await deletion.catch(String)).toContain("may still take effect");
  expect(audit).toEqual(["bob false"]);
});

test.each([false, true])(
  "registry: a registration is recorded with the versions that it deletes (response lost: %p)",
  async (losesResponses) => {
    const registry = new SchemaRegistry(Object.assign(new MemoryLog(), { losesResponses }), run);
    const request = requestOf("s", source("AVRO", '"int"'));
    const audit: unknown[] = [];
    const writer = { ...writerOf("eve"), record: (result: unknown) => void audit.push(result) };
    await registry.register(request, writer);
    await registry.deleteSubject("s", false);
    await registry.register(request, writer);
    expect(audit).toMatchObject([
      { stored: { version: 1 }, replacedVersions: [] },
      ...Array(losesResponses ? 2 : 1).fill({ stored: { version: 2 }, replacedVersions: [1] }),
    ]);
  },
);

test("registry: an append with an unknown outcome is recorded although the next plan differs", async () => {
  const log = Object.assign(new MemoryLog(), { losesResponses: true });
  const a = new SchemaRegistry(log, run);
  const b = new SchemaRegistry(log, run);
  const request = requestOf("s", source("AVRO", '"int"'));
  await a.register(request);
  await a.deleteSubject("s", false);
  // Between the two plans, another node deletes the new version.
  using _ = spyOn(Bun, "sleep").mockImplementationOnce(async () => {
    await b.deleteSubject("s", false);
  });
  const audit: unknown[] = [];
  await a.register(request, { ...writerOf("eve"), record: (...line) => void audit.push(line) });
  expect(audit).toMatchObject([
    [{ stored: { version: 2 }, replacedVersions: [1] }, false],
    [{ stored: { version: 3 }, replacedVersions: [2] }, true],
  ]);
});

test("registry: an owner's schemas and settings stop at its allowance, and stored ones always load", async () => {
  const log = new MemoryLog();
  const memory = new Budget(100_000);
  const registry = new SchemaRegistry(new RegistryStore(log, memory), run);
  const add = (owner: string, i: number, size = 10_000) => {
    const schema = source("AVRO", { ...record("a", {}), doc: `${i}`.padEnd(size) });
    return registry.register(requestOf(owner, schema), writerOf(owner));
  };
  for (const i of [1, 2, 3]) await add("eve", i);
  expect(await add("eve", 4).catch(String)).toContain("no memory for more schemas of eve");
  expect(memory).toMatchObject({ rejections: 1, lastRejected: "eve" });
  const settings = Array.from({ length: 10 }, (_, i) =>
    registry.setMode(`${i}`.repeat(1000), "IMPORT", false, writerOf("eve")),
  );
  expect((await Promise.allSettled(settings)).at(-1)?.status).toBe("rejected");
  await add("bob", 5, 1000);

  const small = new Budget(1000);
  await new RegistryStore(log, small).sync();
  expect(small.holders()).toEqual([{ owner: nodeOwner, held: memory.used }]);
  for (const isPermanent of [false, true])
    await registry.deleteSubject("eve", isPermanent, writerOf("eve"));
  await add("eve", 4);
});

test("registry: a schema under many subjects is charged once, until its last version is deleted", async () => {
  const memory = new Budget(1_000_000);
  const registry = new SchemaRegistry(new RegistryStore(new MemoryLog(), memory), run);
  const schema = source("AVRO", { ...record("a", {}), doc: "".padEnd(100_000) });
  const subjects = Array.from({ length: 20 }, (_, i) => `s${i}`);
  for (const subject of subjects)
    await registry.register(requestOf(subject, schema), writerOf("eve"));
  for (const subject of subjects) {
    expect(memory.heldBy("eve")).toBeWithin(200_000, 300_000);
    for (const isPermanent of [false, true]) await registry.deleteSubject(subject, isPermanent);
  }
  expect(memory.used).toBe(0);
});

test("registry: a write that waits for a worker delays no other, and compares only once", async () => {
  const store = new RegistryStore(new MemoryLog());
  const started = Promise.withResolvers<void>();
  const released = Promise.withResolvers<void>();
  let comparisons = 0;
  const slow: RunTask = async (name, ...args) => {
    if (name === "compare") {
      comparisons += 1;
      started.resolve();
      await released.promise;
    }
    return run(name, ...args);
  };
  const add = (type: string) =>
    new SchemaRegistry(store, slow).register(requestOf("s", source("AVRO", type)), writerOf("eve"));
  await add('"int"');
  const waiting = add('"long"');
  await started.promise;
  const other = requestOf("t", source("AVRO", '"string"'));
  await new SchemaRegistry(store, run).register(other, writerOf("bob"));
  released.resolve();
  expect([(await waiting).id, comparisons]).toEqual([3, 1]);
});

test("registry: an ID is validated without a scan, and only while a version has it", async () => {
  const registry = new SchemaRegistry(new MemoryLog(), run);
  const add = (subject: string) => registry.register(requestOf(subject, source("AVRO", '"int"')));
  const guid = guidOf(await add("a"));
  await add("b");
  await registry.deleteSubject("b", false);
  const { state } = registry.store;
  using scan = spyOn(state, "versionsWithId");
  const known = (subject: string) => [1, guid, 2].map((id) => state.isRegistered(subject, id));
  expect([...known("a"), ...known("b")]).toEqual([true, true, false, false, false, false]);
  expect(scan).not.toHaveBeenCalled();
});

test("registry: repeated references count toward the size of a closure", async () => {
  const registry = new SchemaRegistry(new MemoryLog(), run);
  const add = (i: number) => {
    const reference = { name: `${i}`, subject: `${i - 1}`, version: 1 };
    const references = Array(i === 0 ? 0 : 16_000).fill(reference);
    return registry.register(requestOf(`${i}`, source("AVRO", '"int"'), { references }));
  };
  for (const i of [0, 1]) await add(i);
  expect(await add(2).catch(String)).toContain("8000000 bytes");
});

test.each([".", ".."])("registry: only an existing subject can be named %s", async (subject) => {
  const log = new MemoryLog();
  const registry = new SchemaRegistry(log, run);
  const request = requestOf(subject, source("AVRO", record("A", {})));
  for (const write of [
    () => registry.register(request),
    () => registry.setConfig(subject, {}),
    () => registry.setMode(subject, "READONLY"),
  ])
    expect(await write().catch(String)).toContain("The subject name is invalid");
  const changes = [{ kind: "mode", subject, value: "READWRITE" } as const];
  await registry.store.write(() => ({ changes, result: null }), true);
  expect(await registry.register(request)).toMatchObject({ subject, version: 1 });
});
