// The fields of the corruption log event.

import { expect, test } from "bun:test";
import {
  type Completion,
  CompletionKind,
  corruptIndexFile,
  Status,
} from "../../../storage/storage.ts";
import { corruptionFields, CorruptionLogFilter } from "./corruption.ts";

const completion: Completion = {
  kind: CompletionKind.corruption,
  status: Status.corrupt,
  request: 0,
  slot: 0,
  stream: 4,
  bytes: 0,
  firstOffset: 70,
  nextOffset: 75,
  position: 1_052_672,
  segment: 12,
  file: 0,
  fileOffset: 4096,
};

test("server: corruption is logged with its file and position", () => {
  expect(corruptionFields("log", completion)).toEqual({
    cause: "checksum",
    file: "log/0000000012.seg",
    fileOffset: 4096,
    position: 1_052_672,
    firstOffset: 70,
    nextOffset: 75,
  });
});

test("server: an unreadable segment index is logged as an I/O error, not a checksum mismatch", () => {
  const unreadable = { ...completion, status: Status.io, file: corruptIndexFile };
  const { cause, file } = corruptionFields("meta", unreadable);
  expect({ cause, file }).toEqual({ cause: "io-error", file: "meta/0000000012.index" });
});

test("corruption: a large extent hides neither another file nor later corruption", () => {
  const filter = new CorruptionLogFilter();
  const admit = (segment: number, position: number, now = 0) =>
    filter.admit({ stream: 1, file: 0, segment, position }, now);
  expect(Array.from({ length: 5000 }, (_, i) => admit(1, i)).filter(Boolean)).toHaveLength(20);
  expect([admit(2, 9000), admit(1, 0, 60_000), admit(1, 99, 60_000)]).toEqual([true, false, true]);
  for (let i = 3; i < 5000; i += 1) expect(admit(i, 10_000 + i)).toBe(true);
});
