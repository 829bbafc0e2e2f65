// The limits and timeouts of the TypeScript code, and the relations between them that it relies on.
// docs/reference/known_limits.md lists those that an application can reach. portions.ts has the limits
// that divide work on many partitions.

import { assert } from "../base/assert.ts";

/** Largest request (Kafka: socket.request.max.bytes). */
export const requestBytesMax = 100 * 1024 * 1024;
/** Largest record batch. Must equal `payload_bytes_max` in zig/store/limits.zig. */
export const batchBytesMax = 100 * 1024 * 1024;
/** Smallest storage.segment_max_size. A batch may take half a segment. */
export const segmentBytesMin = 16 * 1024 * 1024;
/** Default and smallest size of the staging ring (storage.cache.max_size). */
export const stagingBytes = 64 * 1024 * 1024;
export const stagingBytesMin = 16 * 1024 * 1024;
/** Disk credit that an idle store always has. No request or batch waits for more than this. */
export const creditRequiredMax = segmentBytesMin / 2;
/**
 * Requests, and their bytes, that one connection may have in flight before its reads pause. librdkafka
 * sends one partition per request, so the count limits how many small batches share an fsync.
 */
export const connectionRequestsMax = 64;
/**
 * Pipelined requests other than Produce that a connection may send per second. Each further one is
 * delayed by 1 ms.
 */
export const pipelinedRequestsPerSecondMax = 200;
export const connectionBytesInFlightMax = 16 * 1024 * 1024;
/** Tagged fields of one structure; unknown ones are skipped. */
export const taggedFieldsMax = 64;
/** Nesting depth of a decoded message. */
export const nestingMax = 16;
/** Bytes of a string in a message (Kafka: Short.MAX_VALUE). */
export const stringBytesMax = 32_767;
/** Array elements in one request, besides those for what exists. That is 50,000 names. */
export const requestElementsMax = 250_000;
/** An element with a name counts as this many, because it is authorized, audited and reported. */
export const namedElementWeight = 5;
/** Memory for an element of a request, with its state in the handler and its result. */
export const requestElementBytes = 256;
/** Memory for a callback that can outlive its request, with the result that it sets. */
export const waiterBytes = 512;
/** Record bytes in one Fetch response, except for its first batch (Kafka: fetch.max.bytes). */
export const fetchBytesMax = 57_671_680;
export const topicNameMax = 249;
/** Unexpired idempotent producers per partition. */
export const producersPerPartitionMax = 400_000;
/** Batches remembered per producer and partition (Kafka keeps 5). */
export const batchesPerProducerMax = 5;
/** Outbox producers per partition that never expire. Each leadership of the delay topic adds one. */
export const outboxProducersKeptMax = 16;
/** Rejected batches that a node remembers, so that their producers' later ones wait for the retry. */
export const rejectedBatchesMax = 65_536;
/** Aborted transactions that a leader indexes per partition. Older ones are read from the log. */
export const abortedPerPartitionMax = 4096;
/** Scans for those older transactions that a node keeps. Each is about as large as one index. */
export const abortScansMax = 256;

