// Every maximum of the TypeScript side, by name, with the relations that the code relies on.

import { assert } from "./assert.ts";

/** Largest request frame after the connection is known to be good (Kafka: socket.request.max.bytes). */
export const requestBytesMax = 16 * 1024 * 1024;
/** The largest max.message.bytes that a topic may ask for; its default is Kafka's 1,048,588. */
export const batchBytesMax = 8 * 1024 * 1024;
export const segmentBytesMin = 16 * 1024 * 1024;
export const stagingBytes = 64 * 1024 * 1024;
/** Requests, and their bytes, that one connection may have in flight before its reads pause. */
export const connectionRequestsMax = 16;
/**
 * Requests, other than for records, that a connection may send ahead of their answers in a second;
 * each one more waits for a millisecond.
 */
export const connectionTurnsMax = 200;
export const connectionBytesInFlightMax = 32 * 1024 * 1024;
/** Tagged fields of one structure; unknown ones are skipped. */
export const taggedFieldsMax = 64;
/** Nesting of a decoded message. */
export const nestingMax = 16;
/** Bytes of a string in a message (Kafka: Short.MAX_VALUE). */
export const stringBytesMax = 32_767;
/** Elements of all arrays of one request together; each becomes an object or a number. */
export const requestElementsMax = 500_000;
/** Largest answer to one Fetch, whatever the client asks for (Kafka: fetch.max.bytes). */
export const fetchBytesMax = 57_671_680;
export const topicNameMax = 249;
/** Idempotent producers remembered per partition; the oldest idle one expires first. */
export const producersPerPartitionMax = 10_000;
/** Batches remembered per producer and partition (Kafka keeps 5). */
export const producerBatchesKept = 5;
/** Unknown producers per partition whose refused batch has to come first; the oldest goes first. */
export const refusedProducersMax = 1000;

assert(batchBytesMax < requestBytesMax, "a batch fits in a request");
assert(batchBytesMax * 2 <= segmentBytesMin, "a batch fits in a segment");
assert(requestBytesMax * 2 <= stagingBytes, "two requests fit in the staging ring");
/** Longest long poll: whoever asks for more is answered then, and asks again. */
export const fetchWaitMsMax = 300_000;
/** Fetch sessions kept; Kafka's max.incremental.fetch.session.cache.slots may ask for fewer. */
export const fetchSessionsMax = 10_000;
/** Partitions of one fetch session; a client with more fetches without a session. */
export const fetchSessionPartitionsMax = 100_000;
/** Partitions of all fetch sessions together, at some 400 bytes each. */
export const fetchSessionsPartitionsMax = 250_000;
assert(fetchSessionPartitionsMax <= fetchSessionsPartitionsMax, "the largest session has room");
/** A session that was idle this long may be evicted for a new one. */
export const fetchSessionIdleMs = 120_000;
/** Output that a connection may owe before its requests wait. */
export const connectionOutputBytesMax = 8 * 1024 * 1024;
/** Connections of the Kafka listener. */
export const connectionsMax = 16_384;
/** A frame is whole this long after its first byte. */
export const frameMsMax = 30_000;
/** Decompressed size of one batch. Any batch that Kafka accepts uncompressed by default fits. */
export const decompressedBatchBytesMax = 128 * 1024 * 1024;
/** Decompressed size of one Produce request; its remaining compressed batches are rejected. */
export const decompressedRequestBytesMax = 1024 * 1024 * 1024;
/** Bytes that the data thread decompresses itself, per batch and per event loop turn. */
export const inlineBatchBytesMax = 1024 * 1024;
export const inlineBytesPerTurnMax = 4 * 1024 * 1024;
/** Threads for larger batches. Each holds one decompressed batch at a time. */
export const batchWorkersMax = 4;
/** Bytes of Produce requests that may wait for validation before listeners hold back new ones. */
export const deferredProduceBytesMax = 64 * 1024 * 1024;
/** Uncompressed bytes that one HTTP or RPC read decodes, unless its `maxBytes` is higher. */
export const decodedBytesMax = 2 * 1024 * 1024;
/** Record headers that one such read decodes; each becomes an object. */
export const decodedHeadersMax = 100_000;
/** Groups that one partition of `__consumer_offsets` takes; more are refused with a retriable code. */
export const groupsPerShardMax = 100_000;
/** Member ids given out by one group and not used yet. */
export const pendingMembersPerGroupMax = 10_000;
/** Committed offsets that a look for expired ones visits in one tick. */
export const retentionOffsetsPerTick = 10_000;
/** Partitions that one command may add (Kafka: 10,000 per CreateTopics or CreatePartitions). */
export const partitionsPerCommandMax = 10_000;
/** Partitions of the cluster: what every image, and one registration, has to go through. */
export const partitionsMax = 1_000_000;
/** Homes that one entry names for partitions that move: some 40 bytes each. */
export const homesPerRecordMax = 40_000;
/** Partitions that one CommitSeal or Trim entry may name. */
export const sealsPerCommandMax = 100_000;
/** Producer ids that a node reserves at a time (Kafka: blocks of 1000). */
export const producerIdBlock = 1000;
/** Bytes of metadata log after which a snapshot is written. */
export const snapshotAfterBytes = 16 * 1024 * 1024;
/** Proposals that wait for the metadata log; more are refused. */
export const proposalsMax = 4096;
/**
 * Topics that the metrics name, and partitions whose bytes on disk are asked for: a scrape keeps all
 * requests waiting.
 */
