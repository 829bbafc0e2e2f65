// DescribeQuorum (55), v0-2: the active controller and the progress of each voter and observer. Any
// node forwards the request to the controller. A repeated partition is returned once, because its
// result lists every node.
//
// Errors: REQUEST_TIMED_OUT. Per partition: UNKNOWN_TOPIC_OR_PARTITION for anything other than
// __cluster_metadata-0.

import type {
  DescribeQuorumRequest,
  DescribeQuorumResponse,
} from "../../../../proto/kafka/55_describe_quorum.ts";
import type { OutcomeOf, QuorumMember } from "../../../contracts/host/commands.ts";
import { truncateMessage, ErrorCode } from "../../../base/error_code.ts";
import { leaderEpoch, none, noTopicId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { PartitionSet } from "./partition_set.ts";

/** Kafka's name for the metadata log. */
const metadataTopic = "__cluster_metadata";

type Topic = DescribeQuorumResponse["topics"][number];
type Quorum = Exclude<OutcomeOf<{ readonly kind: "describe-quorum" }>, { kind: "rejected" }>;

function handle(broker: Broker, call: Call<DescribeQuorumRequest, DescribeQuorumResponse>): void {
  broker.clientProposals.propose(call, { kind: "describe-quorum" }, (outcome) => {
    if (outcome.kind === "rejected") {
      const { code, message } = outcome.result;
      const response = {
        errorCode: code,
        errorMessage: truncateMessage(message),
        topics: [],
        nodes: [],
      };
      return broker.reply(call, response);
    }
    const quorum = quorumState(outcome);
    const seen = new PartitionSet();
    const topics = call.request.topics.map(
      ({ topicName, partitions }): Topic => ({
        topicName,
        partitions: partitions
          .filter(({ partitionIndex }) => seen.add(topicName, partitionIndex))
          .map(({ partitionIndex }) =>
            topicName === metadataTopic && partitionIndex === 0
              ? { partitionIndex, ...quorum }
              : { partitionIndex, ...unknownPartition },
          ),
      }),
    );
    const response = { errorCode: ErrorCode.NONE, errorMessage: null, topics };
    broker.reply(call, { ...response, nodes: addresses(broker, outcome) });
  });
}

type QuorumState = Omit<Topic["partitions"][number], "partitionIndex">;

const unknownPartition: QuorumState = {
  errorCode: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  errorMessage: `only ${metadataTopic}, partition 0, has a quorum`,
  leaderId: none,
  leaderEpoch: none,
  highWatermark: none,
  currentVoters: [],
  observers: [],
};

function quorumState(quorum: Quorum): QuorumState {
  return {
    errorCode: ErrorCode.NONE,
    errorMessage: null,
    leaderId: quorum.leader,
    leaderEpoch: leaderEpoch(quorum.term),
    highWatermark: quorum.committed,
    currentVoters: quorum.voters.map(replica),
    observers: quorum.learners.map(replica),
  };
}

function replica({ node, end }: QuorumMember): QuorumState["observers"][number] {
  return {
    replicaId: node,
    // As in a static Kafka quorum. The disk ID is secret, because it seeds the frame checksums.
    replicaDirectoryId: noTopicId,
    logEndOffset: end,
    lastFetchTimestamp: none,
    lastCaughtUpTimestamp: none,
  };
}

function addresses({ image }: Broker, { voters }: Quorum): DescribeQuorumResponse["nodes"] {
  return voters.flatMap(({ node }) => {
    const voter = node === none ? undefined : image.nodeOf(node);
    if (voter === undefined) return [];
    const { peerHost: host, peerPort: port } = voter;
    return [{ nodeId: voter.node, listeners: [{ name: "CONTROLLER", host, port }] }];
  });
}

export const describeQuorum = defineHandler("DescribeQuorum", handle);
