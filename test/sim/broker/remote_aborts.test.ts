// Reads from the bucket that pass over a long aborted transaction.

import { expect, spyOn, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import {
  baseOffsets,
  batchOf,
  fetchRequest,
  produceBatch,
  produceRequest,
} from "./data_requests.ts";
import { allRemote, Tiered } from "./tiered_fixture.ts";
import { begin, slotOf, TestProducer } from "./transaction_requests.ts";

const abortedCount = 30;

test("remote aborts: reads of a long aborted transaction leave the memory to other owners", () => {
  const kafka = { "transaction.state.log.num.partitions": "1" };
  const tiered = new Tiered({ chunkBytes: 1000 }, 1, { kafka });
  const { cluster, leader: node } = tiered.create(allRemote).create(allRemote, "u");
  begin(node, "FindCoordinator", 3, { keyType: 1 })();
  const producer = new TestProducer(cluster, 2);
  const { identity } = producer;
  for (let baseSequence = 0; baseSequence < abortedCount; baseSequence += 1) {
    const options = { ...identity, baseSequence, attributes: Attribute.transactional };
    const batch = batchOf(["v".repeat(1000)], options, cluster.wall);
    begin(node, "Produce", 12, produceRequest(batch, identity))();
  }
  producer.end("abort");
  for (const name of ["t", "u"])
    produceBatch(node, batchOf(["v".repeat(1000)], {}, cluster.wall), { name });
  tiered.offload(abortedCount + 2);
  expect(cluster.image.localStartOf(slotOf(cluster, "u"))).toBe(1);

  cluster.bucket.latencyMs = () => 25;
  using tasks = spyOn(node, "runRemoteTask");
  let connection = 1;
  const fetchAs = (principal: string, name: string, from: number) => {
    const request = fetchRequest(from, { name, isolationLevel: 1, maxWaitMs: 500 });
    const call = { ...node.createCall("Fetch", 12, request, ++connection), principal };
    node.step({ kind: "request", call });
    return () => node.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0]?.records;
  };
  const run = (ms: number): void => {
    for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 10) node.tick(10);
  };
  const [first] = [0, 1, 2, 3].map((from) => fetchAs("User:flood", "t", from));
  run(100);
  const other = fetchAs("User:other", "u", 0);
  run(500);
  expect([baseOffsets(other()), first?.()]).toEqual([[0], undefined]);
  cluster.bucket.latencyMs = () => 0;
  run(100);
  expect(baseOffsets(first?.())).toEqual([abortedCount]);
  const owners = tasks.mock.calls.flatMap(([, task]) => (task.kind === "read" ? [task.owner] : []));
  expect(new Set(owners)).toEqual(new Set(["User:flood", "User:other"]));
});