export const topicsMeasuredMax = 1000;
export const partitionsMeasuredMax = 10_000;
/** Characters of one setting's value, at most 3 bytes each: it must fit in a string on the wire. */
export const configTextMax = 10_000;
/** Settings that one resource may have. */
export const configsPerResourceMax = 1000;
/** Groups and metrics subscriptions that may have settings of their own. */
export const configuredResourcesMax = 10_000;
assert(configTextMax * 3 <= stringBytesMax, "a setting's value fits in a string");
/** How long a proposal waits for room in the metadata log before it is refused. */
export const proposalWaitMs = 15_000;
/** What an append costs in the log beside its bytes: the frame's header, and padding to 8 bytes. */
export const frameOverheadBytes = 64 + 8;
/** UTF-16 units of a client or instance id that a member id begins with. */
export const memberIdPrefixMax = 1024;
assert((memberIdPrefixMax + 64) * 3 <= stringBytesMax, "a member id fits in a string");
/** Requests that wait for a shard of groups to be loaded; more get a retriable code. */
export const groupRequestsParkedMax = 10_000;
/** Batches of a shard that wait for the disk or for their commit; more requests get a retriable code. */
export const groupAppendsMax = 1024;
/** A shard's records are cut into batches of about this size. */
export const groupBatchBytes = 256 * 1024;
/** The metadata of one group, which is one record. */
export const groupMetadataBytesMax = 4 * 1024 * 1024;
/** One read while a shard is loaded. */
export const groupLoadBytes = 1024 * 1024;
/** A shard's log may grow by so much, or by what is alive in it, before its live records are rewritten. */
export const groupLogGrowthMax = 16 * 1024 * 1024;

assert(
  groupMetadataBytesMax + groupBatchBytes < batchBytesMax,
  "a group's metadata fits in a batch",
);
/** Segments that a shard of groups may hold back before its live records are appended again. */
export const groupLogSegmentsMax = 4;
/** Records that one refusal names. */
export const recordErrorsMax = 10_000;
/** Partitions whose producers are loaded at a time; batches for others wait. */
export const producerLoadsMax = 256;
/** A partition whose load has failed refuses idempotent batches for so long before it is tried again. */
export const producerLoadRetryMs = 1000;
/**
 * A partition's producers are written to its log again when so many bytes were appended to it since,
 * and so many times the bytes that it takes to write them.
 */
export const sidecarEveryBytes = 8 * 1024 * 1024;
export const sidecarEveryTimes = 50;
/** What a sidecar costs in the log beside its bytes and the frame: the head of its payload. */
export const sidecarOverheadBytes = 16;

/** Bytes of one message of any kind: its length is an int32 on the wire. */
export const messageBytesMax = 2 ** 31 - 1;
/** One answer, whatever was asked; a connection that asks for more is closed. */
export const responseBytesMax = 96 * 1024 * 1024;
assert(Math.max(fetchBytesMax, batchBytesMax) < responseBytesMax, "a Fetch response must fit");
assert(partitionsMax * 100 < responseBytesMax, "an answer can list the partitions of the cluster");
/** Settings, and values behind them, in one answer: each is an object until it is encoded. */
export const responseRowsMax = 500_000;
/** Reads and look-ups that wait for a reader of the disk; more are answered "failed": retriable. */
export const diskRequestsQueuedMax = 100_000;
/**
 * Look-ups between their request to the disk and their answer, each with a batch in memory; the
 * others wait. A part of the disk's 64 reader slots, so that there are always some for reads.
 */
