// Which topics can take dead letters, and what a topic needs before it gets the first one of a queue.

import { elementAt } from "../../base/arrays.ts";
import { ErrorCode, errorNameOf } from "../../base/error_code.ts";
import { type Steps, waitFor } from "../../base/steps.ts";
import { auditAutoCreation } from "../../contracts/access/auto_creation.ts";
import type { CommandResult, ConfigChange } from "../../contracts/host/commands.ts";
import { internalCaller } from "../../contracts/host/node_contract.ts";
import { QueueConfig } from "../../contracts/log/share.ts";
import {
  ConfigResource,
  listOf,
  schemasTopic,
  type Topic,
  validateTopicName,
} from "../metadata/metadata.ts";
import type { ShareHost } from "./share_host.ts";

const enableConfig = QueueConfig.acceptsDeadLetters;

/** Returns why no topic of this name can take dead letters, or null. */
export function validateDeadLetterName(image: ShareHost["image"], name: string): string | null {
  // Kafka accepts any text as the name. The other reasons repeat it, and are logged and kept.
  if (validateTopicName(name) !== null)
    return "errors.deadletterqueue.topic.name is not a valid topic name";
  if (name === schemasTopic) return `topic ${name} belongs to the schema registry`;
  const prefix = image.configs.brokerValue("errors.deadletterqueue.topic.name.prefix") ?? "";
  return name.startsWith(prefix) ? null : `the name of topic ${name} must start with "${prefix}"`;
}

/** Returns why the topic cannot take dead letters, or null. No ACL applies, so it has to opt in. */
export function validateDeadLetterTopic(image: ShareHost["image"], name: string): string | null {
  const misnamed = validateDeadLetterName(image, name);
  if (misnamed !== null) return misnamed;
  const creates = image.configs.brokerBoolean("errors.deadletterqueue.auto.create.topics.enable");
  const topic = image.topicByName(name);
  if (topic === undefined)
    return creates
      ? null
      : `topic ${name} does not exist; run "pyralog queue declare", or create it with ${enableConfig}=true and retention.ms=-1`;
  if (!topic.configs.acceptsDeadLetters) return `topic ${name} needs ${enableConfig}=true`;
  if (topic.isMirrored || topic.compacts || topic.internal)
    return `topic ${name} must not be compacted, mirrored or internal`;
  return null;
}

/** Returns the topic once it can take dead letters from `source`, or why it cannot. */
export function* openDeadLetterTopic(
  host: ShareHost,
  name: string,
  source: Topic,
  { group, owner }: { readonly group: string; readonly owner: string },
): Steps<Topic | string> {
  const { image } = host;
  const problem = validateDeadLetterTopic(image, name);
  if (problem !== null) return problem;
  const topic = image.topicByName(name);
  if (topic !== undefined)
    return (
      (yield* addSource(host, owner, topic, source)) ??
      (yield* followTiering(host, owner, topic, source)) ??
      topic
    );
  const configs = [{ name: enableConfig, value: "true" }];
  const layout = { partitions: -1, replicationFactor: -1, assignments: [] };
  const topics = [{ name, ...layout, configs, internal: false }];
  const command = { kind: "create-topics", topics, validateOnly: false } as const;
  // The write ends after the wait if its partition was dropped, but the topic is still created.
  const { code, message } = yield* waitFor<CommandResult>((done) =>
    host.clientProposals.proposeFor(owner, command, (outcome) => {
      const result = outcome.kind === "rejected" ? outcome.result : elementAt(outcome.topics, 0);
      const fields = { api: "ShareAcknowledge", group, createdTopic: name };
      auditAutoCreation(host.effects, internalCaller, fields, result);
      done(result);
    }),
  );
  return image.topicByName(name) === undefined
    ? `topic ${name} cannot be created: ${message ?? errorNameOf(code)}`
    : yield* openDeadLetterTopic(host, name, source, { group, owner });
}

/** The topics whose Deny ACLs cover the dead letters of a topic, which may hold dead letters itself. */
export function sourcesOf(image: ShareHost["image"], topic: string): string[] {
  return [topic, ...listOf(image.topicByName(topic)?.configs.deadLetterSources ?? "")];
}

/** Extends the Deny ACLs of `source` to its dead-letter topic (ADR 266). Returns null, or why it failed. */
export function* addSource(
  host: ShareHost,
  owner: string,
  topic: Topic,
  source: Topic,
): Steps<string | null> {
  const known = new Set(listOf(topic.configs.deadLetterSources));
  const value = sourcesOf(host.image, source.name)
    .filter((each) => !known.has(each))
    .join();
  if (value === "") return null;
  const name = QueueConfig.deadLetterSources;
  const failure = yield* alterTopic(host, owner, topic.name, [
    { name, operation: "append", value },
  ]);
  return failure && `${name} of topic ${topic.name} cannot be set: ${failure}`;
}

/** A restore from the bucket would otherwise have the job as finished, and lack its dead letter. */
function* followTiering(
  host: ShareHost,
  owner: string,
  topic: Topic,
  source: Topic,
): Steps<string | null> {
  const name = "remote.storage.enable";
  const isChosen = host.image.configs.of(ConfigResource.topic, topic.name).has(name);
  if (!source.configs.isTiered || topic.configs.isTiered || isChosen) return null;
  const failure = yield* alterTopic(host, owner, topic.name, [
    { name, operation: "set", value: "true" },
  ]);
  return failure && `${name} of topic ${topic.name} cannot be set: ${failure}`;
}

/** Changes a topic's configs without an ACL check. Returns null, or why it failed. */
export function* alterTopic(
  { clientProposals }: ShareHost,
  owner: string,
  name: string,
  operations: ConfigChange["operations"],
): Steps<string | null> {
  const changes = [{ resource: "topic", name, replace: false, operations } as const];
  const command = { kind: "alter-configs", changes, validateOnly: false } as const;
  const { code, message } = yield* waitFor<CommandResult>((done) =>
    clientProposals.proposeFor(owner, command, (outcome) =>
      done(outcome.kind === "rejected" ? outcome.result : elementAt(outcome.changes, 0)),
    ),
  );
  return code === ErrorCode.NONE ? null : (message ?? errorNameOf(code));
}
