// A short string that is a slice of a long one keeps all of it in memory, and is charged its own length.

import { heapSize } from "bun:jsc";
import { expect, test } from "bun:test";
import { ErrorCode } from "../../base/error_code.ts";
import { AclSet } from "./access/acl_set.ts";
import { MetadataFixture } from "./fixture.ts";

const count = 100;
const paddingChars = 30_000;

/** Returns the mean heap bytes that stay after a call of `add`. */
function retainedBytesOf(add: (index: number) => void): number {
  const measure = () => (Bun.gc(true), heapSize());
  add(0);
  const before = measure();
  for (let i = 1; i <= count; i += 1) add(i);
  return (measure() - before) / count;
}

/** Shares no memory with other strings, like one from a request. */
const decoded = (text: string): string => Buffer.from(text).toString();

test("metadata memory: the ACL cache does not keep the text around a name", () => {
  const acls = new AclSet();
  acls.add({
    resourceType: "Topic",
    resourceName: "orders",
    patternType: "Prefixed",
    principal: "User:alice",
    host: "*",
    operation: "Read",
    permission: "Allow",
  });
  const bytes = retainedBytesOf((i) => {
    const name = decoded(`orders-dead-letters-${i}`.padEnd(paddingChars)).trim();
    expect(acls.patternsOf("Topic", name)).toHaveLength(1);
  });
  expect(bytes).toBeLessThan(paddingChars / 4);
  expect(acls.size).toBe(1);
});

test.each(["append", "subtract"] as const)(
  "metadata memory: a list config does not keep the elements that it lacks (%s)",
  (operation) => {
    const fixture = new MetadataFixture();
    for (let i = 0; i <= count; i += 1) fixture.create(`t${i}`);
    const name = "leader.replication.throttled.replicas";
    const alter = (i: number, kind: "set" | typeof operation, value: string): void => {
      const operations = [{ name, operation: kind, value: decoded(value) }];
      const changes = [{ resource: "topic", name: `t${i}`, replace: false, operations }] as const;
      const outcome = fixture.run({ kind: "alter-configs", changes, validateOnly: false });
      expect(outcome).toMatchObject({ changes: [{ code: ErrorCode.NONE }] });
      fixture.log.length = 0;
    };
    const kept = "0:1".padEnd(299);
    const long = "1:1".padEnd(paddingChars);
    const bytes = retainedBytesOf((i) => {
      if (operation === "append") return alter(i, operation, `${kept},`.repeat(100));
      alter(i, "set", `${kept},${long}`);
      alter(i, operation, long);
    });
    expect(bytes).toBeLessThan(paddingChars / 4);
    expect(fixture.image.topicCount).toBe(count + 1);
  },
);