export const lookupsAtOnceMax = 16;
/**
 * Memory of answers that sockets have not taken, of all connections together. A read brings half of
 * what is left of it.
 */
export const outputBytesMax = 64 * 1024 * 1024;
/** What a read may bring however little of that is left; a first batch may be larger. */
export const readBytesMin = 64 * 1024;
/** Beyond that memory, a connection that has taken nothing for so long is closed. */
export const outputStallMs = 10_000;

assert(
  (batchBytesMax + connectionOutputBytesMax) * 2 <= outputBytesMax,
  "a connection that reads is not slowed down while few do not",
);

/** Voters of the metadata log. */
export const raftVotersMax = 7;
/** How many of those who found a cluster vote; others learn. */
export const raftFoundersMax = 5;
/** A snapshot of the metadata that another node sends: memory is taken for all of it. */
export const metadataSnapshotBytesMax = 1024 * 1024 * 1024;
/** One that has not come further for so long does not come. */
export const incomingSnapshotMs = 10_000;
/** One entry of the metadata log: an append may have two of them, and is one frame on disk. */
export const metadataEntryBytesMax = 3 * 1024 * 1024;
/** Voters and learners. */
export const raftMembersMax = 1000;
/** Members that were removed and may not come back; beyond it the oldest is forgotten. */
export const raftRemovedMax = 1024;
/** Bytes of entries in one append, which has two of them whatever their size. */
export const raftAppendBytes = 1024 * 1024;
/** Appends, and their bytes, on their way to one member. */
export const raftInflightMax = 64;
export const raftInflightBytesMax = 16 * 1024 * 1024;
/** Bytes of entries that a leader has appended and not committed; more are refused. */
export const raftUncommittedBytesMax = 64 * 1024 * 1024;
/** Messages that wait for the disk; the oldest is dropped, as a network may. */
export const raftHeldMax = 1024;
/** Reads that wait for a round of heartbeats; more are refused. */
export const raftReadsMax = 4096;
/** Bytes of a snapshot in one message. */
export const raftChunkBytes = 256 * 1024;
/** Bytes of entries that stay in memory below a snapshot for members that are behind. */
export const raftKeptBytes = 16 * 1024 * 1024;
/** A learner may become a voter when so few entries are missing. */
export const raftPromotionLagMax = 128;

assert(raftAppendBytes <= raftInflightBytesMax, "an append fits in the window");
assert(metadataEntryBytesMax * 2.5 < batchBytesMax, "two entries fit in a frame");
assert(batchBytesMax <= raftUncommittedBytesMax, "the largest entry fits among the uncommitted");

/** Committed batches in memory of partitions that are led here and kept on other nodes only. */
export const recentBytesMax = 32 * 1024 * 1024;
/** Longest wait for the members of a partition that look for a time. */
export const lookupWaitMsMax = 5_000;
/** Longest wait for a word of a leader before clients are told of it all the same. */
export const leaderWordMsMax = 2_000;
/** A fenced node is named to clients for so long, until all of them have left it. */
export const fencedNodeNamedMs = 30_000;
/** Longest wait of a request for a partition that recovers; then its client looks for the leader. */
export const openWaitMsMax = 5_000;
/** Copies of a record: who has one is a bit of an int32. */
export const replicationFactorMax = 31;
/**
 * Partitions go back to their preferred leaders so often (Kafka: leader.imbalance.check.interval), and
 * at most so many at a time: each pauses for the milliseconds that a change of leader takes.
 */
