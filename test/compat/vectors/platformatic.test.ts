// Uses @platformatic/kafka, an independent implementation, as an oracle: we decode the requests
// that it encodes, and it decodes our responses.

import { describe, expect, test } from "bun:test";
import * as platformatic from "@platformatic/kafka";
import { noTopicId } from "../../../src/base/ids.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { aclFilterNames } from "./names.ts";
import {
  encoded,
  expectRead,
  expectSame,
  type Forms,
  type Limits,
  type Members,
  pairs,
  samples,
  toTheirs,
} from "./oracle.ts";

interface TheirModule {
  readonly api: { readonly key: number; readonly version: number };
  readonly createRequest: (...args: readonly unknown[]) => { readonly buffer: Buffer };
  readonly parseResponse: (
    correlationId: number,
    apiKey: number,
    apiVersion: number,
    reader: platformatic.Reader,
  ) => Members;
}

const byPair = new Map<string, TheirModule>();
for (const [name, module] of Object.entries(platformatic)) {
  if (!/V\d+$/.test(name) || name.startsWith("listClientMetrics")) continue;
  const { api, createRequest, parseResponse } = module as unknown as TheirModule; // proof: its naming
  byPair.set(`${api.key} ${api.version}`, { api, createRequest, parseResponse });
}

const forms: Forms = {
  int64: (value) => BigInt(value),
  uuid: (bytes) =>
    bytes.toString("hex").replace(/(.{8})(.{4})(.{4})(.{4})(.{12})/, "$1-$2-$3-$4-$5"),
  nullIsEmpty: false,
  names: {
    ...aclFilterNames,
    "AlterClientQuotasRequest.entries.entity": "entities",
    "DeleteAclsResponse.filterResults.matchingAcls.patternType": "resourcePatternType",
    "DescribeAclsResponse.resources.patternType": "resourcePatternType",
    "DescribeLogDirsRequest.topics.topic": "name",
    "FetchRequest.topics.topic": "topicId",
    "FetchResponse.responses.topic": "topicId",
    "OffsetForLeaderEpochRequest.topics.topic": "name",
    "OffsetForLeaderEpochRequest.topics.partitions.partition": "partitionIndex",
  },
};

