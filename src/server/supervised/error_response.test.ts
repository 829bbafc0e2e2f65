// The injected error of every API and version can be encoded, and names what the request named.

import { expect, test } from "bun:test";
import type { FieldSpec } from "../../../proto/schema.ts";
import { type AnyApi, type ApiName, apis } from "../../wire/apis.ts";
import { decodeResponse, encodeResponse } from "../../wire/codec.ts";
import { defaultOf, isPresent, membersOf } from "../../wire/layout.ts";
import { Writer } from "../../wire/writer.ts";
import { errorResponse } from "./error_response.ts";
import { injectableApis } from "./injected_failures.ts";

function sampleOf(field: FieldSpec, version: number): unknown {
  if (!isPresent(field, version)) return defaultOf(field);
  if (field.of !== null) return [sampleOf(field.of, version)];
  if (field.fields === null)
    return field.kind === "string" ? "x" : field.kind === "int32" ? 5 : defaultOf(field);
  return Object.fromEntries(membersOf(field).map(([name, of]) => [name, sampleOf(of, version)]));
}

function fail(name: string, version: number): unknown {
  const api: AnyApi = apis[name as ApiName];
  const writer = new Writer(1024);
  const request = sampleOf(api.request.root.spec, version);
  encodeResponse(api, version, writer, errorResponse(api, version, request, 19));
  return decodeResponse(api, version, writer.bytes, 0, writer.position);
}

test("injected errors: every version of every API carries the code", () => {
  for (const name of injectableApis) {
    const [first, last] = apis[name as ApiName].versions;
    for (let version = first; version <= last; version += 1)
      expect(`${name} ${version} ${JSON.stringify(fail(name, version))}`).toContain('rrorCode":19');
  }
});

test("injected errors: an entry has the key of the request's entry", () => {
  const errorCode = 19;
  const partitions = [{ partitionIndex: 5, errorCode }];
  for (const [name, version, expected] of [
    ["Produce", 9, { topics: [{ name: "x", partitions: [{ index: 5, errorCode }] }] }],
    ["Fetch", 12, { errorCode: 0, responses: [{ topic: "x", partitions }] }],
    ["OffsetFetch", 1, { topics: [{ name: "x", partitions }] }],
    ["OffsetFetch", 8, { groups: [{ groupId: "x", errorCode }] }],
    ["FindCoordinator", 4, { coordinators: [{ key: "x", errorCode }] }],
    ["DescribeGroups", 6, { groups: [{ groupId: "x", errorCode }] }],
    ["DeleteTopics", 5, { responses: [{ name: "x", errorCode }] }],
    ["AddPartitionsToTxn", 3, { resultsByTopicV3AndBelow: [{ name: "x" }] }],
  ] as const)
    expect(fail(name, version)).toMatchObject(expected);
});
