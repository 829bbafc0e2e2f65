// Maps our message and field names to Kafka's. Fields that are not listed have Kafka's name with a
// lowercase first letter.

/** Maps a field's path in our schema to Kafka's name for it. */
const renamedFields: Readonly<Record<string, string>> = {
  "ProduceRequest.topics": "topicData",
  "ProduceRequest.topics.partitions": "partitionData",
  "ProduceResponse.topics": "responses",
  "ProduceResponse.topics.partitions": "partitionResponses",
  "ProduceResponse.topics.partitions.recordErrors.message": "batchIndexErrorMessage",
};

/** `path` is the dotted path of the field, starting with the message name. */
export function kafkaName(path: string): string {
  return renamedFields[path] ?? path.slice(path.lastIndexOf(".") + 1);
}

/** Returns the name of Kafka's Java class for a message. */
export function kafkaClass(message: string): string {
  if (/^(OffsetCommit|GroupMetadata)(Key|Value)$/.test(message)) {
    return `org.apache.kafka.coordinator.group.generated.${message}`;
  }
  if (message.startsWith("TransactionLog"))
    return `org.apache.kafka.coordinator.transaction.generated.${message}`;
  const suffix = message.endsWith("Request") || message.endsWith("Response") ? "Data" : "";
  return `org.apache.kafka.common.message.${message}${suffix}`;
}
