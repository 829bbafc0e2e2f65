// The code for Produce messages must agree with the Protobuf library.

import { expect, test } from "bun:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { unset } from "../../record_codec/record_codec.ts";
import { Problem } from "../gateway/problems.ts";
import { messageOf } from "./errors.ts";
import { decodeProduce, encodeResults } from "./produce_messages.ts";
import { ProduceRequestSchema, ProduceResponseSchema } from "./pyralog.gen.ts";

const fields = [undefined, new Uint8Array(0), Uint8Array.of(0x12, 0), new Uint8Array(300).fill(7)];
const extras = [{}, { headers: [{ key: "h" }] }, { timestamp: timestampFromMs(1234) }];
const records = fields.flatMap((key) =>
  fields.flatMap((value) => extras.map((extra) => ({ key, value, ...extra }))),
);
const message = toBinary(
  ProduceRequestSchema,
  create(ProduceRequestSchema, { topic: "t", partition: 3, records }),
);

test("rpc: absent, empty and long fields of a record are decoded as they were sent", () => {
  const { request, records: list } = decodeProduce(message);
  expect(request).toMatchObject({ topic: "t", partition: 3 });
  expect(list.partitions.map((_, i) => list.recordAt(i))).toEqual(
    records.map((each) => ({
      key: each.key ?? null,
      value: each.value ?? null,
      headers: "headers" in each ? [{ key: "h", value: null }] : [],
      timestamp: "timestamp" in each ? 1234 : unset,
    })),
  );
});

test("rpc: a truncated Produce request is rejected whenever the library rejects it", () => {
  const countOf = (decode: () => number): number | null => {
    try {
      return decode();
    } catch {
      return null;
    }
  };
  for (let end = 0; end < 1500; end += 1) {
    const part = message.slice(0, end);
    expect(countOf(() => decodeProduce(part).records.count)).toBe(
      countOf(() => fromBinary(ProduceRequestSchema, part).records.length),
    );
  }
});

test("rpc: the results of a Produce call are encoded as the library encodes them", () => {
  const problem = new Problem("validation", "a record is invalid. Correct it.");
  const results = {
    partitions: [0, 200, 1],
    offsets: [0, 2 ** 53 - 1, -1],
    timestamps: [0, 8.64e15 - 1, 5],
    problems: new Map([[2, problem]]),
  };
  const stored = [
    { timestamp: timestampFromMs(0) },
    { partition: 200, offset: 2n ** 53n - 1n, timestamp: timestampFromMs(8.64e15 - 1) },
    { partition: 1, offset: -1n, problem: messageOf(problem) },
  ];
  expect(encodeResults(results, true)).toEqual(
    toBinary(ProduceResponseSchema, create(ProduceResponseSchema, { stored })),
  );
});
