// ShareFetch (78), v1-2: applies acknowledgments, then acquires records from the partitions of a share
// session (KIP-932). It checks neither membership nor assignment, as in Kafka. v2 adds the record limit
// mode and renewal. queue/fetch reads and waits.
//
// Errors: INVALID_REQUEST, SHARE_SESSION_NOT_FOUND,
// INVALID_SHARE_SESSION_EPOCH, SHARE_SESSION_LIMIT_REACHED (after max_wait_ms).
// Per partition: UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER (also if the group's
// coordinator is unavailable), GROUP_ID_NOT_FOUND (a group of another type), KAFKA_STORAGE_ERROR,
// CORRUPT_MESSAGE, INVALID_CONFIG (an ordered group, and a topic whose keys can be in any partition), and
// for acknowledgments those of ShareAcknowledge.

import type {
  ShareFetchRequest as Request,
  ShareFetchResponse as Response,
} from "../../../../proto/kafka/78_share_fetch.ts";
import { noBytes } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { PartitionIndex, TopicId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { AcquireMode, ShareSessionEpoch } from "../../../contracts/log/share.ts";
import type { ApiError } from "../access/access.ts";
import { type Broker, defineHandler } from "../broker.ts";
import {
  type Acknowledged,
  type FetchedPartition,
  type OnFetched,
  partitionKey,
  timeoutMs,
} from "../../queue/queue.ts";
import { endpointsOf } from "./leader_hints.ts";
import { hasTooManyPartitions } from "./session_requests.ts";
import { enterSession, hintsIn, leaderOf } from "./share_requests.ts";

type FetchCall = Call<Request, Response>;

/** A delayed response outlives its connection, so it cannot wait as long as a fetch. */
const rejectionDelayMsMax = 2000;

function handle(broker: Broker, call: FetchCall): void {
  const { request } = call;
  const { shares } = broker;
  const session = enterSession(broker, call, validate(request));
  if ("errorCode" in session) return reject(broker, call, session);
  session.keepsLocks = request.keepsLocks;
  const isClosing = request.shareSessionEpoch === ShareSessionEpoch.close;
  if (!isClosing && hasTooManyPartitions(broker, request)) {
    shares.sessions.close([session]);
    return reject(broker, call, {
      errorCode: ErrorCode.SHARE_SESSION_LIMIT_REACHED,
      errorMessage: "The request has far more partitions than the cluster; refresh the metadata.",
    });
  }
  // A waiting fetch would keep the forgotten partitions after their charge has ended.
  if (request.forgottenTopicsData.length > 0) session.cancelFetch?.();
  // A closing session is not charged, and lasts until its acknowledgments are applied.
  for (const { topicId, partitions } of isClosing ? [] : request.topics)
    for (const { partitionIndex } of partitions) session.add(topicId, partitionIndex);
  for (const { topicId, partitions } of request.forgottenTopicsData)
    for (const partition of partitions) session.forget(partitionKey(topicId, partition));
  if (!isClosing && !shares.sessions.charge(call, session))
    return reject(broker, call, {
      errorCode: ErrorCode.SHARE_SESSION_LIMIT_REACHED,
      errorMessage: `The node has no room for a share session with ${session.partitions.size} partitions; subscribe to fewer topics or raise server.memory_limit.`,
    });
  const startedAt = broker.now;
  const reply: OnFetched = (acknowledged, fetched, hasWaited) => {
    // Stored locks begin before their save.
    const waitedMs = request.keepsLocks ? Math.max(0, broker.now - startedAt - timeoutMs) : 0;
    broker.reply(call, { ...responseOf(broker, call, acknowledged, fetched), waitedMs }, hasWaited);
    if (session.isTemporary) shares.sessions.close([session]);
  };
  shares.acknowledgeAndFetch(call, session, reply);
}

/** Returns the reason why the request is invalid, or null. */
function validate(request: Request): string | null {
  const { maxWaitMs, minBytes, maxBytes, maxRecords, shareAcquireMode } = request;
  if (request.isRenewAck && [maxWaitMs, minBytes, maxBytes, maxRecords].some((each) => each !== 0))
    return "With IsRenewAck, the limits for time, bytes and records must be 0.";
  if (!Object.values<number>(AcquireMode).includes(shareAcquireMode))
    return `Acquire mode ${shareAcquireMode} is unknown.`;
  const { open, sessionless } = ShareSessionEpoch;
  const isEarly =
    (request.shareSessionEpoch === open || request.shareSessionEpoch === sessionless) &&
    request.topics.some(({ partitions }) =>
      partitions.some(({ acknowledgementBatches }) => acknowledgementBatches.length > 0),
    );
  return isEarly ? "A fetch can acknowledge records only in an open share session." : null;
}

function reject(broker: Broker, call: FetchCall, error: ApiError): void {
  const response = {
    ...error,
    throttleTimeMs: 0,
    acquisitionLockTimeoutMs: 0,
    responses: [],
    nodeEndpoints: [],
    isOrdered: false,
    isTracked: false,
    isLimited: false,
    isThrottled: false,
    waitedMs: 0,
  };
  if (error.errorCode !== ErrorCode.SHARE_SESSION_LIMIT_REACHED)
    return broker.reply(call, response);
  // Clients retry at once.
  const delayed = {
    deadline: broker.now + Math.min(call.request.maxWaitMs, rejectionDelayMsMax),
    expire(): void {
      broker.expiring.delete(delayed);
      broker.reply(call, response, true);
    },
  };
  broker.expiring.add(delayed);
}

/** Lists the partitions of the request, and those of the session that have records or an error. */
function responseOf(
  broker: Broker,
  call: FetchCall,
  acknowledged: ReadonlyMap<string, Acknowledged>,
  fetched: readonly FetchedPartition[],
): Omit<Response, "waitedMs"> {
  const byTopic = new Map<TopicId, Response["responses"][number]["partitions"][number][]>();
  const listed = new Set<string>();
  const add = (
    at: { topicId: TopicId; partition: PartitionIndex },
    part?: FetchedPartition,
  ): void => {
    const key = partitionKey(at.topicId, at.partition);
    if (listed.has(key)) return;
    listed.add(key);
    const { code = ErrorCode.NONE, message = null } = acknowledged.get(key) ?? {};
    const errorCode = part?.code ?? ErrorCode.NONE;
    const ranges = part?.acquisition?.ranges ?? [];
    const partitions = byTopic.get(at.topicId) ?? [];
    byTopic.set(at.topicId, partitions);
    partitions.push({
      partitionIndex: at.partition,
      errorCode,
      errorMessage: part?.message ?? null,
      acknowledgeErrorCode: code,
      acknowledgeErrorMessage: message,
      currentLeader: leaderOf(broker, at, errorCode, code),
      records: part?.acquisition?.records ?? noBytes,
      acquiredRecords: call.request.includeAbandoned
        ? ranges
        : ranges.map((range) => ({ ...range, wasAbandoned: false })),
    });
  };
  for (const part of fetched)
    if (part.code !== ErrorCode.NONE || part.acquisition?.ranges.length) add(part.source, part);
  for (const result of acknowledged.values()) add(result);
  const responses = Array.from(byTopic, ([topicId, partitions]) => ({ topicId, partitions }));
  const group = call.request.groupId ?? "";
  const rules = broker.shares.rulesOf(group);
  const isTracked = call.request.includeAbandoned && rules.isTracked;
  const hasLimit = rules.concurrency + rules.concurrencyPerKey + rules.rateLimitMax > 0;
  return {
    throttleTimeMs: 0,
    errorCode: ErrorCode.NONE,
    errorMessage: null,
    acquisitionLockTimeoutMs: rules.lockMs,
    responses,
    nodeEndpoints: endpointsOf(broker, call, hintsIn(responses)),
    isOrdered: call.request.includeAbandoned && broker.shares.awaitsOutcomes(group, fetched),
    isTracked,
    isLimited: call.request.includeAbandoned && (hasLimit || !rules.repeatsAfterCrash),
    isThrottled:
      isTracked &&
      rules.rateLimitMax > 0 &&
      !rules.isPaused &&
      [...broker.shares.loaded.inGroup(group)].some(
        ({ state }) => state?.tracked?.hasNext(rules) === true,
      ),
  };
}

export const shareFetch = defineHandler<Request, Response>("ShareFetch", handle);
