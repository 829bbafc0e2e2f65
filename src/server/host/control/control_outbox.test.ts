import { expect, test } from "bun:test";
import { concatBytes } from "../../../base/arrays.ts";
import { metadataCopyBytes, metadataSliceBytes } from "../../../limits/limits.ts";
import { buildBatch } from "../../../wire/records.ts";
import type { FromControl } from "./control_messages.ts";
import { ControlOutbox } from "./control_outbox.ts";

const batches = Array.from({ length: 200 }, (_, i) =>
  buildBatch([{ key: null, value: new Uint8Array(100_000).fill(i), timestamp: 0 }]),
);

test.each([
  ["one snapshot", [concatBytes(batches)]],
  ["many entries", batches],
])("control outbox: a turn copies little, and no message overtakes (%s)", async (_, sources) => {
  const received: FromControl[] = [];
  const outbox = new ControlOutbox((message) => received.push(message));
  const bytes = () =>
    concatBytes(received.flatMap((each) => ("batches" in each ? each.batches : [])));
  for (const source of sources) outbox.postMetadata("metadata", [source]);
  outbox.post({ kind: "ready" });
  for (let before = 0; received.at(-1)?.kind !== "ready"; await new Promise(setImmediate)) {
    expect(bytes().length - before).toBeLessThan(metadataCopyBytes + 2 * metadataSliceBytes);
    before = bytes().length;
  }
  expect(Buffer.compare(bytes(), concatBytes(batches))).toBe(0);
  expect(received.filter(({ kind }) => kind === "metadata")).toHaveLength(sources.length);
  expect(received.at(-2)?.kind).toBe("metadata");
});
