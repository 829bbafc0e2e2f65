// Edge cases of the message codec: malformed input, fields missing from a version, and encoder
// assertions.

import { describe, expect, test } from "bun:test";
import { AssertionError } from "../base/assert.ts";
import { none, noTopicId } from "../base/ids.ts";
import {
  namedElementWeight,
  requestElementsMax,
  stringBytesMax,
  taggedFieldsMax,
} from "../limits/limits.ts";
import { array, int32, int8, message, string, versionMax } from "../../proto/schema.ts";
import { OffsetCommitValue } from "../../proto/records/consumer_offsets.ts";
import {
  ConsumerProtocolAssignment,
  ConsumerProtocolSubscription,
} from "../../proto/records/consumer_protocol.ts";
import { apis } from "./apis.ts";
import {
  codecSource,
  decodeMessage,
  decodeRequest,
  decodeResponse,
  decodeVersioned,
  encodeMessage,
  encodeRequest,
  encodeResponse,
  encodeVersioned,
  versionOf,
} from "./codec.ts";
import { type RejectionReason, isRejected, rejectionFromError } from "./rejection.ts";
import { readString, readUuid, writeUuid } from "./text.ts";
import { holeBytesMin, Writer } from "./writer.ts";

const Names = message("Names", {
  versions: [0, 2],
  flexible: 1,
  fields: { names: array(string).nullable(2), late: int32.since(2).tag(3).default(5) },
});
const Small = message("Small", {
  versions: [0, 0],
  flexible: versionMax,
  fields: { numbers: array(int8) },
});

/** Decodes `bytes` as `Names` and returns the rejection reason, or null on success. */
function reasonOf(version: number, ...bytes: number[]): RejectionReason | null {
  const decoded = decodeMessage(Names, version, Uint8Array.from(bytes));
  return isRejected(decoded) ? decoded.reason : null;
}

