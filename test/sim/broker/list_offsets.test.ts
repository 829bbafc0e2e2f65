// ListOffsets on an in-memory node.

import { describe, expect, spyOn, test } from "bun:test";
import type { ListOffsetsResponse } from "../../../proto/kafka/02_list_offsets.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { lookupWaitMsMax } from "../../../src/limits/limits.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import type { ScriptedNode } from "../scripted.ts";
import { listOffset, produceBatch, record, withTopic } from "./data_requests.ts";
import { leaderOf, startCluster } from "./transaction_requests.ts";

describe("list offsets", () => {
  test("special timestamps and record timestamps", () => {
    const node = withTopic();
    produceBatch(node, new Uint8Array(buildBatch([record("a", 1000), record("b", 3000)])));
    produceBatch(
      node,
      new Uint8Array(buildBatch([record("c", 2000), record("d", 5000), record("e", 4000)])),
    );
    const at = (timestamp: number, version?: number) => listOffset(node, timestamp, version);
    expect(at(-1)).toMatchObject({ errorCode: 0, offset: 5 });
    expect(at(-2)).toMatchObject({ errorCode: 0, offset: 0 });
    expect(at(-3)).toMatchObject({ errorCode: 0, offset: 3, timestamp: 5000 });
    expect(at(-3, 6)?.errorCode).toBe(ErrorCode.UNSUPPORTED_VERSION);
    expect(at(-4)).toMatchObject({ errorCode: 0, offset: 0 });
    expect(at(-5)).toMatchObject({ errorCode: 0, offset: -1 });
    expect(at(2500)).toMatchObject({ offset: 1, timestamp: 3000 });
    expect(at(3001)).toMatchObject({ offset: 3, timestamp: 5000 });
    expect(at(6000)).toMatchObject({ errorCode: 0, offset: -1, timestamp: -1 });
  });

  const deleteBelow = (node: ScriptedNode, offset: number): void => {
    const partitions = [{ partitionIndex: 0, offset }];
    node.request("DeleteRecords", 2, { topics: [{ name: "t", partitions }], timeoutMs: 1000 });
  };
  const append = (node: ScriptedNode, ...times: readonly number[]): void => {
    const records = times.map((time) => record("v", time));
    produceBatch(node, new Uint8Array(buildBatch(records)));
  };

  test("a record below the log start is not returned, although its batch is stored", () => {
    const node = withTopic();
    append(node, 1000, 5000, 2000);
    append(node, 3000, 3500);
    append(node, 6000);
    deleteBelow(node, 2);
    expect(listOffset(node, -2)).toMatchObject({ errorCode: 0, offset: 2 });
    // Matches in the same batch, the next batch, a later batch, and none.
    expect(listOffset(node, 500)).toMatchObject({ errorCode: 0, offset: 2, timestamp: 2000 });
    expect(listOffset(node, 2500)).toMatchObject({ errorCode: 0, offset: 3, timestamp: 3000 });
    expect(listOffset(node, 4000)).toMatchObject({ errorCode: 0, offset: 5, timestamp: 6000 });
    expect(listOffset(node, 7000)).toMatchObject({ errorCode: 0, offset: -1, timestamp: -1 });
  });

  test("the max timestamp ignores deleted records", () => {
    const node = withTopic();
    append(node, 1000, 5000, 4000);
    append(node, 3000, 3500);
    deleteBelow(node, 1);
    expect(listOffset(node, -3)).toMatchObject({ errorCode: 0, offset: 1, timestamp: 5000 });
    deleteBelow(node, 2);
    expect(listOffset(node, -3)).toMatchObject({ errorCode: 0, offset: 2, timestamp: 4000 });
    append(node, 4000, 4500);
    expect(listOffset(node, -3)).toMatchObject({ errorCode: 0, offset: 6, timestamp: 4500 });
    deleteBelow(node, 7);
    expect(listOffset(node, -3)).toMatchObject({ errorCode: 0, offset: -1, timestamp: -1 });
  });

  test("a repeated partition is rejected without affecting the others", () => {
    const node = withTopic();
    append(node, 1000);
    const requestTopic = (...indexes: readonly number[]) => ({
      name: "t",
      partitions: indexes.map((partitionIndex) => ({
        partitionIndex,
        currentLeaderEpoch: -1,
        timestamp: -1,
      })),
    });
    const response = node.request<ListOffsetsResponse>("ListOffsets", 9, {
      replicaId: -1,
      isolationLevel: 0,
      topics: [requestTopic(0, 1), requestTopic(1)],
      timeoutMs: 0,
    });
    expect(response?.topics.map((topic) => topic.partitions.map((each) => each.errorCode))).toEqual(
      [[ErrorCode.NONE, ErrorCode.INVALID_REQUEST], [ErrorCode.INVALID_REQUEST]],
    );
  });
});

test("list offsets: other replicas drop a lookup once the leader has stopped waiting for them", () => {
  const cluster = startCluster(3);
  const leader = leaderOf(cluster, "t");
  produceBatch(leader, new Uint8Array(buildBatch([record("a", 1000)])));
  const lookups = [...cluster.nodes.values()].map((node) => spyOn(node, "lookup"));
  expect(listOffset(leader, 500)).toMatchObject({ errorCode: 0, offset: 0 });
  const timeouts = lookups.map(({ mock }) => mock.calls[0]?.[1].timeoutMs);
  expect(timeouts).toEqual(
    [...cluster.nodes.values()].map((node) => (node === leader ? Infinity : lookupWaitMsMax)),
  );
});