/** Cap on max_wait_ms. A longer poll gets an empty response and the client polls again. */
export const fetchWaitMsMax = 300_000;
/** Upper bound for max.incremental.fetch.session.cache.slots. */
export const fetchSessionsMax = 10_000;
/** Partitions in one fetch session. A client with more falls back to sessionless fetches. */
export const fetchSessionPartitionsMax = 100_000;
/** Beyond the cluster's, because a client can know of a topic before a node does, or after its deletion. */
export const unknownSessionPartitionsMax = 1000;
/** A session that was idle this long may be evicted for a new one. */
export const fetchSessionIdleMs = 120_000;
/** Unsent response bytes on a connection, above which its next request waits. */
export const connectionOutputBytesMax = 8 * 1024 * 1024;
/** Timeout for a TLS handshake or an HTTP body, and for a stalled Kafka client while memory is short. */
export const receiveTimeoutMs = 30_000;
/** Largest request before and during a SASL exchange. It must hold an access token. */
export const unauthenticatedRequestBytesMax = 32 * 1024;
/** Connections of all listeners that have not logged in, unless descriptors or memory are short. */
export const unauthenticatedConnectionsMax = 4096;
/** Entries of a table that has a number for each client or group, such as the buckets of quotas. */
export const trackedKeysMax = 100_000;
/** Failed logins from one address, for one user and for all together. Further logins wait. */
export const loginFailuresPerSecond = { user: 1, address: 20 } as const;
/** An address without failures saves up those rates for this long. */
export const loginFailureBurstMs = 10_000;
/** How long a login waits for its check. It is below the login deadline and the clients' timeouts. */
export const loginWaitMsMax = 20_000;
/** Addresses, and users at an address, whose failed logins are tracked. */
export const loginFailureKeysMax = 10_000;
/** Kafka's connection.failed.authentication.delay.ms. */
export const loginFailureDelayMs = 100;
export const userNameCharsMax = 255;
export const usersPerRequestMax = 256;
export const usersMax = 100_000;
export const scramSaltBytesMax = 256;
/** Kafka's tools send only a hash, so this applies to the HTTP API, the CLI and the configuration. */
export const passwordCharsMin = 8;
/** Decompressed size of one batch. Any batch that Kafka accepts uncompressed by default fits. */
export const decompressedBatchBytesMax = 128 * 1024 * 1024;
/** The same for a new batch. Compaction may have to store its records uncompressed, after a header. */
export const newDecompressedBytesMax = batchBytesMax - 61;
/** Decompressed size of one Produce request; its remaining compressed batches are rejected. */
export const decompressedRequestBytesMax = 1024 * 1024 * 1024;
/** Records in one batch. Bounds the passes that the cleaner needs for its keys. */
export const batchRecordsMax = 2 ** 20;
/** Keys that a leader searches one partition's log for at once. Further conditional writes wait. */
export const keyLookupsMax = 4096;
/** Bytes that the data thread decompresses itself, per batch and per event loop turn. */
export const inlineBatchBytesMax = 1024 * 1024;
export const inlineBytesPerTurnMax = 4 * 1024 * 1024;
/** Threads for larger batches. Each holds one decompressed batch at a time. */
export const batchWorkersMax = 4;
/** Uncompressed bytes that one HTTP or RPC read decodes, unless its `maxBytes` is higher. */
export const decodedBytesMax = 2 * 1024 * 1024;
/**
 * Records and headers, and their bytes, that the data thread renders itself for one response. That includes
 * a record of the default maximum size, whose copy to a worker would cost the data thread as much.
 */
export const inlineRecordsMax = 2048;
export const inlineRenderBytesMax = (1024 + 64) * 1024;
/** The same for all responses in one event loop turn. One append can wake thousands of polls. */
export const inlineRecordsPerTurnMax = 8 * inlineRecordsMax;
export const inlineRenderBytesPerTurnMax = 4 * 1024 * 1024;
/** A search expression treats a key or value with more JSON values as text. */
export const storedJsonValuesMax = 1_000_000;
/** Record headers that one such read decodes; each becomes an object. */
export const decodedHeadersMax = 100_000;
/** Member ids that a group has returned with MEMBER_ID_REQUIRED and that have not joined yet. */
export const pendingMembersPerGroupMax = 10_000;
/** Estimated memory of one group's members. A rebalance or a timeout visits all of them in one step. */
export const classicGroupBytesMax = 16 * 1024 * 1024;
export const consumerGroupBytesMax = 64 * 1024 * 1024;
/** The same with its committed and pending offsets. A scan visits all of them in one step. */
export const groupBytesMax = 96 * 1024 * 1024;
/** Distinct topic names that the members of a KIP-848 group subscribe to. */
export const groupTopicsMax = 50_000;
/** A group removes a member of Pyralog's own client that has been without a connection for this long. */
export const memberReconnectMs = 6000;
/** Partitions that the coordinator assigns in one group. */
export const groupPartitionsMax = 100_000;
/** Array elements that are decoded from the subscriptions and assignments of one classic group. */
export const embeddedElementsMax = 300_000;
/** Protocols, such as assignors, in one JoinGroup request. */
export const joinProtocolsMax = 32;
/** Characters in a protocol type or name, which a group keeps after its members have left. */
export const protocolNameMax = 255;
/** Records that one step of a deletion, reset or expiration writes. See `recordWeight`. */
export const groupRecordsPerStep = 5000;
/** Committed offsets that the expiration scan visits per tick. */
export const retentionOffsetsPerTick = 10_000;
/** Partitions that one command may add (Kafka: 10,000 per CreateTopics or CreatePartitions). */
export const partitionsPerCommandMax = 10_000;
/** Partitions in the cluster. Bounds the metadata image and the work of one node registration. */
export const partitionsMax = 1_000_000;
/** Stream IDs of a store. A deleted partition keeps its ID while a segment may hold its batches. */
export const streamsMax = 1 << 20;
/** ACLs in a cluster. */
export const aclsMax = 100_000;
/** Characters in the names of all ACLs, and in those of all quota entities. */
export const accessNameCharsMax = 16 * 1024 * 1024;
/** ACLs that one request may create or delete, as in Kafka. */
export const aclsPerCommandMax = 10_000;
/** Length of a name in an ACL or a quota entity. */
export const aclNameCharsMax = 1024;
/** Users, client ids and addresses with a configured quota. */
export const quotaEntitiesMax = 100_000;
/** Reassignments in one metadata record, at about 40 bytes each. */
export const reassignmentsPerRecordMax = 40_000;
/** Partitions that one CommitSeal or Trim entry may name. */
export const sealsPerCommandMax = 100_000;
/** Producer ids that a node reserves at a time (Kafka: blocks of 1000). */
export const producerIdBlock = 1000;
/** The weight of metadata log after which a snapshot is written. See `partitionWeight`. */
export const snapshotAfterBytes = 16 * 1024 * 1024;
/** The same in entries. Even the smallest one takes about 1 KB of memory until the log is trimmed. */
export const snapshotAfterEntries = 16 * 1024;
/**
 * Small metadata gets a snapshot sooner and retains fewer entries, down to this many bytes. In memory,
 * an entry takes several times its size.
 */
