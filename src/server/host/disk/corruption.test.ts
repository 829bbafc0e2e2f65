// The fields of the corruption log event.

import { expect, test } from "bun:test";
import {
  type Completion,
  CompletionKind,
  corruptIndexFile,
  Status,
} from "../../../storage/storage.ts";
import { corruptionFields } from "./corruption.ts";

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
