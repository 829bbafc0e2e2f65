// Fuzzes the group APIs with requests generated from their schemas, using partly valid ids and
// boundary values, mixed with clock jumps and power failures. The node must never fail an
// assertion, and every response must be encodable in the request's version.

import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { FieldSpec } from "../../../proto/schema.ts";
import { noTopicId } from "../../../src/base/ids.ts";
import { type AnyApi, type ApiName, apis } from "../../../src/wire/apis.ts";
import { decodeRequest, encodeRequest, encodeResponse } from "../../../src/wire/codec.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { Writer } from "../../../src/wire/writer.ts";
import { startNode } from "../scripted.ts";

/** A generous test timeout for busy machines. */
const longMs = 240_000;

const groupApis = [
  "OffsetCommit",
  "OffsetFetch",
  "FindCoordinator",
  "JoinGroup",
  "Heartbeat",
  "LeaveGroup",
  "SyncGroup",
  "DescribeGroups",
  "ListGroups",
  "DeleteGroups",
  "OffsetDelete",
] as const satisfies readonly ApiName[];

const longText = "x".repeat(32_767);
const wide = "\u{1F600}".repeat(8_191);
const int32Max = 2 ** 31 - 1;

/** Member ids from earlier responses, for use in later requests. */
interface KnownIds {
  readonly members: string[];
}

/** Draws values for one message from a stream of random numbers. */
class RequestGenerator {
  readonly #numbers: readonly number[];
  #at = 0;
  readonly #known: KnownIds;
  readonly #topicId: string;

  constructor(numbers: readonly number[], known: KnownIds, topicId: string) {
    this.#numbers = numbers;
    this.#known = known;
    this.#topicId = topicId;
  }

  below(limit: number): number {
    const number = this.#numbers[this.#at % this.#numbers.length] ?? 0;
    this.#at += 1;
    return (number + this.#at) % limit;
  }

  pick<T>(...of: readonly T[]): T | undefined {
    return of[this.below(of.length)];
  }

  /** `of` is the name of the enclosing field. */
  message(
    of: string,
    fields: Readonly<Record<string, FieldSpec>>,
    version: number,
  ): Record<string, unknown> {
    const entries = Object.entries(fields).map(([name, spec]) => [
      name,
      // The meaning of a `name` field depends on the enclosing field.
      this.field(name === "name" ? of : name, spec, version),
    ]);
    return Object.fromEntries(entries) as Record<string, unknown>; // proof: pairs of name and value
  }

  field(name: string, spec: FieldSpec, version: number): unknown {
    if (version < spec.since || version > spec.until) return absent(spec);
    if (version >= spec.nullableSince && this.below(3) > 0) return null;
    return this.value(name, spec, version);
  }

  value(name: string, spec: FieldSpec, version: number): unknown {
    switch (spec.kind) {
      case "bool":
        return this.below(2) === 0;
      case "int8":
        return this.pick(0, 0, 0, 1, 2, -1, 127);
      case "int16":
        return this.pick(0, 1, -1, 32_767);
      case "int32":
        return this.int32(name);
      case "int64":
        return this.pick(-1, 0, 5, Number.MAX_SAFE_INTEGER, -Number.MAX_SAFE_INTEGER);
      case "string":
        return this.text(name);
      case "uuid":
        return this.pick(this.#topicId, noTopicId, "AAAAAAAAAAAAAAAAAAAAAg");
      case "bytes":
        return this.pick(
          new Uint8Array(0),
          new Uint8Array([0, 0, 0, 0, 0, 1, 0, 1, 116]),
          new Uint8Array([0, 0, 0, 0, 0, 1, 0, 1, 116, 255, 255, 255, 255]),
          new Uint8Array(5_000),
        );
      case "array": {
        const of = spec.of;
        if (of === null) throw new Error("the array has no element type");
        return Array.from({ length: this.below(4) }, () => this.value(name, of, version));
      }
      case "struct":
        return this.message(name, spec.fields ?? {}, version);
      default:
        throw new Error(`no group API has a ${spec.kind}`);
    }
  }

  int32(name: string): number | undefined {
    if (name.includes("imeout") && this.below(8) > 0) return this.pick(6_000, 10_000, 1_800_000);
    if (name.includes("imeout")) return this.pick(0, -1, int32Max);
    if (name.includes("artition")) return this.pick(0, 1, 2, 3, -1, int32Max);
    return this.pick(0, 1, 2, 3, -1, int32Max, -int32Max - 1);
  }

  text(name: string): string | undefined {
    return this.below(12) === 0 ? this.pick("", longText, wide, "other") : this.plausibleText(name);
  }

  plausibleText(name: string): string | undefined {
    const { members } = this.#known;
    switch (name) {
      case "memberId":
        return this.pick("", "", ...members.slice(-4), "unknown-member");
      case "groupInstanceId":
        return this.pick("one", "two");
      case "protocolType":
        return "consumer";
      case "protocolName":
        return "range";
      case "protocols":
        return this.pick("range", "range", "sticky");
      case "topics":
        return this.pick("t", "t", "u");
      default:
        return this.pick("g", "g", "g", "h", "stable");
    }
  }
}

function absent(spec: FieldSpec): unknown {
  if (spec.default !== undefined) return spec.default;
  if (spec.nullableSince < 32_767) return null;
  switch (spec.kind) {
    case "bool":
      return false;
    case "string":
      return "";
    case "uuid":
      return noTopicId;
    case "bytes":
      return new Uint8Array(0);
    case "array":
      return [];
    default:
      return 0;
  }
}

interface RequestSeed {
  readonly api: (typeof groupApis)[number];
  readonly version: number;
  readonly numbers: readonly number[];
}

type Step =
  | { readonly kind: "request"; readonly sendRequest: RequestSeed }
  | { readonly kind: "tick"; readonly ms: number }
  | { readonly kind: "full"; readonly isWritable: boolean }
  | { readonly kind: "power-cut" }
  /** A well-behaved member joins, and submits an assignment if it is the leader. */
  | { readonly kind: "member" };

const sendRequest: fc.Arbitrary<RequestSeed> = fc.record({
  api: fc.constantFrom(...groupApis, "JoinGroup", "JoinGroup", "SyncGroup", "OffsetCommit"),
  version: fc.nat(10),
  numbers: fc.array(fc.nat(1_000_000), { minLength: 1, maxLength: 40 }),
});
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 20,
    arbitrary: sendRequest.map((each): Step => ({ kind: "request", sendRequest: each })),
  },
  {
    weight: 4,
    arbitrary: fc
      .constantFrom(10, 100, 3_000, 12_000, 400_000)
      .map((ms): Step => ({ kind: "tick", ms })),
  },
  {
    weight: 1,
    arbitrary: fc.boolean().map((isWritable): Step => ({ kind: "full", isWritable })),
  },
  { weight: 1, arbitrary: fc.constant<Step>({ kind: "power-cut" }) },
  { weight: 2, arbitrary: fc.constant<Step>({ kind: "member" }) },
);