export const metadataLogBytesMin = 128 * 1024;
/**
 * A small request or metadata record can affect many partitions. Each counts as this many bytes, and
 * the sum with the encoded size is its weight.
 */
export const partitionWeight = 32;
/** Metadata that a thread encodes or applies before it attends to other work. */
export const metadataSliceBytes = 128 * 1024;
/** The same for metadata that it only copies. */
export const metadataCopyBytes = 32 * metadataSliceBytes;
/** An owner's pending admin changes and unwritten audit lines, above which its changes are rejected. */
export const auditBacklogBytesMax = 8 * 1024 * 1024;
/** Resources of one request for whose ineffective configs the node logs warnings. */
export const warnedResourcesMax = 100;
/** The resources and configs that the controller validates before bulk commands wait for a tick. */
export const planningWorkPerTick = 2000;
/** Proposals waiting for the metadata log. Further ones are rejected. */
export const proposalsMax = 4096;
/**
 * Topics with their own metrics, and partitions whose disk usage is measured. A scrape runs on the
 * data thread and delays every request.
 */
export const topicMetricsMax = 1000;
export const partitionMetricsMax = 10_000;
/** The busiest topics in one traffic sample of a node. The samples and their copies take up to 8 MB. */
export const topicHistoriesMax = 1000;
/** Configs per resource. */
export const configsPerResourceMax = 1000;
export const configNameCharsMax = 255;
/**
 * Characters in the name and the configs of a resource: what each may have, and what all together may
 * have beyond that. A client that uses up the latter leaves ordinary configs possible.
 */
export const configCharsPerResource = 1024;
export const configExcessCharsMax = 8 * 1024 * 1024;
/** Groups, and client metrics subscriptions, that may have their own configs. */
export const configuredResourcesMax = 10_000;
/** Timeout for a metadata proposal. */
export const proposalWaitMs = 15_000;
/** Log bytes that an append takes in addition to its payload: frame header and padding. */
export const frameOverheadBytes = 64 + 8;
/** Characters of the client id or instance id that prefix a member id. */
export const memberIdPrefixMax = 1024;
assert((memberIdPrefixMax + 64) * 3 <= stringBytesMax, "a member id fits in a string");
/** Requests waiting for a coordinator shard to load or commit. Further ones get a retriable error. */
export const coordinatorRequestsParkedMax = 10_000;
/** Target size of a batch in a coordinator's topic. */
export const coordinatorBatchBytes = 256 * 1024;
/** One group metadata record, or the records of one OffsetCommit (1 MiB in Kafka). */
export const groupMetadataBytesMax = 4 * 1024 * 1024;
/** Size of each read while a coordinator shard loads. */
export const coordinatorLoadBytes = 1024 * 1024;
/** The `segment.bytes` of a coordinator's topic: how far a partition grows before it is compacted. */
export const coordinatorSegmentBytes = 16 * 1024 * 1024;
/**
 * The longest `segment.ms` of such a topic. A new coordinator reads all uncompacted batches, and days
 * of them would be scattered over the whole shared log.
 */
export const coordinatorSegmentMsMax = 600_000;

