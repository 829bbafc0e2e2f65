// Maps our message and field names to Kafka's. Fields that are not listed have Kafka's name with a
// lowercase first letter.

/** Maps a field's path in our schema to Kafka's name for it. */
const renamedFields: Readonly<Record<string, string>> = {
  "ProduceRequest.topics": "topicData",
  "ProduceRequest.topics.partitions": "partitionData",
  "ProduceResponse.topics": "responses",
  "ProduceResponse.topics.partitions": "partitionResponses",
  "ProduceResponse.topics.partitions.recordErrors.message": "batchIndexErrorMessage",
  "ConsumerGroupMemberMetadataValue.classic": "classicMemberMetadata",
  "ConsumerGroupMemberMetadataValue.classic.protocols": "supportedProtocols",
  "ConsumerGroupTargetAssignmentMetadataValue.epoch": "assignmentEpoch",
  "ConsumerGroupTargetAssignmentMetadataValue.timestamp": "assignmentTimestamp",
  "ConsumerGroupRegularExpressionKey.subject": "regularExpression",
  "ConsumerGroupCurrentMemberAssignmentValue.epoch": "memberEpoch",
  "ConsumerGroupCurrentMemberAssignmentValue.previousEpoch": "previousMemberEpoch",
  "ConsumerGroupCurrentMemberAssignmentValue.assigned": "assignedPartitions",
  "ConsumerGroupCurrentMemberAssignmentValue.revoking": "partitionsPendingRevocation",
};

/** `path` is the dotted path of the field, starting with the message name. */
export function kafkaName(path: string): string {
  if (/^ConsumerGroup\w+Key\.group$/.test(path)) return "groupId";
  if (/Member\w*Key\.subject$/.test(path)) return "memberId";
  return renamedFields[path] ?? path.slice(path.lastIndexOf(".") + 1);
}

/** Returns the name of Kafka's Java class for a message. */
export function kafkaClass(message: string): string {
  if (/^(OffsetCommit|GroupMetadata|ConsumerGroup\w+)(Key|Value)$/.test(message)) {
    return `org.apache.kafka.coordinator.group.generated.${message}`;
  }
  if (message.startsWith("TransactionLog"))
    return `org.apache.kafka.coordinator.transaction.generated.${message}`;
  const suffix = message.endsWith("Request") || message.endsWith("Response") ? "Data" : "";
  return `org.apache.kafka.common.message.${message}${suffix}`;
}

/** What kafkajs and @platformatic/kafka call the fields of an ACL filter, by path. */
export const aclFilterNames: Readonly<Record<string, string>> = Object.fromEntries(
  ["DescribeAclsRequest", "DeleteAclsRequest.filters"].flatMap((path) => [
    [`${path}.patternTypeFilter`, "resourcePatternType"],
    ...["resourceType", "resourceName", "principal", "host"].map((name) => [
      `${path}.${name}Filter`,
      name,
    ]),
  ]),
);
