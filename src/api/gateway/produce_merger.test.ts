import { expect, test } from "bun:test";
import {
  nodeId,
  noTopicId,
  offset,
  partitionIndex,
  type TopicId,
  topicId,
} from "../../base/ids.ts";
import { buildBatch } from "../../wire/records.ts";
import { anonymousIdentity } from "../../server/access/auth/identity.ts";
import type { ApiRequest } from "../../server/requests/request.ts";
import { ProduceMerger } from "./produce_merger.ts";
import { partitionsIn } from "./routing.ts";

type Write = Partial<ApiRequest<"Produce">> & {
  node?: number;
  acks?: number;
  bytes?: number;
  id?: TopicId;
};

const caller = { principal: "User:a", clientAddress: "::1", identity: anonymousIdentity };

/** Returns the indexes of the writes in each request. A write has its own session by default. */
async function requestsOf(...writes: Write[]): Promise<number[][]> {
  const sent: number[][] = [];
  const merger = new ProduceMerger(async (_, { body }) => {
    sent.push(partitionsIn(body.topics).map(({ index }) => index));
    return { kind: "lost" };
  });
  const results = writes.map(({ node = 1, acks = -1, bytes = 1, id = noTopicId, ...fields }, i) => {
    const records = buildBatch([{ key: null, value: new Uint8Array(bytes), timestamp: 1 }]);
    const topics = [{ name: "", topicId: id, partitions: [{ index: partitionIndex(i), records }] }];
    const body = { transactionalId: null, acks, timeoutMs: 1, topics };
    return merger.send(nodeId(node), { api: "Produce", body, caller: { ...caller }, ...fields });
  });
  await Promise.all(results);
  return sent;
}

test.each<Write>([
  { node: 2 },
  { id: topicId("B".repeat(21) + "A") },
  { acks: 1 },
  { atMostOnce: true },
  { caller: { ...caller, principal: "User:b" } },
  { caller: { ...caller, clientAddress: "::2" } },
])("produce merger: a write that differs gets its own request (%j)", async (other) => {
  expect(await requestsOf({}, other, {})).toEqual([[0, 2], [1]]);
});

test.each<Write>([{ acks: 1 }, { bytes: 300_000 }, { expectedEnd: offset(0) }])(
  "produce merger: a session's batches stay in order (%j)",
  async (other) => {
    expect(await requestsOf({ caller }, { caller, ...other }, { caller })).toEqual([[0], [1], [2]]);
  },
);

test("produce merger: a request is bounded, and omits a login that has ended", async () => {
  expect(await requestsOf({ bytes: 200_000 }, { bytes: 200_000 }, {})).toEqual([[0, 1], [2]]);
  const identity = { ...anonymousIdentity, isValid: () => false };
  expect(await requestsOf({}, { caller: { ...caller, identity } })).toEqual([[0]]);
});
