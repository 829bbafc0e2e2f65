// Encodes `__consumer_offsets` keys and values in the versions that Kafka 4.4 writes, and decodes
// every version that Kafka has written.

import {
  GroupMetadataKey,
  GroupMetadataValue,
  OffsetCommitKey,
  OffsetCommitValue,
} from "../../../proto/records/consumer_offsets.ts";
import { ConsumerProtocolSubscription } from "../../../proto/records/consumer_protocol.ts";
import {
  decodeMessage,
  decodeVersioned,
  type ElementBudget,
  encodeVersioned,
  versionOf,
} from "../../wire/codec.ts";
import type { NewRecord, StoredRecord } from "../../wire/records.ts";
import { type DecodeRejection, isRejected, rejection } from "../../wire/rejection.ts";
import { assertNever } from "../../base/assert.ts";
import type { CommittedOffset, GroupMetadata, GroupRecord } from "./coordinator.ts";
import { decodeConsumerRecord, encodeConsumerRecord } from "./consumer/records.ts";
import { decodeShareRecord, encodeShareRecord } from "./share/records.ts";

const offsetKeyVersion = 1;
const groupKeyVersion = 2;
/** Has the topic id but no expire timestamp, which only version 1 has. */
const offsetValueVersion = 4;
const expiringOffsetValueVersion = 1;
/** The newest non-flexible version, which is the one that Kafka writes. */
const groupValueVersion = 3;

/** `wall`: Unix ms, the record's timestamp. */
export function encodeGroupRecord(record: GroupRecord, wall: number): NewRecord {
  switch (record.kind) {
    case "offset-commit":
      return { key: offsetKey(record), value: offsetValue(record.value), timestamp: wall };
    case "offset-tombstone":
      return { key: offsetKey(record), value: null, timestamp: wall };
    case "group-metadata":
      return { key: groupKey(record.group), value: groupValue(record.value), timestamp: wall };
    case "group-tombstone":
      return { key: groupKey(record.group), value: null, timestamp: wall };
    case "consumer":
      return { ...encodeConsumerRecord(record), timestamp: wall };
    case "share-group":
    case "share-member":
    case "share-partition":
    case "share-backoffs":
      return { ...encodeShareRecord(record), timestamp: wall };
    default:
      return assertNever(record);
  }
}

function offsetKey(record: Extract<GroupRecord, { readonly topic: string }>): Uint8Array {
  const { group, topic, partition } = record;
  return encodeVersioned(OffsetCommitKey, offsetKeyVersion, { group, topic, partition });
}

function groupKey(group: string): Uint8Array {
  return encodeVersioned(GroupMetadataKey, groupKeyVersion, { group });
}

function offsetValue(value: CommittedOffset): Uint8Array {
  const expires = value.expireTimestamp !== -1;
  return encodeVersioned(
    OffsetCommitValue,
    expires ? expiringOffsetValueVersion : offsetValueVersion,
    value,
  );
}

function groupValue(value: GroupMetadata): Uint8Array {
  return encodeVersioned(GroupMetadataValue, groupValueVersion, {
    protocolType: value.protocolType ?? "",
    generation: value.generation,
    protocol: value.protocol,
    leader: value.leader,
    currentStateTimestamp: value.stateTimestamp,
    members: value.members.map((member) => ({
      memberId: member.memberId,
      groupInstanceId: member.instanceId,
      clientId: member.clientId,
      clientHost: member.clientHost,
      rebalanceTimeout: member.rebalanceTimeoutMs,
      sessionTimeout: member.sessionTimeoutMs,
      subscription: member.subscription,
      assignment: member.assignment,
    })),
  });
}

/**
 * Returns null for an unknown record type, such as those of streams groups. Returns an error
 * for a malformed record or a future version, because skipping it would lose state. The result does
 * not alias the input.
 */
export function decodeGroupRecord({
  key,
  value,
}: StoredRecord): GroupRecord | null | DecodeRejection {
  if (key === null) return null;
  const version = versionOf(key);
  if (version === -1) return rejection("truncated");
  if (version === 0 || version === offsetKeyVersion) return decodeOffset(key, value);
  if (version === groupKeyVersion) return decodeGroup(key, value);
  return decodeConsumerRecord(key, value) ?? decodeShareRecord(key, value);
}

function decodeOffset(key: Uint8Array, bytes: Uint8Array | null): GroupRecord | DecodeRejection {
  const at = decodeVersioned(OffsetCommitKey, key);
  if (isRejected(at)) return at;
  if (bytes === null) return { kind: "offset-tombstone", ...at };
  const value = decodeVersioned(OffsetCommitValue, bytes);
  return isRejected(value) ? value : { kind: "offset-commit", ...at, value };
}

function decodeGroup(key: Uint8Array, bytes: Uint8Array | null): GroupRecord | DecodeRejection {
  const at = decodeVersioned(GroupMetadataKey, key);
  if (isRejected(at)) return at;
  if (bytes === null) return { kind: "group-tombstone", group: at.group };
  const value = decodeVersioned(GroupMetadataValue, bytes);
  if (isRejected(value)) return value;
  const metadata: GroupMetadata = {
    protocolType: value.protocolType === "" ? null : value.protocolType,
    generation: value.generation,
    protocol: value.protocol,
    leader: value.leader,
    stateTimestamp: value.currentStateTimestamp,
    members: value.members.map((member) => ({
      memberId: member.memberId,
      instanceId: member.groupInstanceId,
      clientId: member.clientId,
      clientHost: member.clientHost,
      rebalanceTimeoutMs:
        member.rebalanceTimeout === -1 ? member.sessionTimeout : member.rebalanceTimeout,
      sessionTimeoutMs: member.sessionTimeout,
      subscription: member.subscription.slice(),
      assignment: member.assignment.slice(),
    })),
  };
  return { kind: "group-metadata", group: at.group, value: metadata };
}

/**
 * Returns the topics of a consumer protocol subscription, or null if it is malformed or exceeds
 * `elements`. Every version starts with the fields of version 0.
 */
export function subscribedTopics(
  subscription: Uint8Array,
  elements?: ElementBudget,
): readonly string[] | null {
  const version = versionOf(subscription);
  if (version < 0 || version > 0x7fff) return null;
  const decoded = decodeMessage(
    ConsumerProtocolSubscription,
    0,
    subscription,
    2,
    subscription.length,
    elements,
  );
  return isRejected(decoded) ? null : decoded.topics;
}
