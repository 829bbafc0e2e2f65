import { expect, test } from "bun:test";
import { MissingRecords } from "./erasures.ts";

function recordAt(offset: number, key: string | null) {
  return {
    offset,
    timestamp: 0,
    key: key === null ? null : Buffer.from(key),
    value: null,
    headers: [],
  };
}

const markerAt = (offset: number, key: string) =>
  ({ ...recordAt(offset, key), erased: true }) as const;

test("mirror: only a later marker of its key explains a missing record", () => {
  const missing = new MissingRecords();
  missing.add(markerAt(0, "a"), markerAt(0, "a"));
  missing.add(undefined, recordAt(1, "a"));
  missing.add(markerAt(2, "b"), markerAt(2, "b"));
  missing.add(recordAt(3, "a"), recordAt(3, "a"));
  expect(missing.firstOffset).toBe(1);
  missing.add(markerAt(4, "a"));
  expect(missing.firstOffset).toBeUndefined();
});

test("mirror: nothing explains a missing record without a key, or a missing last marker", () => {
  for (const record of [recordAt(1, null), markerAt(1, "a")]) {
    const missing = new MissingRecords();
    missing.add(undefined, record);
    missing.add(markerAt(2, ""));
    expect(missing.firstOffset).toBe(1);
  }
});
