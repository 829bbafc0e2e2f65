// What the generators and oracle tests of the three formats share.

import { expect } from "bun:test";
import type { Source } from "../../../../src/registry/contract.ts";
import { SchemaRegistry } from "../../../../src/registry/registry.ts";
import { MemoryLog, requestOf, run } from "../memory.ts";

function hash(text: string): number {
  return Number(Bun.hash(text) % 1_000_003n);
}

export function random(seed: number) {
  let count = 0;
  const below = (limit: number) => hash(`${seed}#${(count += 1)}`) % limit;
  return {
    below,
    chance: (oneIn: number) => below(oneIn) === 0,
    pick: <T>(choices: readonly T[]) => choices[below(choices.length)] as T,
  };
}

/**
 * Returns a function that decides `key` among `count` choices. Both sides of a pair make the same
 * decisions, except that each flips a few, so their schemas differ in a few places at any depth.
 */
export function decisions(seed: number, side: string, flipsOneIn = 16) {
  return (key: string, count: number) =>
    hash(`${seed}/${hash(`${seed}/flip/${side}/${key}`) % flipsOneIn === 0 ? side + key : key}`) %
    count;
}

/** Returns `count` pairs whose schemas differ. */
export function pairs(count: number, generate: (seed: number, side: string) => string) {
  const found: (readonly [reader: string, writer: string])[] = [];
  for (let seed = 0; found.length < count; seed += 1) {
    const reader = generate(seed, "reader");
    const writer = generate(seed, "writer");
    if (reader !== writer) found.push([reader, writer]);
  }
  return found;
}

/**
 * Registers a schema, which must then be compatible with itself, and be found by its text, by the text
 * that was stored, and by each of `equivalents`. Returns why the registry rejects the schema, or null.
 */
export async function checkRegistration(schema: Source, equivalents: readonly Source[] = []) {
  const registry = new SchemaRegistry(new MemoryLog(), run);
  await registry.setConfig(null, { compatibilityLevel: "FULL" });
  // An import needs no references between the dependencies.
  await registry.setMode(null, "IMPORT");
  for (const [i, { name, text }] of schema.dependencies.entries())
    await registry.register(requestOf(name, { ...schema, text }, { id: i + 1 }));
  await registry.setMode(null, "READWRITE");
  const request = (each: Source) =>
    requestOf("subject", each, {
      references: each.dependencies.map(({ name }) => ({ name, subject: name, version: 1 })),
    });
  const stored = await registry.register(request(schema)).catch((error: Error) => error.message);
  if (typeof stored === "string") return stored;
  expect([schema.text, await registry.check(request(schema), null)]).toEqual([schema.text, []]);
  for (const each of [schema, { ...schema, text: stored.schema }, ...equivalents]) {
    const found = await registry.lookUp(request(each), false).catch((error: Error) => error);
    if (found instanceof Error) throw new Error(`${found.message}\n${schema.text}\n${each.text}`);
  }
  return null;
}

/** Counts the differences from an oracle by their reason. One without a reason fails the test. */
export class Differences {
  readonly counts: Record<string, number> = {};
  readonly #unexplained: unknown[] = [];

  count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }

  add(reason: string | false | undefined, details: unknown): void {
    if (reason) this.count(`differs: ${reason}`);
    else this.#unexplained.push(details);
  }

  expectAllExplained(): void {
    console.log(this.counts);
    expect([this.#unexplained.length, ...this.#unexplained.slice(0, 5)]).toEqual([0]);
  }
}