assert(
  groupMetadataBytesMax + coordinatorBatchBytes < segmentBytesMin / 2,
  "a group's metadata fits in a batch",
);
/** Estimated memory of one transaction, which also bounds its record: about 250,000 partitions. */
export const transactionBytesMax = 4 * 1024 * 1024;
/** Entries in the `record_errors` of one partition. */
export const recordErrorsMax = 10_000;
/** How often a batch is sent again without the records that the leader has named as invalid. */
export const batchResendsMax = 16;
/** Backoff after producer state fails to load. Idempotent batches are rejected meanwhile. */
export const producerLoadRetryMs = 1000;
/**
 * A producer snapshot is written once the partition has grown by this many bytes, and by this
 * multiple of the snapshot's size.
 */
export const producerSnapshotIntervalBytes = 8 * 1024 * 1024;
export const producerSnapshotIntervalRatio = 50;
/** A partition that has grown less gets its snapshot after this time, which bounds a node's replay. */
export const producerSnapshotDelayMs = 10_000;
/** DeleteRecords and retention wait this long for a producer snapshot, and then go ahead. */
export const trimSnapshotWaitMsMax = 3000;
/**
 * A replica's caches of producer snapshots and batch headers, for `scaleToLimit`. They hold 1,000
 * partitions of 200 producers, and ten seconds of 19,000 batches per second. The disk has the rest.
 */
export const producerSnapshotCacheBytes = 28 * 1024 * 1024;
export const recentHeadersBytes = 16 * 1024 * 1024;
/** Size of the header that precedes a producer snapshot in its frame. */
export const producerSnapshotHeaderBytes = 16;

/** Largest protocol message: its length is an int32. */
export const messageBytesMax = 2 ** 31 - 1;
/** Largest Fetch response, and the largest response that the TypeScript client accepts. */
export const responseBytesMax = 128 * 1024 * 1024;
assert(Math.max(fetchBytesMax, batchBytesMax) < responseBytesMax, "a Fetch response must fit");
assert(partitionsMax * 100 < responseBytesMax, "a response must be able to list every partition");
/** The log end offset that Produce may reach. The rest is for markers and the store's own use. */
export const partitionEndMax = 2 ** 53 - 2 ** 40;
/** Config entries and synonyms in one response, besides those of topics. */
export const responseEntriesMax = 500_000;
/** Reads and lookups queued for a reader thread. Further ones fail with a retriable error. */
export const diskRequestsQueuedMax = 100_000;
/**
 * Concurrent timestamp lookups, each holding a batch in memory. Below the 64 reader slots, so that
 * fetches always have some.
 */
export const concurrentLookupsMax = 16;
/** A read may return this much even without response memory. Its first batch may be larger. */
export const readBytesMin = 64 * 1024;

/** Voters of the metadata log. */
export const raftVotersMax = 7;
/** Initial voters at bootstrap. The remaining nodes start as learners. */
export const raftInitialVotersMax = 5;
/** Largest metadata snapshot from a peer. It is buffered in memory. */
export const metadataSnapshotBytesMax = 1024 * 1024 * 1024;
/** An incoming snapshot is abandoned after this long without progress. */
export const incomingSnapshotMs = 10_000;
/** One metadata log entry. An append may contain two and is stored as one frame. */
export const metadataEntryBytesMax = 3 * 1024 * 1024;
/** Voters and learners. */
export const raftMembersMax = 1000;
/** Removed members that are remembered so that they cannot rejoin. The oldest is dropped first. */
export const raftRemovedMax = 1024;
/** Target size of one append. It may always contain two entries, whatever their size. */
export const raftAppendBytes = 1024 * 1024;
/** Appends, and their bytes, in flight to one member. */
export const raftInflightMax = 64;
export const raftInflightBytesMax = 16 * 1024 * 1024;
/** Uncommitted bytes at the Raft leader. Further proposals are rejected. */
export const raftUncommittedBytesMax = 64 * 1024 * 1024;
/** A Raft member stops waiting for its own journal once a write has been pending for this long. */
export const raftJournalSlowMs = 50;
/** Messages held until the disk syncs. The oldest is dropped, which Raft tolerates. */
export const raftHeldMessagesMax = 1024;
/** Reads waiting for a heartbeat round. Further ones are rejected. */
export const raftReadsMax = 4096;
/** Bytes of a snapshot in one message. */
export const raftChunkBytes = 256 * 1024;
/** Bytes of snapshotted entries kept in memory for lagging members. */
export const raftRetainedBytes = 16 * 1024 * 1024;
/** Entries that a learner may lag by and still be promoted to voter. */
export const raftPromotionLagMax = 128;

