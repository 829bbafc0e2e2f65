// The reads that retention needs in one partition do not delay the cleaner's other work.

import { expect, spyOn, test } from "bun:test";
import { batchHeaderBytes } from "../../../src/wire/batch.ts";
import { offset, type Slot } from "../../../src/base/ids.ts";
import type { Steps } from "../../../src/base/steps.ts";
import { failedSpanPage } from "../../../src/contracts/log/spans.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { largeValue, never, settle, slot, Table } from "./compaction_fixture.ts";
import { createTopic, produceRequest } from "./data_requests.ts";

/** Returns a table whose retention scans 3 MB and then deletes a record, and what starts that. */
function tableToScan(place: "tail" | "chunk", kafka = {}) {
  const table = new Table({ "cleanup.policy": "compact,delete" }, 1, { kafka });
  const writeLarge = (): void => {
    for (const key of "abcdefghij") table.write(`${key}=${largeValue}`, 1);
  };
  table.configure("retention.ms", "-1");
  if (place === "chunk") writeLarge();
  table.write("last=1");
  settle(table);
  if (place === "chunk") return { table, start: () => table.configure("retention.ms", "3600000") };
  table.configure("segment.ms", never);
  writeLarge();
  table.leader.powerCut();
  table.wait();
  return { table, start: () => table.configure("retention.bytes", "1000000") };
}

const places = ["tail", "chunk"] as const;

test.each([...places])("compaction: a slow scan of a %s does not delay other topics", (place) => {
  const { table, start } = tableToScan(place);
  const { leader } = table;
  const configs = [
    { name: "cleanup.policy", value: "compact,delete" },
    { name: "segment.ms", value: "1" },
  ];
  createTopic(leader, "other", 1, configs);
  const { reads, ticked } = leader.node.broker.partitions.cleaner;
  const { spans } = leader.node.broker.partitions;
  const readPage = spans.readPage.bind(spans);
  const readBatches = reads.prefix.readBatches.bind(reads.prefix);
  function* delay(part: { readonly slot: Slot }): Steps {
    const until = table.cluster.wall + (part.slot === slot ? 1000 : 0);
    while (table.cluster.wall < until) yield* ticked.wait();
  }
  spans.readPage = function* (node, query) {
    yield* delay(query);
    return yield* readPage(node, { ...query, limit: offset(query.from + 1) });
  };
  reads.prefix.readBatches = function* (part, options) {
    yield* delay(part);
    return yield* readBatches(part, options);
  };
  start();
  table.wait(1500);
  // These need a pass, and then a scan of their own.
  for (const timestamp of [1, table.cluster.wall]) {
    const request = produceRequest(
      buildBatch([{ key: Buffer.from(`${timestamp}`), value: Buffer.from("1"), timestamp }]),
    );
    const topics = request.topics.map((topic) => ({ ...topic, name: "other" }));
    leader.request("Produce", 9, { ...request, topics });
  }
  table.wait(3000);
  expect([table.logStart, leader.image.logStartOf(1 as Slot)]).toEqual([0, 1]);
  table.wait(10_000);
  expect(table.logStart).toBe(place === "tail" ? 1 : 10);
});

test("compaction: the cleaner's throttle applies to a scan of a chunk", () => {
  const { table, start } = tableToScan("chunk", {
    "log.cleaner.io.max.bytes.per.second": "1000000",
  });
  start();
  table.wait(1000);
  expect(table.logStart).toBe(0);
  table.wait(3000);
  expect(table.logStart).toBe(10);
});

test("compaction: a new leader measures the tail from its indexes, once they are readable", () => {
  const { table, start } = tableToScan("tail");
  const { store } = table.leader;
  const { readBytes } = store;
  const readSpans = spyOn(store, "readSpans").mockReturnValue(failedSpanPage);
  start();
  table.wait();
  expect(table.logStart).toBe(0);
  readSpans.mockRestore();
  table.wait();
  // The trim loads producer state, which reads batch headers.
  const headerBytes = store.headersRead.length * batchHeaderBytes;
  expect([table.logStart, store.readBytes - readBytes]).toEqual([1, headerBytes]);
});
