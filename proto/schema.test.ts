// Checks the TypeScript types inferred from message schemas. Most assertions run at compile time.

import { expect, test } from "bun:test";
import type {
  LeaderEpoch,
  NodeId,
  None,
  Offset,
  PartitionIndex,
  ProducerId,
  TopicId,
} from "../src/base/ids.ts";
import type { ProduceRequest, ProduceResponse } from "./kafka/00_produce.ts";
import type { FetchRequest, FetchResponse } from "./kafka/01_fetch.ts";
import type { MetadataRequest } from "./kafka/03_metadata.ts";
import type { InitProducerIdResponse } from "./kafka/22_init_producer_id.ts";
import type { DescribeTopicPartitionsResponse } from "./kafka/75_describe_topic_partitions.ts";
import type { GroupMetadataValue } from "./records/consumer_offsets.ts";
import { type MessageOf, array, int32, message, string, struct, versionMax } from "./schema.ts";

type Equal<A, B> =
  (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
function assertType<T extends true>(): T | undefined {
  return undefined;
}

type ProducePartition = ProduceResponse["topics"][number]["partitions"][number];
type FetchPartition = FetchRequest["topics"][number]["partitions"][number];
type FetchResult = FetchResponse["responses"][number]["partitions"][number];

test("proto: message types are inferred from their schemas", () => {
  assertType<Equal<ProducePartition["baseOffset"], Offset | None>>();
  assertType<Equal<ProducePartition["index"], PartitionIndex>>();
  assertType<Equal<ProducePartition["currentLeader"]["leaderEpoch"], LeaderEpoch | None>>();
  assertType<Equal<ProducePartition["errorMessage"], string | null>>();
  assertType<Equal<ProduceRequest["topics"][number]["topicId"], TopicId>>();
  assertType<
    Equal<ProduceRequest["topics"][number]["partitions"][number]["records"], Uint8Array | null>
  >();
  assertType<Equal<FetchPartition["highWatermark"], Offset | None | null>>();
  assertType<Equal<FetchResult["preferredReadReplica"], NodeId | None>>();
  assertType<Equal<InitProducerIdResponse["producerId"], ProducerId | None>>();
  assertType<
    Equal<
      MetadataRequest["topics"],
      readonly { readonly topicId: TopicId; readonly name: string | null }[] | null
    >
  >();
  assertType<
    Equal<
      DescribeTopicPartitionsResponse["nextCursor"],
      { readonly topicName: string; readonly partitionIndex: PartitionIndex } | null
    >
  >();
  assertType<Equal<GroupMetadataValue["members"][number]["assignment"], Uint8Array>>();
  // @ts-expect-error a raw number is not an Offset
  const raw: ProducePartition["baseOffset"] = 5;
  // @ts-expect-error an epoch is not an offset
  const swapped = (epoch: LeaderEpoch): ProducePartition["baseOffset"] => epoch;
  // @ts-expect-error a message is read-only
  const mutate = (response: ProduceResponse): void => void (response.throttleTimeMs = 5);
  expect<unknown>([raw, typeof swapped, typeof mutate]).toEqual([5, "function", "function"]);
});

test("proto: a default has the type of its field", () => {
  // @ts-expect-error a non-nullable field cannot default to null
  expect(string.default(null).spec.default).toBe(null);
  // @ts-expect-error a number cannot default to a string
  expect(int32.default("5").spec.default).toBe("5");
  expect(string.nullable(3).default(null).spec.default).toBe(null);
});

test("proto: field modifiers return a new field and leave the original unchanged", () => {
  const before = { ...string.spec };
  const field = string.since(2).until(5).nullable(3).tag(1).ignorable();
  expect(string.spec).toEqual(before);
  expect(field.spec).toMatchObject({
    kind: "string",
    since: 2,
    until: 5,
    nullableSince: 3,
    tag: 1,
    ignorable: true,
  });
});

test("proto: fields keep their declaration order", () => {
  const Pair = message("Pair", {
    versions: [0, 0],
    flexible: versionMax,
    fields: { second: int32, first: struct({ b: int32, a: array({ z: string, y: string }) }) },
  });
  assertType<
    Equal<
      MessageOf<typeof Pair>,
      {
        readonly second: number;
        readonly first: {
          readonly b: number;
          readonly a: readonly { readonly z: string; readonly y: string }[];
        };
      }
    >
  >();
  const members = Pair.root.spec.fields ?? {};
  expect(Object.keys(members)).toEqual(["second", "first"]);
  expect(Object.keys(members["first"]?.fields?.["a"]?.of?.fields ?? {})).toEqual(["z", "y"]);
});