/** The request fields in the order of the `createRequest` arguments. */
const args: Readonly<Record<string, readonly string[]>> = {
  AddOffsetsToTxn: ["transactionalId", "producerId", "producerEpoch", "groupId"],
  AddPartitionsToTxn: ["transactions"],
  AlterClientQuotas: ["entries", "validateOnly"],
  AlterConfigs: ["resources", "validateOnly"],
  AlterPartitionReassignments: ["timeoutMs", "allowReplicationFactorChange", "topics"],
  AlterReplicaLogDirs: ["dirs"],
  CreateDelegationToken: ["ownerPrincipalType", "ownerPrincipalName", "renewers", "maxLifetimeMs"],
  DescribeDelegationToken: ["owners"],
  ExpireDelegationToken: ["hmac", "expiryTimePeriodMs"],
  RenewDelegationToken: ["hmac", "renewPeriodMs"],
  AlterUserScramCredentials: ["deletions", "upsertions"],
  ApiVersions: ["clientSoftwareName", "clientSoftwareVersion"],
  ConsumerGroupDescribe: ["groupIds", "includeAuthorizedOperations"],
  ConsumerGroupHeartbeat: [
    "groupId",
    "memberId",
    "memberEpoch",
    "instanceId",
    "rackId",
    "rebalanceTimeoutMs",
    "subscribedTopicNames",
    "subscribedTopicRegex",
    "serverAssignor",
    "topicPartitions",
  ],
  CreateAcls: ["creations"],
  CreatePartitions: ["topics", "timeoutMs", "validateOnly"],
  CreateTopics: ["topics", "timeoutMs", "validateOnly"],
  DeleteAcls: ["filters"],
  DeleteGroups: ["groupsNames"],
  DeleteRecords: ["topics", "timeoutMs"],
  DeleteTopics: ["topics", "timeoutMs"],
  DescribeAcls: ["filter"],
  DescribeClientQuotas: ["components", "strict"],
  DescribeCluster: ["includeClusterAuthorizedOperations", "endpointType"],
  DescribeConfigs: ["resources", "includeSynonyms", "includeDocumentation"],
  DescribeGroups: ["groups", "includeAuthorizedOperations"],
  DescribeLogDirs: ["topics"],
  DescribeProducers: ["topics"],
  DescribeQuorum: ["topics"],
  DescribeTopicPartitions: ["topics", "responsePartitionLimit", "cursor"],
  DescribeTransactions: ["transactionalIds"],
  DescribeUserScramCredentials: ["users"],
  EndTxn: ["transactionalId", "producerId", "producerEpoch", "committed"],
  Fetch: [
    "maxWaitMs",
    "minBytes",
    "maxBytes",
    "isolationLevel",
    "sessionId",
    "sessionEpoch",
    "topics",
    "forgottenTopicsData",
    "rackId",
  ],
  FindCoordinator: ["keyType", "coordinatorKeys"],
  Heartbeat: ["groupId", "generationId", "memberId", "groupInstanceId"],
  IncrementalAlterConfigs: ["resources", "validateOnly"],
  InitProducerId: ["transactionalId", "transactionTimeoutMs", "producerId", "producerEpoch"],
  JoinGroup: [
    "groupId",
    "sessionTimeoutMs",
    "rebalanceTimeoutMs",
    "memberId",
    "groupInstanceId",
    "protocolType",
    "protocols",
    "reason",
  ],
  LeaveGroup: ["groupId", "members"],
  ListConfigResources: ["resourceTypes"],
  ListGroups: ["statesFilter", "typesFilter"],
  ListPartitionReassignments: ["timeoutMs", "topics"],
  ListOffsets: ["replicaId", "isolationLevel", "topics"],
  ListTransactions: [
    "stateFilters",
    "producerIdFilters",
    "durationFilter",
    "transactionalIdPattern",
  ],
  Metadata: [
    "topics",
    "allowAutoTopicCreation",
    "includeTopicAuthorizedOperations",
    "includeClusterAuthorizedOperations",
  ],
  OffsetCommit: ["groupId", "generationIdOrMemberEpoch", "memberId", "groupInstanceId", "topics"],
  OffsetDelete: ["groupId", "topics"],
  OffsetFetch: ["groups", "requireStable"],
  OffsetForLeaderEpoch: ["replicaId", "topics"],
  Produce: ["acks", "timeoutMs", "topicData", "options"],
  SaslAuthenticate: ["authBytes"],
  SaslHandshake: ["mechanism"],
  ShareAcknowledge: ["groupId", "memberId", "shareSessionEpoch", "isRenewAck", "topics"],
  ShareFetch: [
    "groupId",
    "memberId",
    "shareSessionEpoch",
    "maxWaitMs",
    "minBytes",
    "maxBytes",
    "maxRecords",
    "batchSize",
    "shareAcquireMode",
    "isRenewAck",
    "topics",
    "forgottenTopicsData",
  ],
  ShareGroupDescribe: ["groupIds", "includeAuthorizedOperations"],
  ShareGroupHeartbeat: ["groupId", "memberId", "memberEpoch", "rackId", "subscribedTopicNames"],
  SyncGroup: [
    "groupId",
    "generationId",
    "memberId",
    "groupInstanceId",
    "protocolType",
    "protocolName",
    "assignments",
  ],
  TxnOffsetCommit: [
    "transactionalId",
    "groupId",
    "producerId",
    "producerEpoch",
    "generationIdOrMemberEpoch",
    "memberId",
    "groupInstanceId",
    "topics",
  ],
  UnregisterBroker: ["brokerId"],
  UpdateFeatures: ["timeoutMs", "featureUpdates", "validateOnly"],
};

/** The client's functions for version 1 lack these parameters. */
const sinceShareV2 = ["shareAcquireMode", "isRenewAck"];

/** This client writes epoch 0 and sequence 0 for a non-idempotent batch. */
const batch = buildBatch([{ key: Uint8Array.of(1), value: null, timestamp: 1_700_000_000_000 }], {
  leaderEpoch: 0,
  producerEpoch: 0,
  baseSequence: 0,
});
const message = { key: Buffer.of(1), value: null, timestamp: 1_700_000_000_000n };

