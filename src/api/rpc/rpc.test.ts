import { expect, test } from "bun:test";
import type { DescMessage } from "@bufbuild/protobuf";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { rpcElementsMax, rpcFieldsMax, rpcTopicsMax } from "../../limits/limits.ts";
import { GetMetadataRequestSchema, ProduceRequestSchema } from "./pyralog.gen.ts";
import { decodeMessage, formatOf, messageOf } from "./rpc.ts";

function decodeBody(body: Uint8Array, contentType: string, type: DescMessage): void {
  const { isEnveloped, isJson } = formatOf(contentType);
  decodeMessage(messageOf(new Uint8Array(body), isEnveloped), isJson, type);
}

const repeat = (count: number, ...bytes: number[]) =>
  Buffer.alloc(count * bytes.length, Buffer.from(bytes));

test("rpc: the topics of GetMetadata are limited in both encodings", () => {
  const json = (count: number) => Buffer.from(JSON.stringify({ topics: Array(count).fill('",{') }));
  for (const [media, bodyOf] of [
    ["application/proto", (count: number) => repeat(count, 0x0a, 0)],
    ["application/json", json],
  ] as const) {
    decodeBody(bodyOf(rpcTopicsMax - 2), media, GetMetadataRequestSchema);
    expect(() => decodeBody(bodyOf(rpcTopicsMax + 1), media, GetMetadataRequestSchema)).toThrow(
      `more than ${rpcTopicsMax} fields`,
    );
  }
});

test("rpc: repeating a field or giving it another wire type does not evade the limits", () => {
  const check = (body: Uint8Array) => () =>
    decodeBody(body, "application/proto", ProduceRequestSchema);
  expect(check(repeat(rpcFieldsMax + 1, 0x0a, 0))).toThrow(`more than ${rpcFieldsMax} fields`);
  // Records whose timestamp repeats its seconds.
  const record = [0x1a, 102, 0x22, 100, ...repeat(50, 0x08, 0)];
  expect(check(repeat(rpcFieldsMax / 50, ...record))).toThrow(`more than ${rpcFieldsMax} fields`);
  expect(check(repeat(1, 0x18, 0))).toThrow("records has the wrong wire type");
});

test("rpc: neither the case of the content type nor a second envelope evades the limits", () => {
  const records = repeat(rpcElementsMax + 1, 0x1a, 0);
  const check =
    (media: string, ...parts: Uint8Array[]) =>
    () =>
      decodeBody(Buffer.concat(parts), media, ProduceRequestSchema);
  const tooMany = `more than ${rpcElementsMax} records`;
  expect(check("Application/GRPC-web+proto", encodeEnvelope(0, records))).toThrow(tooMany);
  expect(check("application/JSON", repeat(rpcElementsMax + 1, 0x7b, 0x7d))).toThrow(tooMany);
  const envelopes = [encodeEnvelope(0, new Uint8Array(0)), encodeEnvelope(0, records)];
  expect(check("application/grpc", ...envelopes)).toThrow("exactly one message");
  expect(check("application/proto", repeat(1, 0), records)).toThrow("invalid_argument");
  expect(check("application/grpc", Buffer.of(0, 0, 0x3f, 0, 0))).toThrow("exactly one message");
});

test("rpc: a group cannot hide fields from the limits", () => {
  const group = Buffer.concat([Buffer.of(0x7b), repeat(rpcFieldsMax, 0x08, 0), Buffer.of(0x7c)]);
  expect(() => decodeBody(group, "application/proto", ProduceRequestSchema)).toThrow("is a group");
});

test("rpc: JSON with invalid UTF-8 is rejected", () => {
  const json = Buffer.from('{"topic":"\xff"}', "latin1");
  expect(() => decodeBody(json, "application/json", ProduceRequestSchema)).toThrow("UTF-8");
});
