// Encoding a coordinator's record throws if a string exceeds `stringBytesMax`. Decoders bound the strings
// of requests, so a record must not store a longer string that it derives from them.

import { expect, spyOn, test } from "bun:test";
import { consumerRecordTypes } from "../../../proto/records/consumer_groups.ts";
import * as offsets from "../../../proto/records/consumer_offsets.ts";
import { ConsumerProtocolSubscription } from "../../../proto/records/consumer_protocol.ts";
import { shareRecordTypes } from "../../../proto/records/share_groups.ts";
import * as transactions from "../../../proto/records/transaction_state.ts";
import type { FieldSpec } from "../../../proto/schema.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import {
  AcknowledgeType,
  QueueConfig,
  ShareSessionEpoch,
} from "../../../src/contracts/log/share.ts";
import { stringBytesMax } from "../../../src/limits/limits.ts";
import * as codec from "../../../src/wire/codec.ts";
import { elementOf, membersOf } from "../../../src/wire/layout.ts";
import { complete } from "../../compat/differential/session.ts";
import type { ScriptedNode } from "../scripted.ts";
import { batchOf, produceRequest } from "./data_requests.ts";
import { idOf, noRebalanceDelay } from "./group_requests.ts";
import { ask } from "./share_requests.ts";
import { begin, slotOf, startCluster } from "./transaction_requests.ts";

const ordinary = {
  clientId: "client",
  groupId: "g",
  memberId: "m",
  instanceId: "i",
  rackId: "r",
  protocolType: "consumer",
  protocol: "range",
  assignor: "range",
  topic: "t",
  regex: "t",
  metadata: "m",
  transactionalId: "tx",
  failure: "e",
};
type Strings = typeof ordinary;

function joinClassic(node: ScriptedNode, strings: Strings, groupInstanceId: string | null): void {
  const { groupId, protocolType, protocol, topic, rackId } = strings;
  const { spec } = ConsumerProtocolSubscription.root;
  const subscription = complete(spec, 3, { topics: [topic], rackId });
  const metadata = codec.encodeVersioned(ConsumerProtocolSubscription, 3, subscription as never);
  const { memberId, generationId } = begin(node, "JoinGroup", groupInstanceId === null ? 3 : 9, {
    groupId,
    groupInstanceId,
    protocolType,
    protocols: [{ name: protocol, metadata }],
    sessionTimeoutMs: 10_000,
    rebalanceTimeoutMs: 1000,
  })();
  begin(node, "SyncGroup", 3, { groupId, groupInstanceId, memberId, generationId })();
}

function joinConsumer(node: ScriptedNode, strings: Strings): void {
  const { groupId, memberId, instanceId, rackId } = strings;
  ask(node, "ConsumerGroupHeartbeat", {
    groupId,
    memberId,
    instanceId,
    rackId,
    rebalanceTimeoutMs: 1000,
    topicPartitions: [],
    subscribedTopicNames: [strings.topic],
    subscribedTopicRegex: strings.regex,
    serverAssignor: strings.assignor,
  });
}

function commitOffset(node: ScriptedNode, { groupId, topic, metadata }: Strings): void {
  const topics = [{ name: topic, partitions: [{ committedMetadata: metadata }] }];
  begin(node, "OffsetCommit", 9, { groupId, generationIdOrMemberEpoch: -1, topics })();
}

function transact(node: ScriptedNode, strings: Strings): void {
  const { transactionalId, groupId, topic, metadata } = strings;
  const init = { transactionalId, transactionTimeoutMs: 60_000 };
  const { producerId, producerEpoch } = ask(node, "InitProducerId", init);
  const identity = { transactionalId, producerId, producerEpoch };
  const transactions = [{ ...identity, topics: [{ name: topic, partitions: [0] }] }];
  ask(node, "AddPartitionsToTxn", { transactions });
  const topics = [{ name: topic, partitions: [{ committedMetadata: metadata }] }];
  begin(node, "TxnOffsetCommit", 5, { ...identity, groupId, topics })();
  ask(node, "EndTxn", { ...identity, committed: true });
}

function joinShare(node: ScriptedNode, { groupId, memberId, rackId, topic }: Strings): void {
  const topics = [{ topicName: topic, partitions: [{ startOffset: 0 }] }];
  ask(node, "AlterShareGroupOffsets", { groupId, topics });
  ask(node, "ShareGroupHeartbeat", { groupId, memberId, rackId, subscribedTopicNames: [topic] });
}

