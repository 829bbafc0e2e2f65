// Keys that a handler derives from a request, which the listener's collision check cannot see. A
// lookup compares with at most the keys that the engine has hashed, so the tests count those.

import { afterEach, beforeEach, expect, test } from "bun:test";
import { partitionsMax } from "../../src/base/limits.ts";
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

function alter(resource: "group" | "topic", name: string, operation: Operation): void {
  const fixture = new MetadataFixture();
  if (resource === "topic") fixture.create("r");
  const operations = [{ name, operation, value: names.join() }];
  const changes = [{ resource, name: "r", replace: false, operations }];
  fixture.run({ kind: "alter-configs", validateOnly: true, changes });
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
  alter(resource, name, operation);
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
  const text = numbers.map((each) => `${each}:0`).join();
  expect(parsePositions(text, numbers.length)?.size).toBe(numbers.length);
  expect(parsePositions(text, numbers.length - 1)).toBeNull();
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