assert(raftAppendBytes <= raftInflightBytesMax, "an append fits in the window");
assert(metadataEntryBytesMax * 2.5 < segmentBytesMin / 2, "two entries fit in a frame");
assert(
  metadataEntryBytesMax <= raftUncommittedBytesMax,
  "the largest entry fits the uncommitted limit",
);

/** Timeout for a timestamp lookup across replicas, and for a request about a delayed record. */
export const lookupWaitMsMax = 5_000;
/** Timestamp lookups, or small reads from chunks and peers, that one owner has in flight on a node. */
export const lookupsPerOwnerMax = 128;
/** The same in the disk queue of a replica, which has the lookups of many leaders. */
export const queuedLookupsPerOwnerMax = 8192;
/** A lookup that has waited this long in the queue fails with a retriable error. */
export const lookupQueueMsMax = 20_000;
/** How long a Metadata response waits for a leader's ping response before listing it anyway. */
export const leaderPingMsMax = 2_000;
/** How long a failed leader stays in Metadata responses while clients move away from it. */
export const formerLeaderAdvertiseMs = 1500;
/** How long a request waits for a recovering partition before NOT_LEADER_OR_FOLLOWER. */
export const openWaitMsMax = 5_000;
/** Acknowledgments from the replicas of a batch are bits in an int32. */
export const replicationFactorMax = 31;
/**
 * Interval of the preferred leader election (Kafka: leader.imbalance.check.interval.seconds), and
 * the partitions that one round moves. Each pauses briefly while its leader changes.
 */
export const leaderRebalanceIntervalMs = 300_000;
export const leaderRebalancePartitionsMax = 10_000;
/** How often a portion of leaderships moves back to a node, or off draining ones. */
export const leadershipReturnIntervalMs = 500;
/** How often the controller checks that the replicas of drained and lost nodes are moving. */
export const drainCheckIntervalMs = 5000;
/** The age that a partition's epoch needs before a return or a rebalance changes its leader. */
export const epochSettleMs = 5000;
/** Placements that an image accumulates before it drops the unused ones. */
export const placementsKeptMin = 4096;
/** A block is the unit that a striped topic assigns to a copyset. The first ones have 2^12 offsets. */
export const blockShift = 12;
/** The size that a leader aims for. Smaller blocks keep more disks busy, and shorten cold fetches. */
export const blockBytes = 512 * 1024;
/** The time between two changes of a partition's block size doubles from the first to the second. */
export const blockResizeMsMin = 1000;
export const blockResizeMsMax = 3_600_000;
/** Blocks that a leader may start beyond the high watermark's. A seal must cover all of them. */
export const blocksInFlightMax = 32;
/** The heap that a leader takes for a batch besides its bytes. */
export const batchOverheadBytes = 512;
/** Uncommitted batches and bytes in flight per partition. */
export const replicationBatchesMax = 2048;
export const replicationBytesMax = 32 * 1024 * 1024;
/**
 * Bytes that all leaders of a node may have in flight to the disk of another node. With 5 ms until
 * they are synced, that allows 3 GB/s.
 */
export const sendWindowBytes = 16 * 1024 * 1024;
/**
 * A node admits the writes that it commits in this time, plus what a commit takes without load. A
 * small write and a failover wait about this long on a saturated cluster.
 */
