// DescribeQuorum (55), v0-2: the leader of the metadata and how far each voter and observer is. The
// leader answers, whichever node was asked.
//
// Refusals: 7 the leader did not answer in time. Per partition: 3 anything but __cluster_metadata, 0.

import type {
  DescribeQuorumRequest,
  DescribeQuorumResponse,
} from "../../../../proto/kafka/55_describe_quorum.ts";
import type { OutcomeOf, QuorumMember } from "../../../base/commands.ts";
import { clipped, ErrorCode } from "../../../base/error_code.ts";
import { leaderEpoch, none, topicId } from "../../../base/ids.ts";
import type { Call } from "../../../base/node_contract.ts";
import { type Broker, entry } from "../broker.ts";

/** The name under which Kafka's tools know the log of the metadata. */
const metadataTopic = "__cluster_metadata";

type Topic = DescribeQuorumResponse["topics"][number];
type Quorum = Exclude<OutcomeOf<{ readonly kind: "describe-quorum" }>, { kind: "refused" }>;

function plan(broker: Broker, call: Call<DescribeQuorumRequest, DescribeQuorumResponse>): void {
  broker.propose({ kind: "describe-quorum" }, (outcome) => {
    if (outcome.kind === "refused") {
      const { code, message } = outcome.verdict;
      const refused = { errorCode: code, errorMessage: clipped(message), topics: [], nodes: [] };
      return broker.reply(call, refused);
    }
    const quorum = described(outcome);
    const topics = call.request.topics.map(
      ({ topicName, partitions }): Topic => ({
        topicName,
        partitions: partitions.map(({ partitionIndex }) =>
          topicName === metadataTopic && partitionIndex === 0
            ? { partitionIndex, ...quorum }
            : { partitionIndex, ...unknown },
        ),
      }),
    );
    const answer = { errorCode: ErrorCode.NONE, errorMessage: null, topics };
    broker.reply(call, { ...answer, nodes: addresses(broker, outcome) });
  });
}

type Described = Omit<Topic["partitions"][number], "partitionIndex">;

const unknown: Described = {
  errorCode: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  errorMessage: `only ${metadataTopic}, partition 0, has a quorum`,
  ...{ leaderId: none, leaderEpoch: none, highWatermark: none, currentVoters: [], observers: [] },
};

function described(quorum: Quorum): Described {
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

function replica({ member, node, end }: QuorumMember): Described["observers"][number] {
  return {
    replicaId: node,
    replicaDirectoryId: topicId(member),
    logEndOffset: end,
    lastFetchTimestamp: none,
    lastCaughtUpTimestamp: none,
  };
}

function addresses({ image }: Broker, { voters }: Quorum): DescribeQuorumResponse["nodes"] {
  return voters.flatMap(({ node }) => {
    const known = node === none ? undefined : image.nodeOf(node);
    if (known === undefined) return [];
    const { peerHost: host, peerPort: port } = known;
    return [{ nodeId: known.node, listeners: [{ name: "CONTROLLER", host, port }] }];
  });
}

export const describeQuorum = entry("DescribeQuorum", plan);
