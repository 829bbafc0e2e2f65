// CreateTopics (19), v2-7. Topics succeed or fail independently. v5+ returns each topic's partition
// count, replication factor and configs, also with validate_only.
//
// Errors per topic: REQUEST_TIMED_OUT, INVALID_TOPIC_EXCEPTION, TOPIC_ALREADY_EXISTS,
// INVALID_PARTITIONS, INVALID_REPLICATION_FACTOR, INVALID_REPLICA_ASSIGNMENT, INVALID_CONFIG,
// INVALID_REQUEST (duplicate or reserved name, or counts together with an assignment),
// POLICY_VIOLATION (too many partitions or bytes).

import type {
  CreateTopicsRequest,
  CreateTopicsResponse,
} from "../../../../proto/kafka/19_create_topics.ts";
import type {
  CreatedTopic,
  TopicToCreate,
  CommandResult,
} from "../../../contracts/host/commands.ts";
import { truncateMessage, ErrorCode } from "../../../base/error_code.ts";
import { noTopicId } from "../../../base/ids.ts";
import { warnedResourcesMax } from "../../../limits/limits.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { coordinatorTopic } from "../../metadata/metadata.ts";
import { duplicatesOf, warnAboutNewTopic } from "./admin.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { type EntryOptions, topicEntries } from "./config_entries.ts";

type RequestTopic = CreateTopicsRequest["topics"][number];
type TopicResponse = CreateTopicsResponse["topics"][number];

/** Reserved for Kafka's metadata log. */
const metadataTopic = "__cluster_metadata";

function handle(broker: Broker, call: Call<CreateTopicsRequest, CreateTopicsResponse>): void {
  const { topics, validateOnly } = call.request;
  const duplicates = duplicatesOf(topics.map((topic) => topic.name));
  const errors = new Map<string, TopicResponse>();
  const requested: TopicToCreate[] = [];
  const tooLarge = broker.access.checkAuditSize(call);
  for (const topic of topics) {
    const error =
      validateName(topic.name, duplicates) ??
      broker.access.check(call, "Topic", topic.name) ??
      tooLarge;
    if (error === null) requested.push(toCoordinatorTopic(broker, topic) ?? toCreate(topic));
    else errors.set(topic.name, errorResponse(topic.name, error));
  }
  const reply = (responses: readonly TopicResponse[]): void => {
    broker.reply(call, { throttleTimeMs: 0, topics: [...errors.values(), ...responses] });
  };
  if (requested.length === 0) return reply([]);
  const isLoggedIn = broker.access.watchLogin(call);
  broker.clientProposals.propose(
    call,
    { kind: "create-topics", topics: requested, validateOnly },
    (outcome) => {
      if (outcome.kind === "rejected")
        return reply(requested.map(({ name }) => errorResponse(name, outcome.result)));
      for (const [i, created] of outcome.topics.slice(0, warnedResourcesMax).entries())
        warnAboutNewTopic(broker, created, overridesOf(requested[i]));
      const options: EntryOptions = {
        keys: new Set(),
        synonyms: false,
        documentation: false,
        defaults: new Map(),
      };
      // The result of a write reaches a client whose login has ended, but the configs must not.
      const canDescribe = (name: string): boolean =>
        isLoggedIn() && broker.image.authorizer.isAllowed(call, "DescribeConfigs", "Topic", name);
      reply(
        outcome.topics.map((created, i) =>
          topicResponse(broker, canDescribe, created, requested[i], options),
        ),
      );
    },
  );
}

function validateName(name: string, duplicates: ReadonlySet<string>): CommandResult | null {
  if (duplicates.has(name))
    return { code: ErrorCode.INVALID_REQUEST, message: "duplicate topic name in the request" };
  if (name === metadataTopic) {
    return {
      code: ErrorCode.INVALID_REQUEST,
      message: `${metadataTopic} is a reserved topic name`,
    };
  }
  return null;
}

/** Such a topic can never be deleted or grow, so a client can create it only as its coordinator would. */
function toCoordinatorTopic({ image }: Broker, topic: RequestTopic): TopicToCreate | null {
  if (!["__consumer_offsets", "__transaction_state"].includes(topic.name)) return null;
  const standard = coordinatorTopic(image, topic.name);
  const configs = overridesOf(standard);
  const isStandard =
    [-1, standard.partitions].includes(topic.numPartitions) &&
    [-1, standard.replicationFactor].includes(topic.replicationFactor) &&
    topic.assignments.length === 0 &&
    topic.configs.every(({ name, value }) => configs.get(name) === value);
  return isStandard ? standard : null;
}

function toCreate(topic: RequestTopic): TopicToCreate {
  return {
    name: topic.name,
    partitions: topic.numPartitions,
    replicationFactor: topic.replicationFactor,
    assignments: topic.assignments.map((each) => ({
      partition: each.partitionIndex,
      nodes: each.brokerIds,
    })),
    configs: topic.configs,
    internal: false,
  };
}

function errorResponse(name: string, error: CommandResult): TopicResponse {
  return {
    name,
    topicId: noTopicId,
    errorCode: error.code,
    errorMessage: truncateMessage(error.message),
    topicConfigErrorCode: ErrorCode.NONE,
    numPartitions: -1,
    replicationFactor: -1,
    configs: [],
  };
}

function overridesOf(topic: TopicToCreate | undefined): Map<string, string> {
  return new Map(topic?.configs.map(({ name, value }) => [name, value ?? ""]));
}

function topicResponse(
  broker: Broker,
  canDescribe: (name: string) => boolean,
  created: CreatedTopic,
  requested: TopicToCreate | undefined,
  options: EntryOptions,
): TopicResponse {
  if (created.code !== ErrorCode.NONE) return errorResponse(created.name, created);
  const overrides = overridesOf(requested);
  if (!canDescribe(created.name))
    return {
      ...errorResponse(created.name, created),
      topicId: created.id ?? noTopicId,
      topicConfigErrorCode: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    };
  const entries = topicEntries(broker.image.configs, overrides, options);
  return {
    name: created.name,
    topicId: created.id ?? noTopicId,
    errorCode: ErrorCode.NONE,
    errorMessage: null,
    topicConfigErrorCode: ErrorCode.NONE,
    numPartitions: created.partitions,
    replicationFactor: created.replicationFactor,
    configs: entries.map((entry) => {
      const value = overrides.get(entry.name);
      return value === undefined ? entry : { ...entry, value };
    }),
  };
}

export const createTopics = defineHandler("CreateTopics", handle);