export const writeQueueMs = 150;
export const writeTargetMsMax = 1500;
/** What a node admits besides that. */
export const writeWindowBytesMin = 256 * 1024;
/** The leader stops resending to a follower that lags for this long. Repair catches it up later. */
export const laggingMs = 500;
/** The same for a follower whose batches are still arriving. Source: Kafka's `replica.lag.time.max.ms`. */
export const arrivingMsMax = 30_000;
/** How often a replica that may have lost batches of the open epoch asks its leader to end that epoch. */
export const bumpRequestIntervalMs = 1000;
/** The longest that a lagging follower's repair waits for the batches in flight to its stalled disk. */
export const gapRecoveredMs = 5000;
/** A tick later than this means that the node stalled. Stalls do not count against its peers. */
export const tickLateMsMax = 10;
/** Initial timeout before an unacknowledged batch is resent. */
export const resendMs = 100;
/** After this long without an acknowledgment, the leader probes whether the batch was lost. */
export const probeMs = resendMs / 2;
/** Timeout for a read from another node, without the time in which its bytes are in transit. */
export const peerRequestMsMax = 5_000;
/** How long the slot of a deleted partition stays unused after its last I/O. */
export const slotQuarantineMs = 20_000;
/** How often the high watermark is sent separately if followers serve consumers, and otherwise. */
export const highWatermarkDelayMs = 5;
export const highWatermarkRoundMs = 250;
/** Retry interval for peer requests and proposals during epoch recovery, repair and epoch bumps. */
export const retryIntervalMs = 100;
/** How long a failover that is advancing may hold back retries and background work. */
export const failoverHoldMsMax = 1000;
/** After this long without progress, a node leaves limbo for all but its unrepaired partitions. */
export const limboStallMs = 2000;
/** How long a decision that relies on a restarted node waits for an online replica, whose cache is cold. */
export const restartWaitMs = 10_000;
/** How long after a restart such a decision also waits for an offline replica, which may be starting too. */
export const restartSkewMs = 2000;
/** A follower sends consumers back to the leader after losing contact with it for this long. */
export const leaderContactTimeoutMs = 500;
/** A follower drops its state for a partition that no consumer has fetched for this long. */
export const followerFetchIdleMs = 60_000;
/** A leader with batches in flight resigns if it cannot reach a write quorum for this long. */
export const leaderResignAfterMs = 1000;
/**
 * Produce timeout on a node without a controller, whose partitions may have new leaders.
 */
export const isolatedProduceMsMax = 5_000;
/**
 * Buffered messages for epochs that this node's metadata does not contain yet. A new leader of thousands
 * of partitions can send a batch for each before a follower has applied their seals.
 */
export const earlyMessagesMax = 8192;
/** Batch bytes in those messages. */
export const earlyBytesMax = 16 * 1024 * 1024;
/** Batches that all epoch recoveries of a node keep in order to resend them. One more may exceed it. */
export const recoveryBytesMax = 16 * 1024 * 1024;
/**
 * Digests and lists of under-replicated batches that all epoch recoveries of a node keep. Beyond it,
 * the oldest keep `repairsInFlightMax` batches of each list, and as many runs of each digest.
 */
export const recoveryOffsetBytesMax = 16 * 1024 * 1024;
/**
 * Offsets that a repair compares in one round. Each may be a batch, taking 24 bytes in a digest.
 */
export const repairOffsetsMax = 2 ** 15;
/** Default repair throttle per node and direction: 90 MB/s. */
export const repairBytesPerMs = 90_000;
/** A smaller batch counts as this many bytes toward the throttle, because it costs as much CPU. */
export const repairBatchCostMin = 2048;
/** The last offsets of an epoch, where a leader that failed may have left an unreported gap. */
export const repairTailOffsets = 4096;
/** The longest time that a repair task runs before it counts as slow. */
export const repairTurnMs = 1000;

/** Idempotency keys that a partition remembers however old they are, unless memory is short. */
export const keyedProducersPerPartitionMax = 10_000;
/** No key is evicted before it has this age. */
export const idempotencyKeyMsMin = 300_000;
/** Estimated memory of an HTTP or RPC request and of a stream, apart from their bodies. */
export const gatewayRequestBytes = 4 * 1024;
export const streamBytes = 16 * 1024;
/** Characters of the `delimiter` that follows each value in an HTTP response. */
export const delimiterCharsMax = 64;
/** One JSON body. */
export const jsonBytesMax = 1024 * 1024;
/** JSON values in the body of an admin request. */
export const jsonValuesMax = 50_000;
/** Estimated memory of a parsed value, a record or a partition's result while its request waits. */
export const gatewayElementBytes = 128;
/** Estimated memory of a partition in a lag report, apart from the text of the response. */
export const lagPartitionBytes = 768;
/** Nesting depth of a JSON document. */
export const jsonDepthMax = 32;
/** Records in one JSON or MessagePack body or RPC message, and headers in one record. */
export const jsonRecordsMax = 10_000;
export const jsonHeadersMax = 1000;
/**
 * An oversized body is drained up to this multiple of its limit, so HTTP/2 clients see the error.
 */