describe("wire: malformed input", () => {
  const cases: readonly (readonly [string, number, readonly number[], RejectionReason | null])[] = [
    ["no bytes", 1, [], "truncated"],
    ["empty array", 1, [1, 0], null],
    ["null array", 1, [0, 0], "null"],
    ["null array where allowed", 2, [0, 0], null],
    ["null array, fixed", 0, [0xff, 0xff, 0xff, 0xff], "null"],
    ["count beyond the bytes", 1, [5, 1, 1, 0], "count"],
    ["count of 2^32 - 1", 1, [0xff, 0xff, 0xff, 0xff, 0x0f, 0], "count"],
    ["count of 2^31 - 1, fixed", 0, [0x7f, 0xff, 0xff, 0xff], "count"],
    ["null string", 1, [2, 0, 0], "null"],
    ["null string, fixed", 0, [0, 0, 0, 1, 0xff, 0xff], "null"],
    ["string beyond the bytes", 1, [2, 9, 0x61, 0], "truncated"],
    ["string with a lone surrogate", 1, [2, 4, 0xed, 0xa0, 0x80, 0], null],
    ["varint of six bytes", 1, [0x80, 0x80, 0x80, 0x80, 0x80, 0x01], "varint"],
    ["varint beyond 32 bits", 1, [0xff, 0xff, 0xff, 0xff, 0x1f], "varint"],
    ["varint longer than its value needs", 1, [0x81, 0x00, 0], "varint"],
    ["varint that ends early", 1, [0x81], "truncated"],
    ["no tagged section", 1, [1], "truncated"],
    ["unknown tag", 1, [1, 1, 9, 2, 1, 1], null],
    ["unknown tag beyond the bytes", 1, [1, 1, 9, 3, 1, 1], "truncated"],
    ["tags out of order", 1, [1, 2, 9, 0, 8, 0], "tags"],
    ["tag twice", 2, [1, 2, 3, 4, 0, 0, 0, 1, 3, 4, 0, 0, 0, 1], "tags"],
    ["known tag, too short", 2, [1, 1, 3, 3, 0, 0, 0, 1], "tags"],
    ["known tag, too long", 2, [1, 1, 3, 5, 0, 0, 0, 1, 0], "tags"],
    ["known tag, right", 2, [1, 1, 3, 4, 0, 0, 0, 1], null],
    ["known tag below its version", 1, [1, 1, 3, 1, 0], null],
  ];
  for (const [name, version, bytes, expected] of cases) {
    test(`wire: decoding validates its input (${name}, v${version})`, () => {
      expect(reasonOf(version, ...bytes)).toBe(expected);
    });
  }

  test("wire: the number of tagged fields is limited", () => {
    const tags = (count: number) => Array.from({ length: count }, (_, tag) => [tag + 4, 0]).flat();
    expect(reasonOf(1, 1, taggedFieldsMax, ...tags(taggedFieldsMax))).toBe(null);
    expect(reasonOf(1, 1, taggedFieldsMax + 1, ...tags(taggedFieldsMax + 1))).toBe("tags");
    expect(reasonOf(2, 1, taggedFieldsMax, ...tags(taggedFieldsMax))).toBe(null);
    expect(reasonOf(2, 1, taggedFieldsMax + 1, ...tags(taggedFieldsMax + 1))).toBe("tags");
  });

  test("wire: strings are limited to Kafka's maximum length", () => {
    const named = (length: number) => {
      const writer = new Writer();
      const at = writer.uvarint(writer.uvarint(0, 2), length + 1);
      writer.reserve(at, length + 1);
      writer.position = at + length + 1;
      return decodeMessage(Names, 1, writer.written());
    };
    expect(isRejected(named(stringBytesMax))).toBe(false);
    expect(named(stringBytesMax + 1)).toMatchObject({ reason: "string" });
  });

  test("wire: the array element limit applies to requests but not to internal messages", () => {
    const bytes = new Uint8Array(requestElementsMax + 100);
    const view = new DataView(bytes.buffer);
    const numbers = { ...apis.ListConfigResources, request: Small };
    for (const count of [requestElementsMax, requestElementsMax + 1]) {
      view.setInt32(0, count);
      const decoded = decodeRequest(numbers, 0, bytes, 0, count + 4, {
        left: namedElementWeight * requestElementsMax,
      });
      expect(isRejected(decoded)).toBe(count > requestElementsMax);
      expect(isRejected(decodeMessage(Small, 0, bytes, 0, count + 4))).toBe(false);
    }
  });

  test("wire: a string counts as one more element for every 256 bytes", () => {
    const decode = (length: number, left: number) => {
      const writer = new Writer();
      const request = { groups: ["g".repeat(length)], includeAuthorizedOperations: false };
      encodeRequest(apis.DescribeGroups, 5, writer, request);
      const bytes = writer.written();
      return decodeRequest(apis.DescribeGroups, 5, bytes, 0, bytes.length, { left });
    };
    expect(isRejected(decode(255, namedElementWeight))).toBe(false);
    expect(isRejected(decode(1024, namedElementWeight + 4))).toBe(false);
    expect(decode(1024, namedElementWeight + 3)).toMatchObject({ reason: "elements" });
  });

  test("wire: trailing bytes are ignored, as in Kafka", () => {
    expect(reasonOf(1, 1, 0, 0xff, 0xff)).toBe(null);
  });

  test("wire: an unexpected exception is rethrown", () => {
    expect(() => rejectionFromError(new TypeError("a bug"))).toThrow(TypeError);
  });
});

