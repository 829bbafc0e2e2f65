// DeleteTopics (20), v1-6: deletes topics by name or (v6) by id. The response is sent once this
// node has applied the deletion.
//
// Errors per topic: UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, REQUEST_TIMED_OUT,
// INVALID_TOPIC_EXCEPTION (internal topic), INVALID_REQUEST (duplicate, not exactly one of name
// and id, or a topic that needs force), TOPIC_DELETION_DISABLED (INVALID_REQUEST before v3).

import type {
  DeleteTopicsRequest,
  DeleteTopicsResponse,
} from "../../../../proto/kafka/20_delete_topics.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { truncateMessage, ErrorCode } from "../../../base/error_code.ts";
import { noTopicId, type TopicId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { findDeletionProblem } from "../../../contracts/log/internal_topics.ts";
import { duplicatesOf, mergeResults } from "./admin.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { PairSet } from "./partition_set.ts";

type TopicResponse = DeleteTopicsResponse["responses"][number];

interface RequestTopic {
  readonly name: string | null;
  readonly id: TopicId;
}

const namesOnlyUntil = 5;
const deletionDisabledSince = 3;

function handle(broker: Broker, call: Call<DeleteTopicsRequest, DeleteTopicsResponse>): void {
  const { request, version } = call;
  const requested: RequestTopic[] =
    version <= namesOnlyUntil
      ? request.topicNames.map((name) => ({ name, id: noTopicId }))
      : request.topics.map((topic) => ({ name: topic.name, id: topic.topicId }));
  const resolved = distinct(resolve(broker, call, requested));
  const reply = (results: readonly CommandResult[]): void => {
    const responses = resolved.map((topic, i) => topicResponse(topic, results[i]));
    broker.reply(call, { throttleTimeMs: 0, responses });
  };
  if (!broker.image.configs.brokerBoolean("delete.topic.enable")) {
    const code =
      version < deletionDisabledSince
        ? ErrorCode.INVALID_REQUEST
        : ErrorCode.TOPIC_DELETION_DISABLED;
    return reply(resolved.map(() => ({ code, message: "delete.topic.enable is false" })));
  }
  const errors = resolved.map(
    ({ name, error }) => error ?? (request.force ? null : checkUnforced(name)),
  );
  const topics = resolved.filter((_, i) => errors[i] === null).map((topic) => topic.id);
  if (topics.length === 0) return reply(mergeResults(errors, []));
  broker.clientProposals.propose(call, { kind: "delete-topics", topics }, (outcome) => {
    const results = outcome.kind === "rejected" ? topics.map(() => outcome.result) : outcome.topics;
    reply(mergeResults(errors, results));
  });
}

function checkUnforced(name: string | null): CommandResult | null {
  const problem = findDeletionProblem(name ?? "");
  if (problem === null) return null;
  const message = `${problem}; to accept that, run "pyralog topic delete ${name} --force"`;
  return { code: ErrorCode.INVALID_REQUEST, message };
}

interface Resolved extends RequestTopic {
  /** Null if the deletion is valid and will be proposed. */
  readonly error: CommandResult | null;
}

function resolve(broker: Broker, call: Call, requested: readonly RequestTopic[]): Resolved[] {
  const names = requested
    .map((each) => (each.id === noTopicId ? each.name : null))
    .filter((name) => name !== null);
  const duplicateNames = duplicatesOf(names);
  const wellFormed = requested.filter((each) => (each.name === null) !== (each.id === noTopicId));
  const duplicateIds = duplicatesOf(
    wellFormed
      .filter(({ name }) => name === null || canDescribe(broker, call, name))
      .map((each) => idOf(broker, each))
      .filter((id) => id !== noTopicId),
  );
  return requested.map((each) => resolveOne(broker, call, each, duplicateNames, duplicateIds));
}

/** Keeps one response for identical entries. */
function distinct(all: readonly Resolved[]): Resolved[] {
  const seen = new PairSet<TopicId, string | null>();
  return all.filter(({ name, id, error }) => {
    if (error?.code !== ErrorCode.INVALID_REQUEST || (name === null && id === noTopicId))
      return true;
    return seen.add(id, name);
  });
}

function idOf(broker: Broker, requested: RequestTopic): TopicId {
  if (requested.id !== noTopicId || requested.name === null) return requested.id;
  return broker.image.topicByName(requested.name)?.id ?? noTopicId;
}

function canDescribe({ access }: Broker, call: Call, name: string): boolean {
  return access.isAllowed(call, ["Describe", "Topic", name]);
}

function resolveOne(
  broker: Broker,
  call: Call,
  requested: RequestTopic,
  duplicateNames: ReadonlySet<string>,
  duplicateIds: ReadonlySet<TopicId>,
): Resolved {
  const reject = (code: number, message: string): Resolved => ({
    ...requested,
    error: { code, message },
  });
  const { name, id } = requested;
  const invalid = ErrorCode.INVALID_REQUEST;
  if (name === null && id === noTopicId)
    return reject(invalid, "specify a topic name or a topic id");
  if (name !== null && id !== noTopicId)
    return reject(invalid, "specify a topic name or a topic id, not both");
  if (name !== null && duplicateNames.has(name))
    return reject(invalid, "duplicate topic in the request");
  if (name !== null && !canDescribe(broker, call, name))
    return { ...requested, error: broker.access.deny(call, ["Describe", "Topic", name]) };
  if (duplicateIds.has(idOf(broker, requested)))
    return reject(invalid, "duplicate topic in the request");
  const topic = name === null ? broker.image.topicById(id) : broker.image.topicByName(name);
  if (topic === undefined)
    return name === null
      ? reject(ErrorCode.UNKNOWN_TOPIC_ID, `topic id ${id} does not exist`)
      : reject(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, `topic ${name} does not exist`);
  const denial = broker.access.check(call, "Topic", topic.name);
  if (denial === null) return { name: topic.name, id: topic.id, error: null };
  if (canDescribe(broker, call, topic.name)) return { name: topic.name, id, error: denial };
  return reject(denial.code, `${call.principal} is not authorized to Delete topic id ${id}`);
}

function topicResponse(topic: Resolved, error: CommandResult | undefined): TopicResponse {
  return {
    name: topic.name,
    topicId: topic.id,
    errorCode: error?.code ?? ErrorCode.NONE,
    errorMessage: truncateMessage(error?.message ?? null),
  };
}

export const deleteTopics = defineHandler("DeleteTopics", handle);
