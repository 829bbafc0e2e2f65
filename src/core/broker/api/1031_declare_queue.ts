// DeclareQueue (1031), v0, a Pyralog extension: creates or updates a queue, and returns its settings. The
// group's coordinator serves it, and core/queue/declaration/plan.ts has the rules.
//
// Errors: coordinator errors, INVALID_GROUP_ID, INVALID_REQUEST (a group of another type), and those of
// CreateTopics, CreatePartitions and IncrementalAlterConfigs.

import type {
  DeclareQueueRequest as Request,
  DeclareQueueResponse as Response,
} from "../../../../proto/kafka/1031_declare_queue.ts";
import { ErrorCode, truncateMessage } from "../../../base/error_code.ts";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { warnAboutConfig } from "./admin.ts";
import { jobSettingsOf } from "./job_requests.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

const noSettings = {
  partitions: 0,
  attempts: 0,
  backoffMs: 0,
  maxBackoffMs: 0,
  deadLetterTopic: "",
  isHeld: false,
  isOrdered: false,
  allowsCompaction: false,
  isPaused: false,
  isTracked: false,
  isFair: false,
  concurrency: 0,
  concurrencyPerKey: 0,
  rateLimitMax: 0,
  rateLimitPerMs: 0,
  longRateLimitPerMs: 0,
  repeatsAfterCrash: true,
};

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId } = call.request;
  const reply = ({ code, message }: CommandResult): void =>
    broker.reply(call, {
      errorCode: code,
      errorMessage: truncateMessage(message),
      ...(code === ErrorCode.NONE ? settingsOf(broker, call.request) : noSettings),
    });
  const code = checkGroupId(groupId);
  if (code !== ErrorCode.NONE)
    return reply({ code, message: groupErrorOf(groupId, code).errorMessage });
  const tooLarge = broker.access.checkAuditSize(call);
  if (tooLarge !== null) return reply(tooLarge);
  broker.shares.declarations.declare(call, (result) => {
    const topic = broker.image.topicByName(call.request.topic);
    if (result.code === ErrorCode.NONE && topic !== undefined)
      for (const { name, value } of call.request.topicConfigs)
        warnAboutConfig(broker, topic.name, topic.replicationFactor, name, value);
    reply(result);
  });
}

function settingsOf({ image }: Broker, { groupId, topic: name }: Request): typeof noSettings {
  const rules = image.configs.shareRules(groupId);
  const topic = image.topicByName(name);
  return {
    partitions: topic?.slots.length ?? 0,
    attempts: rules.attempts,
    backoffMs: rules.backoffMs,
    maxBackoffMs: rules.backoffMsMax,
    deadLetterTopic: rules.deadLetterTopic,
    isHeld: topic?.holds.has(groupId) === true,
    isOrdered: rules.isOrdered,
    allowsCompaction: rules.allowsCompaction,
    ...jobSettingsOf(rules),
  };
}

export const declareQueue = defineHandler<Request, Response>("DeclareQueue", handle);