export const bodyDrainRatio = 16;
/** Unacknowledged record bytes of one NDJSON stream, above which reading pauses. */
export const streamBytesInFlightMax = 4 * 1024 * 1024;
/** Unacknowledged lines of one NDJSON stream. */
export const streamLinesInFlightMax = 50_000;
/** Records in one HTTP response. */
export const httpRecordsMax = 10_000;
/** Records that one request receives from a queue, or acknowledges. */
export const httpReceiptsMax = 500;
/** Partitions that one HTTP consumer reads. Their offsets must fit in a header. */
export const httpPartitionsMax = 500;
/** Longest HTTP long poll. */
export const httpWaitMsMax = 60_000;
/** Longest lease on the records of an HTTP group poll. */
export const httpLeaseMsMax = 300_000;
/** Items in one page of a listing. */
export const httpPageMax = 1000;
/** Topics per page. */
export const httpTopicPageMax = 20_000;
/** Keep-alive interval of an idle event stream. */
export const eventPingMs = 15_000;
/** One fetch of the newest records of a topic, for all of its subscribers. */
export const sharedFetchBytes = 1024 * 1024;
/** How long such a page stays, and how many do. That lets a long poll return for the next one. */
export const sharedPageMs = 2000;
export const sharedPagesMax = 256;
/** Of the key that a read or a link selects. It must fit in a URL. */
export const keyCharsMax = 1024;
/** The maximum is that of a presigned URL of S3. */
export const linkLifetimeMs = { default: 3_600_000, max: 7 * 86_400_000 } as const;
/** After this many bytes of old records, a link's stream ends, and its client must reconnect. */
export const linkScanBytesMax = 64 * 1024 * 1024;
/** A request for a page of one key ends after it has scanned this much, or for this long. */
export const keyScanMax = { bytes: 64 * 1024 * 1024, ms: 2000 } as const;
/** Size of an RPC message (gRPC's default). */
export const rpcBytesMax = 4 * 1024 * 1024;
/** Records plus headers per RPC message. Each one allocates an object. */
export const rpcElementsMax = 30_000;
/** Fields and list entries of an RPC Produce, at any depth. */
export const rpcFieldsMax = 120_000;
/** The same for other RPC requests, whose only list has topic names. */
export const rpcTopicsMax = 20_000;
/** A client's side of a mutual TLS handshake. Crafted certificates of this size take about 0.1 s to verify. */
export const tlsHandshakeBytesMax = 16 * 1024;
/** Concurrent calls per gRPC connection. A consumer may open a stream for each of 1,000 partitions. */
export const grpcCallsMax = 2000;
assert(jsonBytesMax < batchBytesMax, "the record of a JSON body fits in a batch");

/** Consecutive missed heartbeats after which a node is fenced. */
export const missedHeartbeatsMax = 5;
/** The longest heartbeat timeout of a node that has paused, and how long after a pause it applies. */
export const pausedTimeoutMsMax = 3000;
/** A leader that needs every online replica resigns only after a failed one would have been fenced. */
export const tightQuorumResignAfterMs = pausedTimeoutMsMax + leaderResignAfterMs;
export const pauseMemoryMs = 300_000;
/**
 * Election timeouts without contact after which a node reports that it has no controller. An
 * election normally takes one or two.
 */
export const leaderlessTimeoutsMax = 6;
/** A data thread that makes no progress for this long is hung, and its partitions fail over. */
export const dataThreadHangMs = 2000;
/** Work stops counting as progress after this long without a tick: it may be an endless loop. */
export const dataThreadBusyMsMax = 30_000;
/** A disk is slow if an operation waits this long, plus the time for its bytes at this rate. */
export const diskSlowMs = 1000;
export const diskBytesPerMsMin = 32 * 1024;
/** A slow disk is impaired if it waits this many times longer than most other disks. */
export const diskSlowFactor = 4;
/** How long an impaired disk must be fast to count as recovered. It doubles with each relapse. */
export const diskRecoveryMsMin = 10_000;
/** After an operation has been pending for this long, requests stop waiting for the disk. */
export const diskStallMs = 5000;
/** A peer is silent on the replication port after it has missed this many pings in a row. */
export const peerProbeIntervalMs = 500;
export const peerProbeMissesMax = 4;
/** How long the reports must agree before a node counts as isolated, and as connected again. */
export const isolationHoldMs = { start: 1000, end: 5000 } as const;
/** How long a fenced node must send heartbeats before it is unfenced. */
export const rejoinHoldMs = 1000;
/** Delay before an unfenced node regains leadership. It doubles each time the node flaps. */
export const leadershipBackoffMsMin = 1000;
export const leadershipBackoffMsMax = 600_000;
/** Being fenced this soon after being unfenced counts as flapping. */
export const flapWindowMs = 600_000;
/** Retry interval for the controller's proposals about a node. */
export const proposalRetryMs = 500;
/** A voter that is offline for this long is replaced by a live node. */
export const voterReplaceAfterMs = 60_000;
/** The most nodes that `server.nodes` runs on one machine. */
export const machineNodesMax = 16;
/** How often a node without a controller announces itself to its peers. */
export const announceIntervalMs = 100;
/** A node that keeps announcing itself to the controller for this long cannot receive from it. */
export const announcingMsMax = 1000;
/** Largest frame accepted from a peer before the handshake completes. */
export const peerHelloBytesMax = 256;
/** The old and the new secret, during a rotation. */
export const clusterSecretsMax = 2;
/** Timeout for connecting to a peer, and for the handshake. */
export const peerHandshakeMs = 5000;
/** A peer connection that accepts no data for this long is reconnected. */
export const peerWriteTimeoutMs = 5000;
/** Idle time after which TCP keep-alive probes a peer connection. */
export const peerIdleMsMax = 10_000;
/**
 * Unauthenticated peer connections. A new one evicts the oldest of the address with the most, not
 * counting four for the address of each peer.
 */