describe("wire: int64 values beyond 2^53", () => {
  function fetchFrom(offset: bigint, highWatermark: bigint | null): Uint8Array {
    const writer = new Writer();
    encodeRequest(apis.Fetch, 18, writer, {
      ...fetchRequest,
      topics: [
        { topic: "", topicId: noTopicId, partitions: [{ ...fetchPartition, highWatermark: none }] },
      ],
    });
    const bytes = writer.written().slice();
    const view = new DataView(bytes.buffer);
    const at = bytes.findIndex((_, i) => i + 8 <= bytes.length && view.getBigInt64(i) === 123n);
    view.setBigInt64(at, offset);
    const tag = bytes.lastIndexOf(8);
    if (highWatermark !== null) view.setBigInt64(tag + 1, highWatermark);
    return bytes;
  }
  const fetchPartition = {
    partition: 3 as never, // proof: a test may name a partition by a plain number
    currentLeaderEpoch: none,
    fetchOffset: 123 as never, // proof: as above
    lastFetchedEpoch: none,
    logStartOffset: none,
    partitionMaxBytes: 7,
    replicaDirectoryId: noTopicId,
    highWatermark: null,
  };
  const fetchRequest = {
    clusterId: null,
    replicaId: none,
    replicaState: { replicaId: none, replicaEpoch: -1 },
    maxWaitMs: 1,
    minBytes: 1,
    maxBytes: 1,
    isolationLevel: 0,
    sessionId: 0,
    sessionEpoch: -1,
    topics: [],
    forgottenTopicsData: [],
    rackId: "",
    key: null,
    keys: [],
    keyLast: 0,
  };
  function partitionOf(bytes: Uint8Array): unknown {
    const decoded = decodeRequest(apis.Fetch, 18, bytes, 0, bytes.length);
    return isRejected(decoded) ? decoded.reason : decoded.topics[0]?.partitions[0];
  }

  test("wire: an offset that is only compared saturates (2^53, 2^63-1, -2^63)", () => {
    const max = Number.MAX_SAFE_INTEGER;
    expect(partitionOf(fetchFrom(2n ** 53n, null))).toMatchObject({ fetchOffset: max });
    expect(partitionOf(fetchFrom(2n ** 63n - 1n, null))).toMatchObject({ fetchOffset: max });
    expect(partitionOf(fetchFrom(-(2n ** 63n), null))).toMatchObject({ fetchOffset: -max });
    expect(partitionOf(fetchFrom(2n ** 53n - 1n, null))).toMatchObject({ fetchOffset: max });
  });

  test("wire: a replica high watermark of 2^63-1 is null, and other unsafe values are rejected", () => {
    expect(partitionOf(fetchFrom(123n, 2n ** 63n - 1n))).toMatchObject({ highWatermark: null });
    expect(partitionOf(fetchFrom(123n, 2n ** 63n - 2n))).toBe("unsafe-int64");
    expect(partitionOf(fetchFrom(123n, 2n ** 53n))).toBe("unsafe-int64");
    expect(partitionOf(fetchFrom(123n, 77n))).toMatchObject({ highWatermark: 77 });
  });

  test("wire: a sum of offsets over partitions saturates when it is encoded", () => {
    const topic = {
      name: "t",
      retained: 2 ** 60,
      expired: 7,
      startsCompaction: false,
      isComplete: true,
    };
    const writer = new Writer();
    encodeResponse(apis.PreviewRetention, 0, writer, { errorCode: 0, topics: [topic] });
    const bytes = writer.written();
    expect(decodeResponse(apis.PreviewRetention, 0, bytes, 0, bytes.length)).toMatchObject({
      topics: [{ retained: Number.MAX_SAFE_INTEGER, expired: 7 }],
    });
  });

  test("wire: an unsafe retention time saturates (OffsetCommit)", () => {
    const writer = new Writer();
    encodeRequest(apis.OffsetCommit, 2, writer, {
      groupId: "g",
      generationIdOrMemberEpoch: -1,
      memberId: "",
      groupInstanceId: null,
      retentionTimeMs: 2 ** 53 - 1,
      isStart: false,
      topics: [],
    });
    const bytes = writer.written();
    expect(isRejected(decodeRequest(apis.OffsetCommit, 2, bytes, 0, bytes.length))).toBe(false);
    new DataView(bytes.buffer).setBigInt64(bytes.length - 12, 2n ** 53n);
    const decoded = decodeRequest(apis.OffsetCommit, 2, bytes, 0, bytes.length);
    expect(decoded).toMatchObject({ retentionTimeMs: Number.MAX_SAFE_INTEGER });
  });
});