export const leadersBackMs = 300_000;
export const leadersBackMax = 10_000;
/** Placements that an image knows before it looks for those that no partition names any more. */
export const placementsKeptMin = 4096;
/** Offsets of a block, the unit that a striped topic spreads over its rows: 2^12. */
export const blockShift = 12;
/** Blocks that a leader may have begun beyond the one of its high watermark: what a seal has to cover. */
export const blocksInFlightMax = 4;
/** Batches, and their bytes, of one partition that are sent and not committed. */
export const replicationBatchesMax = 2048;
export const replicationBytesMax = 32 * 1024 * 1024;
/** A member that lacks so much that is committed, or for so long, is fed no more: it pulls later. */
export const laggingBytesMax = 8 * 1024 * 1024;
export const laggingMs = 500;
/**
 * A member that was fed no more pulls what it missed when the epoch has ended. So the leader ends it,
 * after so long; for a member that never keeps up, each epoch lasts twice as long as the one before.
 */
export const gapEpochMsMin = 1000;
export const gapEpochMsMax = 3_600_000;
/** So late a tick may come before the node counts as having stood still, and heard nobody, meanwhile. */
export const tickLateMsMax = 10;
/** A batch that a member has not answered is sent again. */
export const resendMs = 100;
/** The high watermark is sent alone when no batch has carried it for so long. */
export const releaseMs = 5;
/** A question or proposal of a recovery, a repair or a frozen leader is repeated. */
export const askAgainMs = 100;
/** Readers at a follower are sent away when the leader has answered nothing for so long. */
export const leaderSilentMsMax = 500;
/** A follower forgets that a partition was read there. */
export const nearReadIdleMs = 60_000;
/** A leader that commits nothing for so long, with batches in flight, gives up its role. */
export const leaderBelowWMs = 1000;
/**
 * A produce that lacks copies for so long is answered though its request would wait longer: the
 * cluster may have chosen another leader that this node cannot hear.
 */
export const copiesWaitMsMax = 5_000;
/** Batches, and their bytes, that wait while a partition has no open epoch or no room in flight. */
export const parkedBatchesMax = 4096;
export const parkedBytesMax = 8 * 1024 * 1024;
/** Messages of epochs that this node has not learned yet. */
export const earlyMessagesMax = 1024;
/** And so many bytes of batches in them. */
export const earlyBytesMax = 16 * 1024 * 1024;
/** Batches that a repair asks for at a time. */
export const repairsInFlightMax = 16;
/** Offsets that are compared at a time: each may be a batch, of which a list says 24 bytes. */
export const repairOffsetsMax = 2 ** 18;
/** Bytes that a node pulls from others, beside what clients send: 64 MB a second. */
export const repairBytesPerMs = 64_000;

assert(batchBytesMax <= parkedBytesMax, "a batch can wait for its epoch");
assert(batchBytesMax <= replicationBytesMax, "a batch can be in flight");

/** Producers whose id is made of a key, remembered per partition beside the others; oldest first. */
export const keyedProducersPerPartitionMax = 10_000;
/** Requests of HTTP clients that the node has not answered; more are refused (503). */
export const httpRequestsMax = 16_384;
/** Bytes of HTTP and RPC batches that are in flight or waiting for a retry; more get a 503. */
export const httpProduceBytesMax = 128 * 1024 * 1024;
/** Bytes of produces of HTTP clients that wait for the disk; more are refused (503). */
export const httpWaitingBytesMax = 64 * 1024 * 1024;
/** Bytes of bodies of HTTP requests in memory, of all together; more are refused (503). */
export const httpBodiesBytesMax = 64 * 1024 * 1024;
/** One JSON body, and one line of NDJSON. */
export const jsonBytesMax = 1024 * 1024;
/** A JSON body of one record that is stored together with others of its turn. */
export const singleBytesMax = 16 * 1024;
/** Nesting of a JSON text. */
export const jsonDepthMax = 32;
/** Records of one body in JSON or MessagePack, and headers of one of them. */
export const jsonRecordsMax = 10_000;
export const jsonHeadersMax = 1000;
/** A body that is too large is read on for so many times its limit: HTTP/2 shows no answer before. */
export const bodyDrainTimes = 16;
/** Bytes of records of one stream that wait for their answer before its body is read no further. */
export const streamBytesInFlightMax = 4 * 1024 * 1024;
/** Lines of one stream that wait for their answer. */
export const streamLinesInFlightMax = 50_000;
/** Records that a request over HTTP may be answered with. */
export const httpRecordsMax = 10_000;
/** Partitions that one reader over HTTP follows: their offsets travel in a header, both ways. */
export const httpPartitionsMax = 500;
/** Longest wait of a request over HTTP for records. */
export const httpWaitMsMax = 60_000;
/** Rows of one page of a list. */
export const httpPageMax = 1000;
/** Produces of one WebSocket without an answer, and subscriptions that it has. */
export const socketProducesMax = 1024;
export const socketSubscriptionsMax = 16;
/** A silent stream of events says that it is alive so often. */
export const eventPingMs = 15_000;
/** One message of an RPC (gRPC's own default). */
export const rpcBytesMax = 4 * 1024 * 1024;
/** Records and their headers in one message of an RPC: each becomes an object. */
export const rpcElementsMax = 100_000;
/** Connections of the gRPC listener, and calls that each may have at a time. */
export const grpcConnectionsMax = 1024;
export const grpcCallsMax = 100;
/** Streams of events, and WebSockets, at a time. */
export const httpStreamsMax = 1024;
assert(jsonBytesMax < batchBytesMax, "the record of a JSON body fits in a batch");

