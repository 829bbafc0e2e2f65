import { expect, test } from "bun:test";
import { KeyCache } from "./key_cache.ts";
import { KeyCursor } from "./key_cursor.ts";

test("key cache: a sweep spends no room on a key that is read to its end", () => {
  const cache = new KeyCache();
  const read = new KeyCursor(1, 0);
  const unread = new KeyCursor(2, 1);
  cache.skipTo(read, 1);
  // This is enough for one record.
  cache.bytesMax = 300;
  cache.startSweep([read, unread]);
  expect([...cache.swept]).toEqual([unread]);
});
