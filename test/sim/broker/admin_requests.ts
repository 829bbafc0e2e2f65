// Metadata and admin requests for an in-memory node, encoded and decoded as on the wire.

import type { CreateTopicsResponse } from "../../../proto/kafka/19_create_topics.ts";
import type { MetadataResponse } from "../../../proto/kafka/03_metadata.ts";
import { noTopicId, type TopicId } from "../../../src/base/ids.ts";
import { type AnyApi, type ApiName, apis } from "../../../src/wire/apis.ts";
import {
  decodeRequest,
  decodeResponse,
  encodeRequest,
  encodeResponse,
} from "../../../src/wire/codec.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { Writer } from "../../../src/wire/writer.ts";
import { type ScriptedNode, startNode } from "../scripted.ts";

/** Sends a request and returns its response, passing both through the codec for `version`. */
export function roundTrip<R>(
  node: ScriptedNode,
  name: ApiName,
  version: number,
  request: object,
): R {
  const api: AnyApi = apis[name];
  const writer = new Writer();
  encodeRequest(api, version, writer, request as never); // proof: the compiler of the codec checks the fields
  const decoded = decodeRequest(api, version, writer.bytes, 0, writer.position);
  if (isRejected(decoded))
    throw new Error(`${name} v${version}: request refused: ${decoded.reason}`);
  const result = node.request(name, version, decoded);
  if (result === undefined) throw new Error(`${name} v${version}: no response`);
  writer.reset();
  encodeResponse(api, version, writer, result as never); // proof: as above
  const response = decodeResponse(
    api,
    version,
    new Uint8Array(writer.written()),
    0,
    writer.position,
  );
  if (isRejected(response))
    throw new Error(`${name} v${version}: response refused: ${response.reason}`);
  return response as R; // proof: the schema of that API
}

export function versionsOf(name: ApiName): number[] {
  const [first, last] = (apis[name] as AnyApi).versions;
  return Array.from({ length: last - first + 1 }, (_, i) => first + i);
}

export interface TopicSpec {
  readonly name?: string;
  readonly numPartitions?: number;
  readonly replicationFactor?: number;
  readonly configs?: readonly { readonly name: string; readonly value: string | null }[];
}

export function create(
  node: ScriptedNode,
  topics: readonly TopicSpec[],
  version = 7,
  validateOnly = false,
): CreateTopicsResponse["topics"] {
  const requested = topics.map((topic) => ({
    name: "t",
    numPartitions: 1,
    replicationFactor: 1,
    assignments: [],
    configs: [],
    ...topic,
  }));
  return roundTrip<CreateTopicsResponse>(node, "CreateTopics", version, {
    topics: requested,
    timeoutMs: 1000,
    validateOnly,
  }).topics;
}

export function withTopics(kafka: Record<string, string> = {}): ScriptedNode {
  const node = startNode(kafka);
  create(node, [{ name: "t", numPartitions: 3 }, { name: "other" }]);
  return node;
}

export function idOf(node: ScriptedNode, name: string): TopicId {
  return node.node.broker.image.topicByName(name)?.id ?? noTopicId;
}

export function produce(node: ScriptedNode, name: string, index: number, count: number): void {
  const records = buildBatch(
    Array.from({ length: count }, () => ({
      key: null,
      value: new Uint8Array(3),
      timestamp: node.wall,
    })),
  );
  node.request("Produce", 9, {
    transactionalId: null,
    acks: -1,
    timeoutMs: 1000,
    topics: [{ name, topicId: noTopicId, partitions: [{ index, records }] }],
  });
}

export interface MetadataOverrides {
  readonly topics?: readonly { readonly topicId: TopicId; readonly name: string | null }[] | null;
  readonly allowAutoTopicCreation?: boolean;
  readonly includeClusterAuthorizedOperations?: boolean;
  readonly includeTopicAuthorizedOperations?: boolean;
  readonly skipsLeaderPings?: boolean;
}

export function metadata(
  node: ScriptedNode,
  version: number,
  overrides: MetadataOverrides = {},
): MetadataResponse {
  return roundTrip(node, "Metadata", version, {
    topics: null,
    allowAutoTopicCreation: true,
    includeClusterAuthorizedOperations: false,
    includeTopicAuthorizedOperations: false,
    includeOffsetHistory: false,
    skipsLeaderPings: false,
    ...overrides,
  });
}

export const byName = (...names: string[]) => names.map((name) => ({ topicId: noTopicId, name }));
export const byId = (...ids: TopicId[]) => ids.map((topicId) => ({ topicId, name: null }));
export const unknownId = "AAAAAAAAAAAAAAAAAAAABQ" as TopicId; // proof: 22 characters