/** A node is silent, and fenced, when so many of its signs of life in a row are missing. */
export const missedBeatsMax = 5;
/**
 * A node has no controller when it has heard no leader of the metadata for so many election timeouts:
 * an election normally takes one or two.
 */
export const leaderlessTimeoutsMax = 6;
/** A data thread that has not moved for so long hangs: what it leads goes to other nodes. */
export const dataHungMs = 2000;
/** A fenced node has to be heard for so long before it takes part again. */
export const rejoinHoldMs = 1000;
/** After so long it leads again what it led: twice as long each time that it is fenced, and at most. */
export const leadHoldMsMin = 1000;
export const leadHoldMsMax = 600_000;
/** Only a fencing so soon after a return counts for that. */
export const flapWindowMs = 600_000;
/** What the leader of the metadata has proposed for a node is proposed again after so long. */
export const proposeAgainMs = 500;
/** A voter that was away for so long gives its vote to a node that is there. */
export const voterGoneMs = 60_000;
/** A node without a leader of the metadata makes itself known so often. */
export const greetEveryMs = 100;
/** One message of the handshake between two nodes: nothing longer is read before it has passed. */
export const peerHelloBytesMax = 256;
/** A handshake is over after so long, and a dial of a host that says nothing. */
export const peerHandshakeMs = 5000;
/** A peer that takes nothing of what it is sent for so long is dialled anew. */
export const peerSilentMsMax = 5000;
/** A connection between two nodes on which nothing came for so long is asked whether it lives. */
export const peerIdleMsMax = 10_000;
/** Connections that have not proved who they are; the oldest goes for a new one. */
export const peerStrangersMax = 64;
/** One frame between two nodes: the largest batch, or many smaller messages. */
export const peerFrameBytesMax = 16 * 1024 * 1024;
/** Bytes that wait for the socket of one peer; a frame beyond it is not taken. */
export const peerBacklogBytesMax = 64 * 1024 * 1024;
/** Pause before a peer that cannot be reached is dialled again: at first, and at most. */
export const peerRedialMsMin = 20;
export const peerRedialMsMax = 1000;
/** Requests in flight to one peer; further requests fail as `busy`. */
export const peerRequestsMax = 8192;
/** Consecutive pings, one per second, that a peer may miss before its requests fail. */
export const peerPingsMissedMax = 4;

assert(repairOffsetsMax * 24 < peerFrameBytesMax, "a list of copies fits in a frame");
assert(batchBytesMax * 2 <= peerFrameBytesMax, "a batch and what is said of it fit in a frame");
assert(peerFrameBytesMax * 2 <= peerBacklogBytesMax, "two frames can wait for a peer");

/** Memory for requests on all Kafka connections, from first byte to response (request_budget.ts). */
export const requestMemoryBytesMax = 256 * 1024 * 1024;
/** A connection that holds no more than this is exempt from that budget. */
export const smallRequestBytesMax = 16 * 1024;
/** One encoded metadata command. */
export const commandBytesMax = 8 * 1024 * 1024;

/** Whether the UTF-8 encoding of `text` fits in a protocol string. */
export function fitsInString(text: string): boolean {
  return (
    text.length * 3 <= stringBytesMax || new TextEncoder().encode(text).length <= stringBytesMax
  );
}
