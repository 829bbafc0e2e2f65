import { expect, test } from "bun:test";
import { rpcFieldsMax, rpcTopicsMax } from "../../../base/limits.ts";
import { GetMetadataRequestSchema, ProduceRequestSchema } from "./pyralog.gen.ts";
import { checkLimits } from "./rpc.ts";

const repeat = (count: number, ...bytes: number[]) =>
  Buffer.alloc(count * bytes.length, Buffer.from(bytes));

test("rpc: the topics of GetMetadata are limited in both encodings", () => {
  const json = (count: number) => Buffer.from(JSON.stringify({ topics: Array(count).fill('",{') }));
  for (const [media, bodyOf] of [
    ["application/proto", (count: number) => repeat(count, 0x0a, 0)],
    ["application/json", json],
  ] as const) {
    checkLimits(bodyOf(rpcTopicsMax - 2), media, GetMetadataRequestSchema);
    expect(() => checkLimits(bodyOf(rpcTopicsMax + 1), media, GetMetadataRequestSchema)).toThrow(
      `more than ${rpcTopicsMax} fields`,
    );
  }
});

test("rpc: repeating a field or giving it another wire type does not evade the limits", () => {
  const check = (body: Uint8Array) => () =>
    checkLimits(body, "application/proto", ProduceRequestSchema);
  expect(check(repeat(rpcFieldsMax + 1, 0x0a, 0))).toThrow(`more than ${rpcFieldsMax} fields`);
  // Records whose timestamp repeats its seconds.
  const record = [0x1a, 102, 0x22, 100, ...repeat(50, 0x08, 0)];
  expect(check(repeat(rpcFieldsMax / 50, ...record))).toThrow(`more than ${rpcFieldsMax} fields`);
  expect(check(repeat(1, 0x18, 0))).toThrow("records has the wrong wire type");
});