describe("wire: fields missing from a version", () => {
  test("wire: a field that the version lacks has its declared default (Fetch v4)", () => {
    const bytes = Uint8Array.from([0xff, 0xff, 0xff, 0xff, ...new Array<number>(17).fill(0)]);
    expect(decodeRequest(apis.Fetch, 4, bytes, 0, bytes.length)).toEqual({
      clusterId: null,
      replicaId: none,
      replicaState: { replicaId: none, replicaEpoch: -1 },
      maxWaitMs: 0,
      minBytes: 0,
      maxBytes: 0,
      isolationLevel: 0,
      sessionId: 0,
      sessionEpoch: -1,
      topics: [],
      forgottenTopicsData: [],
      rackId: "",
      key: null,
      keys: [],
      keyLast: 0,
    });
  });

  test("wire: an ignorable value is dropped, any other fails an assertion that names it", () => {
    const writer = new Writer();
    const request = {
      groupId: "g",
      generationId: 1,
      memberId: "m",
      groupInstanceId: null,
    };
    encodeRequest(apis.Heartbeat, 0, writer, request);
    const named = { ...request, groupInstanceId: "static" };
    expect(() => encodeRequest(apis.Heartbeat, 2, writer, named)).toThrow(
      new AssertionError("HeartbeatRequest.v2.groupInstanceId is not in this version"),
    );
    encodeRequest(apis.Heartbeat, 3, writer, named);
    writer.reset();
    encodeResponse(apis.Heartbeat, 0, writer, { throttleTimeMs: 99, errorCode: 7 });
    expect([...writer.written()]).toEqual([0, 7]);
  });

  test("wire: encoding null in a non-nullable version fails an assertion (JoinGroup before v7)", () => {
    const response = {
      throttleTimeMs: 0,
      errorCode: 0,
      generationId: 1,
      protocolType: null,
      protocolName: null,
      leader: "",
      skipAssignment: false,
      memberId: "",
      members: [],
    };
    const writer = new Writer();
    encodeResponse(apis.JoinGroup, 7, writer, response);
    expect(() => encodeResponse(apis.JoinGroup, 6, writer, response)).toThrow(AssertionError);
  });

  test("wire: a number that its field cannot hold fails an assertion", () => {
    const writer = new Writer();
    for (const errorCode of [32768, -32769, 1.5, Number.NaN]) {
      const response = { throttleTimeMs: 0, errorCode };
      expect(() => encodeResponse(apis.Heartbeat, 1, writer, response)).toThrow(AssertionError);
    }
    const throttled = { throttleTimeMs: 2 ** 31, errorCode: 0 };
    expect(() => encodeResponse(apis.Heartbeat, 1, writer, throttled)).toThrow(AssertionError);
    const missing = { errorCode: 0 } as never; // proof: a test may leave a member out
    expect(() => encodeResponse(apis.Heartbeat, 1, writer, missing)).toThrow(AssertionError);
  });

  test("wire: a tagged field is written only if it differs from its default (ApiVersions v3)", () => {
    const response = {
      errorCode: 0,
      apiKeys: [],
      throttleTimeMs: 0,
      supportedFeatures: [],
      finalizedFeaturesEpoch: -1,
      finalizedFeatures: [],
      zkMigrationReady: false,
    };
    const writer = new Writer();
    encodeResponse(apis.ApiVersions, 3, writer, { ...response, finalizedFeaturesEpoch: 0 });
    const tail = [1, 1, 8, 0, 0, 0, 0, 0, 0, 0, 0];
    expect([...writer.written()]).toEqual([0, 0, 1, 0, 0, 0, 0, ...tail]);
  });

  test("wire: a tagged field longer than 127 bytes is written and read (lengths around the edges)", () => {
    const Tagged = message("Tagged", {
      versions: [0, 0],
      flexible: 0,
      fields: { text: string.tag(0), after: int32.tag(1) },
    });
    for (const length of [1, 124, 125, 126, 127, 128, 200, 16_380, 16_390, 32_767]) {
      const value = { text: "x".repeat(length), after: 3 };
      const writer = new Writer(8);
      encodeMessage(Tagged, 0, writer, value);
      expect(decodeMessage(Tagged, 0, writer.written())).toEqual(value);
    }
  });
});

describe("wire: version-prefixed records", () => {
  const value = {
    offset: 5 as never, // proof: a test may name an offset by a plain number
    leaderEpoch: none,
    metadata: "m",
    commitTimestamp: 1,
    expireTimestamp: -1,
    isOwnClient: false,
    topicId: noTopicId,
  };

  test("wire: the version prefix selects the layout", () => {
    for (const version of [0, 1, 2, 3, 4]) {
      const bytes = encodeVersioned(OffsetCommitValue, version, value);
      expect(versionOf(bytes)).toBe(version);
      expect(decodeVersioned(OffsetCommitValue, bytes)).toEqual(value);
    }
  });

  test("wire: an unknown or missing version is rejected", () => {
    for (const bytes of [[0, 5], [0xff, 0xff], [0], []]) {
      const decoded = decodeVersioned(OffsetCommitValue, Uint8Array.from(bytes));
      expect(decoded).toMatchObject({ kind: "rejected", reason: "version" });
    }
  });

  test("wire: a newer consumer protocol version is decoded as the last known one", () => {
    const assigned = {
      assignedPartitions: [{ topic: "t", partitions: [0 as never, 7 as never] }], // proof: plain numbers in a test
      userData: null,
    };
    const bytes = [...encodeVersioned(ConsumerProtocolAssignment, 3, assigned), 1, 2, 3];
    bytes[1] = 9;
    expect(decodeVersioned(ConsumerProtocolAssignment, Uint8Array.from(bytes))).toEqual(assigned);
    const negative = Uint8Array.from([0xff, 0xff, ...bytes.slice(2)]);
    expect(isRejected(decodeVersioned(ConsumerProtocolSubscription, negative))).toBe(true);
  });
});