class World {
  node = startNode({
    "group.initial.rebalance.delay.ms": "100",
    "offsets.topic.num.partitions": "3",
    "group.max.size": "4",
  });
  readonly known: KnownIds = { members: [] };
  responseCount = 0;

  constructor() {
    const topic = {
      name: "t",
      partitions: 3,
      replicationFactor: 1,
      assignments: [],
      configs: [],
      internal: false,
    };
    this.node.cluster.commit({ kind: "create-topics", topics: [topic], validateOnly: false });
    this.node.runUntilIdle();
  }

  run(step: Step): void {
    switch (step.kind) {
      case "request":
        this.sendRequest(step.sendRequest);
        break;
      case "tick":
        this.node.tick(step.ms);
        break;
      case "full":
        this.node.node.step({ kind: "disk-state", isWritable: step.isWritable }, this.node);
        this.node.runUntilIdle();
        break;
      case "power-cut":
        this.node = this.node.powerCut();
        break;
      case "member":
        this.member();
        break;
    }
    this.collectResponses();
  }

  sendRequest({ api: name, version: versionSeed, numbers }: RequestSeed): void {
    const api: AnyApi = apis[name];
    const [first, last] = api.versions;
    const version = first + (versionSeed % (last - first + 1));
    const topicId = this.node.node.broker.image.topicByName("t")?.id ?? noTopicId;
    const value = new RequestGenerator(numbers, this.known, topicId).message(
      "",
      api.request.root.spec.fields ?? {},
      version,
    );
    const writer = new Writer();
    encodeRequest(api, version, writer, value as never); // proof: drawn from this table
    const bytes = writer.written().slice();
    const request = decodeRequest(api, version, bytes, 0, bytes.length);
    if (isRejected(request))
      throw new Error(`${name} v${version} was drawn badly: ${request.reason}`);
    this.node.send(name, version, request, 1);
    this.node.runUntilIdle();
  }

  member(): void {
    const { node } = this;
    const join = (memberId: string): { memberId: string; generationId: number } | undefined =>
      node.request("JoinGroup", 9, {
        groupId: "g",
        sessionTimeoutMs: 10_000,
        rebalanceTimeoutMs: 2_000,
        memberId,
        groupInstanceId: null,
        protocolType: "consumer",
        protocols: [{ name: "range", metadata: new Uint8Array(6) }],
        reason: null,
      });
    const { memberId = "" } = join("") ?? {};
    join(memberId);
    // Long enough to end the join phase, but shorter than the sync timeout.
    node.tick(100);
    node.tick(1_900);
    const joined = node.responses.map(
      (each) => each.response as { memberId?: string; generationId?: number },
    ); // proof: read only
    const generationId = joined.findLast((each) => each.memberId === memberId)?.generationId ?? 0;
    node.request("SyncGroup", 5, {
      groupId: "g",
      generationId,
      memberId,
      groupInstanceId: null,
      protocolType: "consumer",
      protocolName: "range",
      assignments: [{ memberId, assignment: new Uint8Array(3) }],
    });
  }

  collectResponses(): void {
    for (const { call, response } of this.node.responses.splice(0)) {
      const api = Object.values(apis).find((each) => each.key === call.apiKey) as AnyApi; // proof: sent above
      const writer = new Writer();
      encodeResponse(api, call.version, writer, response as never); // proof: the response of this API
      this.responseCount += 1;
      const { memberId } = response as { memberId?: string }; // proof: read only
      if (memberId !== undefined && memberId !== "" && this.known.members.length < 50)
        this.known.members.push(memberId);
    }
  }
}

test(
  "groups: random requests in every version never crash the node",
  async () => {
    let responseCount = 0;
    let members = 0;
    await fc.assert(
      fc.property(fc.array(step, { minLength: 30, maxLength: 150, size: "max" }), (steps) => {
        const world = new World();
        for (const each of steps) world.run(each);
        responseCount += world.responseCount;
        members += world.known.members.length;
      }),
      { numRuns: 60 },
    );
    expect(responseCount).toBeGreaterThan(1_000);
    expect(members).toBeGreaterThan(100);
  },
  longMs,
);