/**
 * Stores a backoff, the error of a job that is due again, and the lock that a leader hands over or that an
 * ordered group always stores.
 */
function holdJobs(node: ScriptedNode, strings: Strings, orderBy: string): void {
  const { groupId, memberId, failure } = strings;
  const { cluster } = node;
  const topic = `jobs-${orderBy}`;
  const groupConfigs = [{ name: QueueConfig.order, value: orderBy }];
  if (ask(node, "DeclareQueue", { groupId, topic, groupConfigs, partitions: 1 }).errorCode !== 0)
    return;
  begin(node, "Produce", 9, produceRequest(batchOf(["a", "b", "c"]), { name: topic }))();
  const member = { groupId, memberId, shareSessionEpoch: ShareSessionEpoch.sessionless };
  const topicsOf = (acknowledgementBatches: object[]) => [
    { topicId: idOf(node, topic), partitions: [{ acknowledgementBatches }] },
  ];
  ask(node, "ShareFetch", { ...member, maxRecords: 3, topics: topicsOf([]) });
  const acknowledgeTypes = [AcknowledgeType.release];
  const due = { firstOffset: 1, lastOffset: 1, acknowledgeTypes, failure, delayMs: 0 };
  ask(node, "ShareAcknowledge", { ...member, topics: topicsOf([{ acknowledgeTypes }, due]) });
  const { broker } = node.node;
  broker.begin(node);
  broker.shares.onLeadershipLost(slotOf(cluster, topic, 0), ErrorCode.NOT_LEADER_OR_FOLLOWER);
  broker.end();
}

/** Each runs on a new node. Joining with the other protocol converts the group. */
const scenarios: ((node: ScriptedNode, strings: Strings) => void)[][] = [
  [commitOffset, transact, (node, strings) => joinClassic(node, strings, null), joinConsumer],
  [(node, strings) => joinClassic(node, strings, strings.instanceId)],
  [joinConsumer, (node, strings) => joinClassic(node, strings, null)],
  [
    joinShare,
    (node, strings) => holdJobs(node, strings, "none"),
    (node, strings) => holdJobs(node, { ...strings, groupId: "ordered" }, "key"),
  ],
];

/** Returns the paths of the string fields: those that `value` has set, or all if it is undefined. */
function stringPaths(field: FieldSpec, path: string, value?: unknown): string[] {
  if (value === null || value === "") return [];
  if (field.kind === "string") return [path];
  if (field.kind === "array")
    return ((value ?? [undefined]) as unknown[]).flatMap((each) =>
      stringPaths(elementOf(field), path, each),
    );
  if (field.kind !== "struct") return [];
  return membersOf(field).flatMap(([name, member]) =>
    stringPaths(member, `${path}.${name}`, value && (Reflect.get(value, name) ?? null)),
  );
}

test("coordinator: the longest strings of requests fit in every record that stores them", () => {
  using encode = spyOn(codec, "encodeVersioned");
  for (const name of Object.keys(ordinary))
    for (const longest of ["x".repeat(stringBytesMax), `${"€".repeat((stringBytesMax - 1) / 3)}x`])
      for (const steps of scenarios) {
        const strings = { ...ordinary, [name]: longest };
        const cluster = startCluster(1, {
          ...noRebalanceDelay,
          "offset.metadata.max.bytes": "99999",
        });
        const node = cluster.node(1);
        const createCall = node.createCall.bind(node);
        node.createCall = (...args) => ({ ...createCall(...args), clientId: strings.clientId });
        for (const step of steps) step(node, strings);
        cluster.tick(1000, 250);
      }

  // A new string field needs a scenario that writes it.
  const written = new Set(
    encode.mock.calls.flatMap(([{ root, name }, , value]) => stringPaths(root.spec, name, value)),
  );
  const types = [...Object.values(consumerRecordTypes), ...Object.values(shareRecordTypes)];
  const paths = [
    ...Object.values({ ...offsets, ...transactions }),
    ...types.flatMap(({ key, value }) => [key, value]),
  ].flatMap(({ root, name }) => stringPaths(root.spec, name));
  expect(paths.length).toBeGreaterThan(30);
  expect(paths.filter((path) => !written.has(path))).toEqual([]);
}, 120_000);
