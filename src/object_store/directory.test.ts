import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { ObjectPage } from "./contract.ts";
import { openDirectory } from "./directory.ts";

const root = mkdtempSync(join(tmpdir(), "pyralog-directory-"));
const { signal } = new AbortController();
const keys = ["a/1/1", "a/1/10", "a/1/2", "a/1-/0", "a/10/0/0", "a/10/1", "a/2", "a/3/0"];
afterAll(() => rmSync(root, { recursive: true }));

test.each([1, 2, 3, 8])("directory: pages of %d list each object once", async (pageObjects) => {
  const store = openDirectory(root, { pageObjects });
  for (const isDeleting of [false, true]) {
    if (!isDeleting) for (const key of keys) await store.put(key, Uint8Array.of(1), signal);
    const listed: string[] = [];
    let cursor: string | null = null;
    do {
      const page: ObjectPage = await store.list("a/", cursor, signal);
      expect(page.objects.length).toBeLessThanOrEqual(pageObjects);
      listed.push(...page.objects.map(({ key }) => key));
      if (isDeleting) for (const { key } of page.objects) await store.delete(key, signal);
      cursor = page.cursor;
    } while (cursor !== null);
    expect(listed).toEqual(keys);
  }
});

test("directory: a listing stops when it is aborted", async () => {
  const store = openDirectory(root);
  await store.put("b/1", Uint8Array.of(1), signal);
  const outcome = await store.list("b/", null, AbortSignal.abort()).catch(String);
  expect(outcome).toContain("AbortError");
});
