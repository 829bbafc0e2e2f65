// No listener checks a request's names for collisions, so no handler may hash many of them.

import { expect, test } from "bun:test";
import { hashedNamesMax } from "../../src/base/name_map.ts";
import { type AnyApi, apis } from "../../src/wire/apis.ts";
import { encodeRequestFrame } from "../../src/wire/frame.ts";
import { defaultOf, isPresent, membersOf } from "../../src/wire/layout.ts";
import { Writer } from "../../src/wire/writer.ts";
import { InProcessNode, MemorySocket } from "../fuzz/in_process_node.ts";

type Spec = Parameters<typeof defaultOf>[0];
const marker = "chosen";
const wideLength = hashedNamesMax + 20;

/** The arrays at `depth` have many elements with distinct names and IDs, and the others have one. */
function valueOf(spec: Spec, version: number, depth: number, index: number): unknown {
  if (!isPresent(spec, version)) return defaultOf(spec);
  if (spec.kind === "string") return `${marker}-${index}`;
  if (spec.kind === "uuid") return `${marker}${index}`.padEnd(22, "A");
  const { of } = spec;
  if (of !== null)
    return Array.from({ length: depth === 0 ? wideLength : 1 }, (_, i) =>
      valueOf(of, version, depth - 1, index + i),
    );
  if (spec.kind !== "struct") return defaultOf(spec);
  return Object.fromEntries(
    membersOf(spec).map(([name, field]) => [name, valueOf(field, version, depth, index)]),
  );
}

/** Returns the stacks at which `run` adds a chosen name to a large hash table. */
function findHashedNames(run: () => void): string[] {
  const stacks: string[] = [];
  const restores = (
    [
      [Map.prototype, "set"],
      [Set.prototype, "add"],
    ] as const
  ).map(([prototype, method]) => {
    const original = Reflect.get(prototype, method);
    Reflect.set(prototype, method, function (this: { size: number }, key: unknown, value: unknown) {
      if (
        this.size === wideLength - 10 &&
        typeof key === "string" &&
        key.includes(marker) &&
        !this.constructor.name.startsWith("Name")
      )
        stacks.push(String(new Error(key).stack));
      return original.call(this, key, value);
    });
    return () => Reflect.set(prototype, method, original);
  });
  try {
    run();
  } finally {
    for (const restore of restores) restore();
  }
  return stacks;
}

test("server: no API keeps the names of a request in a plain Map or Set", () => {
  const names = Array.from({ length: wideLength }, (_, i) => `${marker}${i}`);
  expect(findHashedNames(() => new Set(names))).toHaveLength(1);
  const node = new InProcessNode({ "offsets.topic.num.partitions": "1" });
  const stacks = findHashedNames(() => {
    for (const api of Object.values<AnyApi>(apis))
      for (const version of api.versions)
        for (const depth of [0, 1]) {
          const writer = new Writer();
          const request = valueOf(api.request.root.spec, version, depth, 0);
          encodeRequestFrame(api, version, 0, "", writer, request as never);
          node.receive(node.connect(new MemorySocket()), writer.written());
          node.runUntilIdle();
        }
  });
  expect(stacks).toEqual([]);
});