function requestLimits(name: string, version: number): Limits {
  // Metadata supports lookup by topic ID only from v12.
  const nameless = name === "Metadata" && version < 12;
  return {
    tags: false,
    nulls: !nameless,
    fixed: {
      // It derives this field of v0 from an upgrade type, which v0 lacks.
      "UpdateFeaturesRequest.featureUpdates.allowDowngrade": true,
      "FetchRequest.replicaId": -1,
      "FetchRequest.topics.partitions.logStartOffset": -1,
      "ListGroupsRequest.typesFilter": ["classic"],
      "OffsetCommitRequest.retentionTimeMs": -1,
      "ProduceRequest.transactionalId": null,
      // It groups its messages by topic and partition.
      "ProduceRequest.topics": [
        { name: "t", topicId: noTopicId, partitions: [{ index: 3, records: batch }] },
      ],
      ...(nameless ? { "MetadataRequest.topics.topicId": noTopicId } : {}),
    },
  };
}
const responses: Limits = {
  tags: true,
  nulls: true,
  // The client throws if a record error has a message.
  fixed: { "ProduceResponse.topics.partitions.recordErrors.message": null },
};
const unread = new Set<string>([]);

/** A field that is known to be a list of structs. */
function list(read: Members, name: string): readonly Members[] {
  return read[name] as readonly Members[]; // proof: the table
}

/** Adapters for requests whose shape in this client differs from Kafka's. */
const requestShapes: Readonly<Record<string, (data: Members, version: number) => Members>> = {
  AddPartitionsToTxn: (data, version) =>
    version >= 4
      ? data
      : {
          transactions: [
            {
              transactionalId: data["v3AndBelowTransactionalId"],
              producerId: data["v3AndBelowProducerId"],
              producerEpoch: data["v3AndBelowProducerEpoch"],
              topics: data["v3AndBelowTopics"],
            },
          ],
        },
  DescribeAcls: (filter) => ({ filter }),
  DeleteTopics: (data, version) =>
    version < 6 ? { ...data, topics: list(data, "topicNames").map((name) => ({ name })) } : data,
  FindCoordinator: (data, version) =>
    version < 4 ? { ...data, coordinatorKeys: [data["key"]] } : data,
  LeaveGroup: (data, version) => (version < 3 ? { ...data, members: [data] } : data),
  OffsetFetch: (data, version) => (version < 8 ? { ...data, groups: [data] } : data),
  Produce: (data) => ({
    ...data,
    topicData: [{ ...message, topic: "t", partition: 3 }],
    options: {},
  }),
};

/** Adapters for responses whose shape in this client differs from Kafka's. */
const responseShapes: Readonly<Record<string, (read: Members, version: number) => Members>> = {
  AddPartitionsToTxn: (read, version) =>
    version >= 4
      ? read
      : {
          ...read,
          resultsByTopicV3AndBelow: list(read, "resultsByTransaction")[0]?.["topicResults"],
        },
  FindCoordinator: (read, version) =>
    version < 4 ? { ...read, ...list(read, "coordinators")[0] } : read,
};

describe("wire: @platformatic/kafka", () => {
  for (const [api, version] of pairs) {
    const their = byPair.get(`${api.key} ${version}`);
    if (their === undefined) continue;
    const { request, response } = api;

    test(`wire: decodes what platformatic encodes (${request.name} v${version})`, async () => {
      for (const value of await samples(request, version, requestLimits(api.name, version), 20)) {
        const data = toTheirs(request.root.spec, value, version, request.name, forms) as Members; // proof: a struct
        const shaped = requestShapes[api.name]?.(data, version) ?? data;
        const names = (args[api.name] ?? []).filter(
          (name) => version > 1 || !sinceShareV2.includes(name),
        );
        const bytes = their.createRequest(...names.map((name) => shaped[name])).buffer;
        expectRead(
          request,
          version,
          bytes,
          value,
          request.name === "FetchRequest" && version === 17,
        );
      }
    });

    test(`wire: platformatic reads what we write (${response.name} v${version})`, async () => {
      for (const value of await samples(response, version, responses, 20)) {
        const bytes = encoded(response, version, value);
        const reader = platformatic.Reader.from(bytes);
        const read = their.parseResponse(1, api.key, version, reader);
        expect(reader.position).toBe(bytes.length);
        const shaped = responseShapes[api.name]?.(read, version) ?? read;
        expectSame(response.root.spec, shaped, value, version, response.name, forms, unread);
      }
    });
  }
});

test("wire: platformatic covers more than 120 API versions", () => {
  const covered = pairs.filter(([api, version]) => byPair.has(`${api.key} ${version}`));
  expect(covered.length).toBeGreaterThan(120);
});
