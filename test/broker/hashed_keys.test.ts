// Keys that a handler derives from a request, which the listener's collision check cannot see. A
// lookup compares with at most the keys that the engine has hashed, so the tests count those.

import { afterEach, beforeEach, expect, test } from "bun:test";
import { ErrorCode } from "../../src/base/error_code.ts";
import { longListCharsPerCommandMax, partitionsMax } from "../../src/base/limits.ts";
import { hashedNamesMax } from "../../src/base/name_map.ts";
import { MetadataFixture } from "../../src/core/metadata/fixture.ts";
import { parsePositions } from "../../src/server/gateway/poll.ts";
import type { Session } from "../../src/server/gateway/session.ts";
import { decodeFramed } from "../../src/server/registry/serde.ts";
import { heartbeat, joinClassic, start } from "./consumer_group_requests.ts";
import { begin, startCluster } from "./transaction_requests.ts";

const numbers = Array.from({ length: 2000 }, (_, i) => partitionsMax + i);
const names = numbers.map((number) => `k${number}`);
const tags = "streams.rack.aware.assignment.tags";

const add = Reflect.get(Set.prototype, "add");
const set = Reflect.get(Map.prototype, "set");
const groupBy = Reflect.get(Map, "groupBy");
/** The number of the test's keys in each collection. */
let counts: { readonly collection: object; count: number }[] = [];

function record(collection: Set<unknown> | Map<unknown, unknown>, key: unknown): void {
  const number = typeof key === "string" ? Number(/^k(\d+)$/.exec(key)?.[1]) : key;
  if (typeof number !== "number" || !(number >= partitionsMax)) return;
  if (number >= partitionsMax + numbers.length) return;
  const known = counts.find((each) => each.collection === collection);
  if (known === undefined) counts.push({ collection, count: 1 });
  else known.count += 1;
}

beforeEach(() => {
  counts = [];
  Set.prototype.add = function (key: unknown) {
    if (!this.has(key)) record(this, key);
    return add.call(this, key);
  };
  Map.prototype.set = function (key: unknown, value: unknown) {
    if (!this.has(key)) record(this, key);
    return set.call(this, key, value);
  };
  Map.groupBy = (values, keyOf) => new Map(groupBy(values, keyOf));
});

afterEach(() => {
  Set.prototype.add = add;
  Map.prototype.set = set;
  Map.groupBy = groupBy;
});

/** The exact count also shows that the keys have reached a collection. */
function expectFewHashed(): void {
  expect(Math.max(...counts.map(({ count }) => count))).toBe(hashedNamesMax);
}

function alter(resource: "group" | "topic", name: string, operation: Operation, count = 1) {
  const fixture = new MetadataFixture();
  const changes = Array.from({ length: count }, (_, i) => {
    if (resource === "topic") fixture.create(`r${i}`);
    const operations = [{ name, operation, value: names.join() }];
    return { resource, name: `r${i}`, replace: false, operations };
  });
  const outcome = fixture.run({ kind: "alter-configs", validateOnly: true, changes });
  return outcome.kind === "alter-configs" ? outcome.changes.map(({ code }) => code) : [];
}
type Operation = "set" | "append" | "subtract";

test.each(["classic", "consumer"])("hashed keys: a classic subscription (%s group)", (type) => {
  const node = start();
  if (type === "consumer") heartbeat(node, "a");
  const topics = names.map((name) => `\0\x08${name}`).join("");
  const metadata = Buffer.from(`\0\0\0\0\0\0${topics}\0\0\0\0`);
  metadata.writeInt32BE(names.length, 2);
  joinClassic(node, { protocols: [{ name: "range", metadata }] });
  expectFewHashed();
});

test.each([
  ["group", tags, "set"],
  ["topic", "cleanup.policy", "append"],
  ["topic", "cleanup.policy", "subtract"],
] as const)("hashed keys: long lists in %s configs (%s, %s)", (resource, name, operation) => {
  const plannedCount = Math.floor(longListCharsPerCommandMax / names.join().length);
  const codes = alter(resource, name, operation, plannedCount + 1);
  expect(codes.indexOf(ErrorCode.POLICY_VIOLATION)).toBe(plannedCount);
  expectFewHashed();
});

test.each(["statesFilter", "typesFilter"])("hashed keys: ListGroups (%s)", (filter) => {
  const request = { [filter]: names.map((name) => name.toUpperCase()) };
  expect(begin(start(), "ListGroups", 5, request)().groups).toEqual([]);
  expectFewHashed();
});

test("hashed keys: the producer IDs of ListTransactions", () => {
  begin(startCluster().node(1), "ListTransactions", 2, { producerIdFilters: numbers })();
  expectFewHashed();
});

test("hashed keys: the partitions of HTTP positions", () => {
  expect(parsePositions(numbers.map((each) => `${each}:0`).join())?.size).toBe(numbers.length);
  expectFewHashed();
});

test("hashed keys: the schema IDs of frames", async () => {
  const frames = numbers.map((id) => {
    const frame = Buffer.alloc(5);
    frame.writeInt32BE(id, 1);
    return frame;
  });
  // The frames are grouped before the session is used.
  const [result] = await Promise.allSettled([decodeFramed({} as Session, frames)]);
  expect(result.status).toBe("rejected");
  expectFewHashed();
});

test("long lists: stored ones and those of new topics count toward a request's limit", () => {
  const fixture = new MetadataFixture();
  const name = "leader.replication.throttled.replicas";
  const [spaced, unspaced] = [`${",".repeat(32_000)} `, ",".repeat(32_001)];
  const plannedCount = Math.floor(longListCharsPerCommandMax / spaced.length);
  const topicNames = Array.from({ length: plannedCount + 1 }, (_, i) => `t${i}`);
  const create = (value: string) => {
    const base = { partitions: 1, replicationFactor: -1, assignments: [], internal: false };
    const topics = topicNames.map((topic) => ({
      ...base,
      name: topic,
      configs: [{ name, value }],
    }));
    const outcome = fixture.run({ kind: "create-topics", validateOnly: true, topics });
    return outcome.kind === "create-topics" ? outcome.topics.map(({ code }) => code) : [];
  };
  expect(create(spaced).indexOf(ErrorCode.POLICY_VIOLATION)).toBe(plannedCount);
  expect(create(unspaced)).toEqual(topicNames.map(() => ErrorCode.NONE));
  for (const topic of topicNames) fixture.create(topic, 1, { [name]: spaced });
  const changes = topicNames.map(
    (topic) => ({ resource: "topic", name: topic, replace: false, operations: [] }) as const,
  );
  const outcome = fixture.run({ kind: "alter-configs", validateOnly: true, changes });
  const codes = outcome.kind === "alter-configs" ? outcome.changes.map(({ code }) => code) : [];
  expect(codes.indexOf(ErrorCode.POLICY_VIOLATION)).toBe(plannedCount);
});
