// After an intended change of the protocol, `bun run transcripts` rewrites the expected output.

import { expect, test } from "bun:test";
import { readTranscript, runTranscript, transcriptNames } from "./run.ts";

test.each(transcriptNames)("transcripts: the nodes do what %s shows", (name) => {
  const expected = readTranscript(name);
  expect(runTranscript(expected)).toBe(expected);
});
