// Every intended difference from Apache Kafka. The differential test fails on any other difference,
// and `bun run docs` publishes this list in docs/reference/kafka_compatibility.md and this folder's
// README. Fix a difference rather than list it, and keep each matcher as narrow as its description.

import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Difference } from "./compare.ts";

export interface IntendedDifference {
  readonly title: string;
  /** An application or an operator can notice it. The others matter only to authors of clients. */
  readonly isInManual?: true;
  /** What each server does, in Markdown. */
  readonly behavior: string;
  readonly reason: string;
  /** The servers are in different states afterward, so the rest of the sequence is not run. */
  readonly endsSequence?: true;
  /** A sequence that shows a rare difference. Changing the commands of its family invalidates it. */
  readonly example?: { readonly family: string; readonly seed: number };
  readonly matches: (difference: Difference) => boolean;
}

type ErrorName = keyof typeof ErrorCode;

function hasErrors(d: Difference, kafka: ErrorName, pyralog: ErrorName): boolean {
  return (
    d.path.endsWith("/errorCode") &&
    d.kafka === ErrorCode[kafka] &&
    d.pyralog === ErrorCode[pyralog]
  );
}

const isAlterBroker = (d: Difference): boolean => d.command.startsWith("Alter(4)");

export const intendedDifferences: readonly IntendedDifference[] = [
  {
    title: "min.insync.replicas above the replication factor",
    isInManual: true,
    behavior:
      "If a topic overrides `min.insync.replicas` with more than its replication factor, `acks=all` fails with NOT_ENOUGH_REPLICAS. Kafka lowers the minimum to the replication factor. Both lower a broker-level default.",
    reason: "A write is never acknowledged with fewer replicas than its topic explicitly requires.",
    endsSequence: true,
    example: { family: "records", seed: 1165 },
    matches: (d) =>
      d.api === "Produce" &&
      d.pyralog === ErrorCode.NOT_ENOUGH_REPLICAS &&
      d.path.endsWith("/errorCode") &&
      d.history.includes('"min.insync.replicas":"2"'),
  },
  {
    title: "A static member restarts with other topics",
    isInManual: true,
    behavior:
      "If a classic consumer with a `group.instance.id` restarts with another subscription, its group rebalances. Kafka keeps the old assignment until the next rebalance (KAFKA-12759).",
    reason: "No member would read a topic that a deployment has added.",
    endsSequence: true,
    matches: (d) => d.path === "/rebalancesForTopics" && d.pyralog === true,
  },
  {
    title: "A static KIP-848 member rejoins with its own member ID",
    behavior:
      "The member keeps its instance ID and its partitions. Kafka returns UNRELEASED_INSTANCE_ID.",
    reason:
      "A client rejoins this way after it was fenced or missed the response to its join, and the error is fatal.",
    endsSequence: true,
    example: { family: "consumer-groups", seed: 104 },
    matches: (d) =>
      hasErrors(d, "UNRELEASED_INSTANCE_ID", "NONE") && d.command.includes('"isRestart":false'),
  },
  {
    title: "A KIP-848 member without a subscription joins during a rebalance",
    behavior:
      "Upgrading a classic group during a rebalance always raises the group epoch and computes a new assignment. Kafka keeps the epoch if the joining member subscribes to nothing. If such a member joins right after another has left, Kafka can also empty the target assignments of the remaining members.",
    reason: "Some partitions would have no consumer.",
    endsSequence: true,
    example: { family: "consumer-groups", seed: 23 },
    matches: (d) =>
      (/^Join .*"topics":\[\]/.test(d.command) &&
        d.history.includes("JoinGroup") &&
        d.path === "/memberEpoch" &&
        d.pyralog === Number(d.kafka) + 1) ||
      (/^Leave.*\n((Offset|ConsumerGroupDescribe).*\n)*Join .*"topics":\[\]/m.test(d.history) &&
        ((d.path.endsWith("/targetAssignment/topicPartitions/$t") && d.kafka === undefined) ||
          // A classic member's assignment without partitions has 10 bytes.
          (d.api === "SyncGroup" && String(d.kafka).startsWith("10 bytes")))),
  },
  {
    title: "A classic heartbeat detects new partitions",
    behavior:
      "In a KIP-848 group, the Heartbeat of a classic member raises the group epoch if a subscribed topic has changed. Kafka waits for the next ConsumerGroupHeartbeat or JoinGroup.",
    reason:
      "Such a group has no leader that watches the topics, and only classic members may be running.",
    endsSequence: true,
    example: { family: "consumer-groups", seed: 216 },
    matches: (d) =>
      /^Join .*^CreatePartitions.*^Heartbeat \{"name":"classic"/ms.test(d.history) &&
      ((d.api === "Heartbeat" && hasErrors(d, "NONE", "REBALANCE_IN_PROGRESS")) ||
        (d.path.endsWith("/groupState") &&
          d.history.includes("JoinGroup") &&
          (d.kafka === "Stable" || d.kafka === "Reconciling") &&
          d.pyralog === "Assigning") ||
        (/\/(member|group)Epoch$/.test(d.path) && d.pyralog === Number(d.kafka) + 1)),
  },
  {
    title: "Classic members after a KIP-848 member leaves",
    behavior:
      "A classic member's next Heartbeat asks it to rejoin, and until then it has only the partitions that it was given. Kafka can ask later, and can describe its target as its assignment.",
    reason: "The partitions of the member that left have no consumer until the others rejoin.",
    endsSequence: true,
    example: { family: "consumer-groups", seed: 927727864 },
    matches: (d) =>
      /^JoinGroup.*^Leave(Group)? \{"name":"[abc]"(?!.*^JoinGroup)/ms.test(d.history) &&
      ((d.api === "Heartbeat" && hasErrors(d, "NONE", "REBALANCE_IN_PROGRESS")) ||
        // A new member gets a partition at once, for which it waits in Kafka.
        (/\nLeave(Group)? (?!.*(classic|-2)).*\n((?!JoinGroup).*\n)*Join .*$/.test(d.history) &&
          !d.history.includes('LeaveGroup {"name":"classic"') &&
          d.path.startsWith("/assignment/topicPartitions/") &&
          d.kafka === undefined) ||
        // A partition that only Kafka lists shifts the rest of the sorted list.
        (/\/members\/\w+\/assignment\/topicPartitions\//.test(d.path) &&
          (d.pyralog === undefined || Number(d.kafka) < Number(d.pyralog)))),
  },
  {
    title: "A share group stores its start offset before its first fetch returns",
    behavior:
      "DescribeShareGroupOffsets reports a start offset and lag as soon as the group has fetched. Kafka reports -1 until a record is acknowledged.",
    reason:
      "With `share.auto.offset.reset=latest`, Kafka skips the records that arrive while such a group has no members.",
    example: { family: "share-groups", seed: 16 },
    matches: (d) =>
      d.api === "DescribeShareGroupOffsets" &&
      /\/(startOffset|lag)$/.test(d.path) &&
      d.kafka === -1,
  },
  {
    title: "The start offset of a share group includes the last acknowledgment",
    behavior:
      "DescribeShareGroupOffsets reports the first unfinished record. Kafka can report an earlier offset, with the same lag.",
    reason:
      "Kafka stores the start offset from before each acknowledgment. After six records are accepted in pairs, it keeps reporting start offset 4 with a lag of 0.",
    example: { family: "share-groups", seed: 14 },
    matches: (d) =>
      d.api === "DescribeShareGroupOffsets" &&
      d.path.endsWith("/startOffset") &&
      Number(d.kafka) >= 0 &&
      Number(d.kafka) < Number(d.pyralog),
  },
  {
    title: "A share fetch that redeliveries have filled",
    behavior:
      "If redelivered records reach `maxRecords`, the response has no new records. Kafka can add the rest of a batch of which a part was acquired before.",
    reason: "The member requested no more, and the next fetch returns those records.",
    endsSequence: true,
    example: { family: "share-groups", seed: 135543029 },
    matches: (d) => {
      if (d.api !== "ShareFetch" || d.pyralog !== undefined) return false;
      const { acquired } = d.response as { acquired: { deliveryCount: number }[] };
      const redeliveries = acquired.filter(({ deliveryCount }) => deliveryCount > 1).length;
      const maxRecords = Number(/"maxRecords":(\d+)/.exec(d.command)?.[1]);
      return Object(d.kafka).deliveryCount === 1 && redeliveries >= maxRecords;
    },
  },
  {
    title: "Batches that contradict themselves",
    behavior:
      "A produced batch with the LogAppendTime flag fails with INVALID_TIMESTAMP, and one whose offset deltas are not consecutive fails with INVALID_RECORD. Kafka usually accepts both.",
    reason:
      "Kafka can serve such a batch with duplicate offsets, or with timestamps that it has not validated.",
    endsSequence: true,
    matches: (d) => {
      const batches = d.command.startsWith("RetryProduce") ? d.history : d.command;
      const code = d.path.endsWith("/errorCode")
        ? d.pyralog
        : d.path.includes("/recordErrors/") && d.errorCode;
      return (
        (code === ErrorCode.INVALID_TIMESTAMP && batches.includes("logAppendTimeFlag")) ||
        (code === ErrorCode.INVALID_RECORD && batches.includes("firstOffsetDeltaWrong"))
      );
    },
  },
  {
    title: "MAX_TIMESTAMP ignores deleted records",
    isInManual: true,
    behavior:
      "After DeleteRecords, ListOffsets returns the highest timestamp among the remaining records. Kafka can return a deleted record until its segment is removed.",
    reason: "The offset of a deleted record cannot be fetched.",
    example: { family: "records", seed: 1008 },
    matches: (d) =>
      d.command.includes('"special":-3') &&
      d.history.includes("DeleteRecords") &&
      (d.pyralog === -1 ||
        (d.path.endsWith("/offset") && Number(d.kafka) < Number(d.pyralog)) ||
        (d.path.endsWith("/timestamp") && Number(d.kafka) > Number(d.pyralog))),
  },
  {
    title: "Leader epochs start at 1",
    isInManual: true,
    behavior:
      "A new partition has leader epoch 1. In Kafka it has 0. The first transaction in a partition, a change of its copysets and the return of a lagging replica also raise its epoch.",
    reason:
      "The storage engine uses 0 for a partition that was never fenced. Clients only compare epochs.",
    matches: (d) =>
      /\/(leaderEpoch|coordinatorEpoch|divergingEpoch\/epoch)$/.test(d.path) &&
      d.kafka === 0 &&
      (d.pyralog === 1 || (d.pyralog === 2 && /^(Read|Describe) /.test(d.command))),
  },
  {
    title: "Config and logger names",
    isInManual: true,
    behavior:
      "DescribeConfigs adds the `pyralog.*` and `confluent.*.schema.validation` configs. It omits Kafka's listener and security configs, which cannot be altered dynamically, and the read-only broker configs that Pyralog does not have. The loggers are `root`, `kafka.controller` and `kafka.request.logger`.",
    reason:
      "Listeners and security are configured in node.toml, and most of Kafka's loggers are Java class names.",
    matches: (d) =>
      /\/configs\/(pyralog\.|confluent\.|ssl\.|sasl\.|principal\.|listener|advertised\.listeners|log\.dirs)/.test(
        d.path,
      ) ||
      /\/configs\/(kafka|org\.apache)\./.test(d.path) ||
      (d.command.startsWith("Describe(4)") && Object(d.kafka).readOnly === true),
  },
  {
    title: "The most attempts of a share group",
    behavior: "`group.share.max.delivery.count.limit` defaults to 25. In Kafka, the default is 10.",
    reason: "A queue needs that many attempts to retry a job for days.",
    matches: (d) => d.path.includes("/configs/group.share.max.delivery.count.limit/"),
  },
  {
    title: "The fewest attempts of a share group",
    behavior:
      "A group can have a `share.delivery.count.limit` of 1. In Kafka, the lowest limit is 2.",
    reason: "Some jobs must not be retried at all.",
    endsSequence: true,
    example: { family: "configs", seed: 812408092 },
    matches: (d) =>
      hasErrors(d, "INVALID_CONFIG", "NONE") &&
      d.command.includes('{"name":"share.delivery.count.limit","value":"1"}'),
  },
  {
    title: "Validation of dynamic broker configs",
    isInManual: true,
    behavior:
      "Kafka rejects a thread count that is less than half or more than double the current one, a per-broker `min.insync.replicas`, and deletion of the cluster-wide one. Pyralog accepts these. It rejects `max.connections=0`, and treats a read-only Kafka config that it does not have as an unknown name, which both servers accept.",
    reason:
      "Kafka's rules protect its thread pools and eligible leader replicas (KIP-966), which Pyralog does not have. With no connections allowed, the change could not be reverted.",
    endsSequence: true,
    example: { family: "broker-configs", seed: 1009 },
    matches: (d) =>
      isAlterBroker(d) &&
      hasErrors(d, "INVALID_CONFIG", "NONE") &&
      /min\.insync|"AlterConfigs","version":\d,"name":""/.test(d.command),
  },
  {
    title: "Unused groups are dropped immediately",
    isInManual: true,
    behavior:
      "A group that never had a member and has no offsets does not exist, for example after its first JoinGroup was rejected or its last offset was deleted. Kafka shows it as Empty until the next offset retention check.",
    reason: "Such a group holds no state, and rejected requests should not consume memory.",
    endsSequence: true,
    example: { family: "groups", seed: 39 },
    matches: (d) =>
      d.path === "/unusedGroup" &&
      d.kafka === ErrorCode.NONE &&
      d.pyralog === ErrorCode.GROUP_ID_NOT_FOUND,
  },
  {
    title: "A fenced producer cannot abort a transaction",
    behavior:
      "InitProducerId with a wrong epoch fails with PRODUCER_FENCED and changes nothing. Kafka first aborts the ongoing transaction of the current producer.",
    reason: "A producer that has been replaced should not be able to fence its successor.",
    endsSequence: true,
    example: { family: "transactions", seed: 19 },
    matches: (d) =>
      /^InitProducerId.*"(old|next)-epoch"/.test(d.command) &&
      (d.api === "DescribeTransactions" ||
        hasErrors(d, "NONE", "PRODUCER_FENCED") ||
        hasErrors(d, "NONE", "INVALID_PRODUCER_EPOCH")),
  },
  {
    title: "A rejected transactional write leaves no state",
    behavior:
      "If a transactional batch is rejected for its epoch, or its sequence number is then used outside a transaction, the producer's next batch is accepted. Kafka returns OUT_OF_ORDER_SEQUENCE_NUMBER, which can also replace INVALID_TXN_STATE for a batch outside the transaction.",
    reason: "The sequence numbers in the log are consecutive.",
    endsSequence: true,
    example: { family: "transactions", seed: 355 },
    matches: (d) =>
      (hasErrors(d, "OUT_OF_ORDER_SEQUENCE_NUMBER", "NONE") &&
        /("isTransactional":true.*"isTransactional":false.*"isTransactional":\w+|Produce [^\n]*"next-epoch".*"isTransactional":true(.*"isTransactional":false)?)\}$/s.test(
          d.history,
        )) ||
      // Both servers reject a plain batch in an open transaction, but Kafka first checks that state.
      (hasErrors(d, "OUT_OF_ORDER_SEQUENCE_NUMBER", "INVALID_TXN_STATE") &&
        /"next-epoch"[^\n]*"isTransactional":true.*"isTransactional":false\}$/s.test(d.history)),
  },
  {
    title: "A commit after the transaction's timeout",
    isInManual: true,
    behavior:
      "With transaction version 2, a commit of a transaction that has already been aborted fails with PRODUCER_FENCED. Kafka 4.4 returns INVALID_TXN_STATE, and has since made the same change (KAFKA-20785).",
    reason: "INVALID_TXN_STATE ends a Kafka Streams application, which recovers from being fenced.",
    example: { family: "transactions", seed: 1242 },
    matches: (d) => d.api === "EndTxn" && hasErrors(d, "INVALID_TXN_STATE", "PRODUCER_FENCED"),
  },
  {
    title: "Offsets under another transactional ID",
    behavior:
      "A TxnOffsetCommit whose transactional ID does not own its producer ID fails with INVALID_PRODUCER_ID_MAPPING. Kafka accepts it if that producer has already committed offsets in its open transaction.",
    reason: "One user could otherwise add offsets to the transaction of another.",
    endsSequence: true,
    example: { family: "transactions", seed: 148 },
    matches: (d) =>
      d.api === "TxnOffsetCommit" &&
      (hasErrors(d, "NONE", "INVALID_PRODUCER_ID_MAPPING") ||
        // Kafka goes on to check the group's member.
        (d.command.includes('"unknown-id"') &&
          hasErrors(d, "UNKNOWN_MEMBER_ID", "INVALID_PRODUCER_ID_MAPPING"))),
  },
  {
    title: "Specific errors",
    behavior:
      "Where Kafka fails with UNKNOWN_SERVER_ERROR on an invalid request, such as a batch that cannot be decompressed, Pyralog returns a specific error code for the invalid part. It also reports the index of a malformed record. A write to a partition that is not in the transaction gets INVALID_TXN_STATE or TRANSACTION_ABORTABLE according to its request version; under concurrent load, Kafka returns either.",
    reason:
      "UNKNOWN_SERVER_ERROR does not tell the user what is wrong, and old clients do not know TRANSACTION_ABORTABLE.",
    matches: (d) =>
      (/^(Produce|TxnOffsetCommit)$/.test(d.api) &&
        (hasErrors(d, "INVALID_TXN_STATE", "TRANSACTION_ABORTABLE") ||
          hasErrors(d, "TRANSACTION_ABORTABLE", "INVALID_TXN_STATE"))) ||
      (d.path === "/nextCursor" && d.command.includes('""')) ||
      (d.path.endsWith("/recordErrors/0") &&
        d.kafka === undefined &&
        d.errorCode === ErrorCode.INVALID_RECORD) ||
      (d.path.endsWith("/errorCode") &&
        d.kafka === ErrorCode.UNKNOWN_SERVER_ERROR &&
        (d.pyralog !== ErrorCode.NONE || d.api === "DescribeTopicPartitions")),
  },
  {
    title: "Duplicate entries in a request",
    behavior:
      "OffsetFetch, FindCoordinator, DescribeTopicPartitions and DeleteTopics return one result for an entry that is listed twice, and ListOffsets and a verifying AddPartitionsToTxn return theirs twice. Kafka does the opposite.",
    reason:
      "Clients look results up by name. Repeating large results would let a small request cause a huge response.",
    matches: (d) =>
      d.path.endsWith("'") &&
      (/OffsetFetch|FindCoordinator|DeleteTopics|DescribeTopicP|ListOffsets/.test(d.api) ||
        d.command.includes('"verifyOnly":true')),
  },
  {
    title: "Incidental response fields",
    behavior:
      "A Fetch that fails with OFFSET_OUT_OF_RANGE includes the valid range. A failed Produce has no log start offset. A deduplicated Produce has an append time only on a LogAppendTime topic. Empty lists may be present or absent, and a Fetch omits aborted transactions beyond the last stable offset.",
    reason:
      "The range saves a ListOffsets request. The other values carry no information in Kafka.",
    matches: (d) =>
      (d.api === "Fetch" && d.errorCode === ErrorCode.OFFSET_OUT_OF_RANGE && d.kafka === -1) ||
      (d.path.endsWith("/abortedTransactions") && Bun.deepEquals(d.kafka ?? {}, d.pyralog ?? {})) ||
      (d.kafka === undefined && Bun.deepEquals(Object(d.pyralog).resultsByPartition, {})) ||
      (d.pyralog === undefined && Object(d.kafka).isUnstable === true) ||
      (d.api === "Produce" &&
        d.errorCode !== ErrorCode.NONE &&
        d.path.endsWith("/logStartOffset")) ||
      (d.path.endsWith("/logAppendTimeMs") && d.pyralog === -1 && d.kafka !== "broker time"),
  },
];