export const peerUnauthenticatedMax = 64;
/** One frame between two nodes: the largest batch, or many smaller messages. */
export const peerFrameBytesMax = batchBytesMax + 1024 * 1024;
/** Acknowledgments, pings and cancellations of up to this size can use a send buffer's reserve. */
export const peerSmallFrameBytesMax = 1024;
/** Bytes queued for one peer. Further frames are dropped. */
export const peerBacklogBytesMax = 128 * 1024 * 1024;
/** Initial and maximum backoff for reconnecting to a peer. */
export const peerReconnectMsMin = 20;
export const peerReconnectMsMax = 1000;
/** Maximum backoff for checking that a bootstrap address still leads to this node itself. */
export const ownAddressCheckMsMax = 30_000;
/** Requests in flight to one peer; further requests fail as `busy`. */
export const peerRequestsMax = 8192;
/** Consecutive pings, one per second, that a peer may miss before its requests fail. */
export const peerPingsMissedMax = 4;

assert(repairOffsetsMax * 24 < peerFrameBytesMax, "a digest must fit in a peer frame");
assert(peerFrameBytesMax < peerBacklogBytesMax, "the largest frame must fit in a peer queue");

/** A deferred Produce request up to this size needs a time slice again after it waited for the disk. */
export const smallRequestBytesMax = 16 * 1024;
/** One encoded metadata command. */
export const commandBytesMax = 8 * 1024 * 1024;

/**
 * The highest end offset of a mirrored batch, which can skip offsets. The rest of the range is for
 * appends that check no limit, such as transaction markers and dead letters.
 */
export const mirroredEndMax = 2 ** 52;

/**
 * A leader epoch is an int32. From this one on, clients cannot move a partition, which starts an epoch
 * with each request. Failovers and the rate-limited config changes use the rest.
 */
export const movableLeaderEpochMax = 2 ** 30;

/** The epoch of a consumer or share group is an int32. It stays at this value once it gets there. */
export const groupEpochMax = 0x7fffffff;
/** From this epoch on, members cannot join or change. Departures and topic changes use the rest. */
export const groupJoinEpochMax = groupEpochMax - 2 ** 24;

/** The locks of a share group in one partition, even to complete a batch. */
export const shareLocksMax = 10_000;
/** Records in backoff in one partition that do not count as locks. One save can rewrite them all (ADR 235). */
export const shareBackoffsMax = 120_000;
/** The state of one partition with all its backoffs and outcomes, as another cluster has exported it. */
export const shareStateBytesMax = 32 * 1024 * 1024;
/** Dead letters in one batch. */
export const deadLettersPerBatchMax = 500;
/** A worker's error in a dead letter. A longer one is abbreviated. */
export const deadLetterMessageCharsMax = 1000;
/** For the headers of a dead letter, and the record's own, which are estimated generously. */
export const deadLetterRoomBytes = 128 * 1024;

/** Whether the UTF-8 encoding of `text` fits in a protocol string. */
export function fitsInString(text: string): boolean {
  return (
    text.length * 3 <= stringBytesMax || new TextEncoder().encode(text).length <= stringBytesMax
  );
}

/** How long deleted records may stay in files. Each interval can rewrite the segments that hold some. */
export const erasureIntervalMs = { min: 10_000, default: 7 * 86_400_000 } as const;