describe("wire: text", () => {
  test("wire: string cache collisions never return the wrong string", () => {
    const encoder = new TextEncoder();
    for (let round = 0; round < 2; round += 1) {
      for (let i = 0; i < 20_000; i += 1) {
        const text = `topic-${i}${"é".repeat(i % 5)}`;
        const bytes = encoder.encode(text);
        if (readString(bytes, 0, bytes.length) !== text) expect(text).toBe("the string read");
      }
    }
    expect(readString(encoder.encode("\ufeffbom"), 0, 6)).toBe("\ufeffbom");
    expect(readString(new Uint8Array(0), 0, 0)).toBe("");
  });

  test("wire: an id is its 16 bytes in base64url, both ways (20000 ids)", () => {
    const bytes = new Uint8Array(16);
    const view = new DataView(bytes.buffer);
    const back = new Uint8Array(18);
    for (let i = 0; i < 20_000; i += 1) {
      for (let at = 0; at < 16; at += 4) view.setInt32(at, Math.imul(i + at, 0x9e3779b1));
      const id = readUuid(view, 0);
      expect(id).toBe(bytes.toBase64({ alphabet: "base64url", omitPadding: true }));
      expect(readUuid(view, 0)).toBe(id);
      writeUuid(back, 1, id);
      expect(back.subarray(1, 17)).toEqual(bytes);
    }
    expect(readUuid(new DataView(new ArrayBuffer(16)), 0)).toBe(noTopicId);
    expect(() => writeUuid(back, 0, "short")).toThrow(AssertionError);
    expect(() => writeUuid(back, 0, `${"A".repeat(21)}!`)).toThrow(AssertionError);
  });
});

describe("wire: views and writers", () => {
  const response = (records: Uint8Array) => ({
    throttleTimeMs: 0,
    errorCode: 0,
    sessionId: 0,
    responses: [
      {
        topic: "t",
        topicId: noTopicId,
        partitions: [0, 1].map((index) => ({
          partitionIndex: index as never, // proof: a test may name a partition by a plain number
          errorCode: 0,
          highWatermark: none,
          lastStableOffset: none,
          logStartOffset: none,
          divergingEpoch: { epoch: none, endOffset: none },
          currentLeader: { leaderId: none, leaderEpoch: none },
          snapshotId: { endOffset: none, epoch: none },
          abortedTransactions: null,
          preferredReadReplica: none,
          records,
        })),
      },
    ],
    nodeEndpoints: [],
    skippedBytes: 0,
    wasAlwaysKeyed: false,
    keyHistory: null,
    isKeyed: false,
    keyStarts: [],
  });

  test("wire: records are a view of the decoded bytes", () => {
    const writer = new Writer();
    encodeResponse(apis.Fetch, 11, writer, response(Uint8Array.from([1, 2, 3])));
    const bytes = writer.written();
    const decoded = decodeResponse(apis.Fetch, 11, bytes, 0, bytes.length);
    if (isRejected(decoded)) throw new Error(decoded.reason);
    const records = decoded.responses[0]?.partitions[1]?.records;
    expect(records?.buffer).toBe(bytes.buffer as ArrayBuffer); // proof: the writer makes no shared buffer
    expect([...(records ?? [])]).toEqual([1, 2, 3]);
  });

  test("wire: large records are left as holes for the caller to fill (flexible and not)", () => {
    const source = new Uint8Array(holeBytesMin).fill(7);
    for (const version of [11, 12]) {
      const copied = new Writer();
      encodeResponse(apis.Fetch, version, copied, response(source));
      const writer = new Writer(16);
      writer.holes = [];
      encodeResponse(apis.Fetch, version, writer, response(source));
      expect(writer.holes.length).toBe(2);
      expect(writer.position).toBeLessThan(holeBytesMin);
      writer.fillHoles();
      expect([...writer.written()]).toEqual([...copied.written()]);
      writer.reset();
      expect<unknown>(writer.holes).toBe(null);
    }
  });

  test("wire: a message can start at any position in its buffer", () => {
    const writer = new Writer();
    writer.position = 5;
    encodeResponse(apis.Heartbeat, 4, writer, { throttleTimeMs: 1, errorCode: 2 });
    const bytes = new Uint8Array(writer.position + 9).fill(0xee);
    bytes.set(writer.written(), 0);
    const decoded = decodeResponse(apis.Heartbeat, 4, bytes.subarray(2), 3, writer.position - 2);
    expect(decoded).toEqual({ throttleTimeMs: 1, errorCode: 2 });
  });

  test("wire: generated codecs are named in stack traces", () => {
    const text = codecSource(apis.Produce.request, 9, "encode");
    expect(text).toEndWith("//# sourceURL=ProduceRequest.v9.encode");
  });
});
