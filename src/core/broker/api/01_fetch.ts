// Fetch (1), v4-18: resolves the request's partitions, directly or through a session (KIP-227).
// fetch/fetches.ts reads, waits and responds. For a repeated partition the last entry wins, as in
// Kafka.
//
// Errors: FETCH_SESSION_ID_NOT_FOUND (also when the session outgrows the cache) and
// INVALID_FETCH_SESSION_EPOCH (also while the session has a fetch in flight).

import { fetchKeysMax } from "../../../contracts/operations/keys.ts";
import type { FetchRequest, FetchResponse } from "../../../../proto/kafka/01_fetch.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { noTopicId } from "../../../base/ids.ts";
import { topicNameMax } from "../../../limits/limits.ts";
import { partKey } from "../../../base/part_key.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { FetchPartition } from "../fetch/fetch_partition.ts";
import type { FetchSession } from "../fetch/fetch_sessions.ts";
import type { FetchCall } from "../fetch/fetch_job.ts";
import { hasTooManyPartitions } from "./session_requests.ts";

const topicIdsSince = 13;
/** Special session epochs (KIP-227). */
const sessionless = -1;
const newSession = 0;

function handle(broker: Broker, call: FetchCall): void {
  if (call.request.keys.length > fetchKeysMax)
    return reject(broker, call, ErrorCode.INVALID_REQUEST);
  const { sessionId, sessionEpoch } = call.request;
  const { fetches, now } = broker;
  const { sessions } = fetches;
  const isThrottled = call.quotaBytes === 0;
  const cached = sessions.get(sessionId);
  // Another principal's session would reveal its topics.
  const session = cached?.principal === call.principal ? cached : undefined;
  if (sessionEpoch === sessionless || sessionEpoch === newSession) {
    if (session !== undefined) sessions.close(sessionId);
    if (isThrottled) return fetches.start(call, [], null, false);
    const parts = partsOf(call);
    const opens = sessionEpoch === newSession && !hasTooManyPartitions(broker, call.request);
    const opened = opens ? sessions.open(call, parts, now) : null;
    return fetches.start(call, parts, opened, false);
  }
  if (session === undefined) return reject(broker, call, ErrorCode.FETCH_SESSION_ID_NOT_FOUND);
  // A client has one fetch in flight per session, and creates a new session after an error.
  if (session.epoch !== sessionEpoch || session.isBusy)
    return reject(broker, call, ErrorCode.INVALID_FETCH_SESSION_EPOCH);
  const fits = !hasTooManyPartitions(broker, call.request);
  if (!sessions.advance(session, now, (current) => fits && update(current, call)))
    return reject(broker, call, ErrorCode.FETCH_SESSION_ID_NOT_FOUND);
  if (session.parts.size === 0) {
    sessions.close(sessionId);
    return fetches.start(call, isThrottled ? [] : partsOf(call), null, false);
  }
  fetches.start(call, [], session, !isThrottled);
}

/** The request's partitions, without duplicates. */
function partsOf(call: FetchCall): FetchPartition[] {
  const byId = call.version >= topicIdsSince;
  const parts: FetchPartition[] = [];
  const topics = new Map<string, Map<number, FetchPartition>>();
  for (const topic of call.request.topics) {
    const key = byId ? topic.topicId : topic.topic;
    const byIndex = topics.get(key) ?? new Map<number, FetchPartition>();
    topics.set(key, byIndex);
    for (const source of topic.partitions) {
      let part = byIndex.get(source.partition);
      if (part === undefined) {
        part = new FetchPartition(topic.topic, byId ? topic.topicId : noTopicId, source.partition);
        byIndex.set(source.partition, part);
        parts.push(part);
      }
      updatePart(part, source);
    }
  }
  return parts;
}

type RequestPartition = FetchRequest["topics"][number]["partitions"][number];

function updatePart(part: FetchPartition, source: RequestPartition): void {
  part.fetchOffset = source.fetchOffset;
  part.bytesMax = Math.max(0, source.partitionMaxBytes);
  part.currentLeaderEpoch = source.currentLeaderEpoch;
  part.lastFetchedEpoch = source.lastFetchedEpoch;
}

/**
 * Applies an incremental fetch to its session. Returns false if a topic name is too long to cache.
 */
function update(session: FetchSession, call: FetchCall): boolean {
  const byId = call.version >= topicIdsSince;
  for (const topic of call.request.topics) {
    if (topic.topic.length > topicNameMax) return false;
    const id = byId ? topic.topicId : noTopicId;
    for (const source of topic.partitions) {
      const key = partKey(topic.topic, id, source.partition);
      let part = session.parts.get(key);
      if (part === undefined) {
        part = new FetchPartition(topic.topic, id, source.partition);
        session.add(part);
      } else session.activate(part);
      updatePart(part, source);
    }
  }
  for (const topic of call.request.forgottenTopicsData) {
    if (topic.topic.length > topicNameMax) continue;
    const id = byId ? topic.topicId : noTopicId;
    for (const partition of topic.partitions) session.forget(partKey(topic.topic, id, partition));
  }
  return true;
}

function reject(broker: Broker, call: FetchCall, code: number): void {
  broker.reply(call, {
    throttleTimeMs: 0,
    errorCode: code,
    sessionId: 0,
    responses: [],
    nodeEndpoints: [],
    skippedBytes: 0,
    wasAlwaysKeyed: false,
    keyHistory: null,
    isKeyed: false,
    keyStarts: [],
  });
}

export const fetchApi = defineHandler<FetchRequest, FetchResponse>("Fetch", handle);
