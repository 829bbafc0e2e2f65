// Converts client, configuration and operating system errors into a CommandError. This module is
// loaded only on failure, because it imports the client library.

import {
  ConnectionRejectedError,
  CorruptBatchError,
  KafkaError,
  LoginRequiredError,
  TlsMismatchError,
  UnreachableError,
  UsageError,
} from "../client/client.ts";
import { targetOf } from "../contracts/log/delays.ts";
import { isNodeLimit, oversizedBatchCode } from "../contracts/operations/batch_limits.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { EncodingError } from "../text/decode.ts";

const inSyncAdvice =
  "not enough in-sync replicas: pyralog health · check min.insync.replicas: pyralog topic config NAME";

/** The suggested next step for each Kafka error. */
const advice: Readonly<Record<string, string>> = {
  TOPIC_ALREADY_EXISTS: "inspect it: pyralog topic describe NAME",
  INVALID_PARTITIONS: "the partition count can only be increased",
  INVALID_REPLICATION_FACTOR:
    "the replication factor cannot exceed the number of nodes: pyralog cluster",
  INVALID_TOPIC_EXCEPTION: "use letters, digits, '.', '_' and '-' (at most 249 characters)",
  INVALID_CONFIG: "list the configs: pyralog topic config NAME",
  MESSAGE_TOO_LARGE:
    "raise the topic's limit: pyralog topic config NAME --set max.message.bytes=BYTES",
  INVALID_TIMESTAMP:
    "correct the timestamp, or raise that config: pyralog topic config NAME --set CONFIG=VALUE",
  INVALID_REPLICA_ASSIGNMENT: "list enough existing nodes, each once: pyralog cluster",
  NON_EMPTY_GROUP: "stop its members first: pyralog group describe GROUP",
  GROUP_SUBSCRIBED_TO_TOPIC:
    "stop them or change their subscription first: pyralog group describe GROUP",
  UNKNOWN_MEMBER_ID: "stop its members first: pyralog group describe GROUP",
  TRANSACTIONAL_ID_NOT_FOUND: "list the transactional ids: pyralog txn list",
  OFFSET_OUT_OF_RANGE: "show the valid offsets: pyralog topic describe NAME",
  COORDINATOR_NOT_AVAILABLE: "check which nodes are reachable: pyralog doctor",
  REQUEST_TIMED_OUT: "check that a majority of the nodes is running: pyralog cluster",
  NOT_ENOUGH_REPLICAS: inSyncAdvice,
  NOT_ENOUGH_REPLICAS_AFTER_APPEND: inSyncAdvice,
  KAFKA_STORAGE_ERROR:
    "the node's disk is full or failing: check pyralog health and the node's log",
  CORRUPT_MESSAGE:
    "the node's log lists the corrupt offsets; to skip them: pyralog consume TOPIC --from OFFSET",
  SASL_AUTHENTICATION_FAILED:
    "check --username and --password-file, or the profile: pyralog profile list -o wide",
  UNSUPPORTED_SASL_MECHANISM:
    "select one with --sasl-mechanism, or use --token-file for OAUTHBEARER",
  ILLEGAL_SASL_STATE: "connect without --username, which a profile or PYRALOG_USER may also set",
  INVALID_TXN_STATE: "if consumers are stuck: pyralog txn list --hanging",
  RESOURCE_NOT_FOUND: "list the users: pyralog user list",
  INVALID_RECORD: "records in a compacted topic need a key: -k KEY",
};

const tlsAdvice: Readonly<Record<TlsMismatchError["problem"], string>> = {
  "only-tls": "add --tls, or --tls-ca FILE if the system does not trust the node's CA",
  "no-tls": "remove --tls and --tls-ca, which a profile may also set: pyralog profile list",
  "not-trusted": "add --tls-ca FILE with the node's certificate or its CA's",
};

const notFound = new Set([
  "UNKNOWN_TOPIC_OR_PARTITION",
  "UNKNOWN_TOPIC_ID",
  "TRANSACTIONAL_ID_NOT_FOUND",
  "GROUP_ID_NOT_FOUND",
  "INVALID_GROUP_ID",
  "RESOURCE_NOT_FOUND",
]);

function adviceFor({ codeName, subject, message }: KafkaError): string | null {
  // Kafka uses the same code for an invalid name and for an internal topic.
  if (codeName === "INVALID_TOPIC_EXCEPTION" && /^(topic )?__[\w.-]+(\/\d+)?$/.test(subject))
    return "this is an internal topic · to delete a group's offsets: pyralog group delete GROUP";
  if (codeName === "INVALID_CONFIG" && subject.startsWith("group "))
    return "list the configs: pyralog group config GROUP";
  if (codeName === "INVALID_CONFIG" && !subject.startsWith("topic "))
    return "list the configs: pyralog cluster config";
  if (codeName.endsWith("_AUTHORIZATION_FAILED"))
    return "an administrator can grant access: pyralog acl add --help";
  if (codeName === "INVALID_RECORD" && message.includes("schema ID"))
    return "encode the records: --schema SUBJECT or --key-schema SUBJECT";
  if (codeName === "INVALID_RECORD" && targetOf(subject) !== null && !message.includes("compacted"))
    return "the options of delays and schedules: pyralog produce --help";
  if (codeName === "MESSAGE_TOO_LARGE" && isNodeLimit(message))
    return "no topic config raises this limit · a node's setting takes effect when it restarts";
  if (codeName === "UNKNOWN_SERVER_ERROR" && message.includes("cannot be read"))
    return message.includes("server.memory_limit")
      ? "restart the nodes with that limit, or continue at a later offset"
      : `if the node logs "${oversizedBatchCode}", raise server.memory_limit as it says`;
  return advice[codeName] ?? null;
}

/** Returns null for an unexpected error, which is a bug. */
export function toCommandError(error: unknown): CommandError | null {
  if (error instanceof CommandError) return error;
  if (error instanceof EncodingError) return new CommandError(CommandExit.failed, error.message);
  if (error instanceof KafkaError) {
    if (error.codeName === "GROUP_ID_NOT_FOUND") {
      const next = error.subject.startsWith("queue ")
        ? "list the queues: pyralog queue list"
        : "list the groups: pyralog group list";
      const [, type] = /(is (not )?a share group); use another/.exec(error.message) ?? [];
      if (type !== undefined) {
        const remedy = "use another group, or add or remove --share";
        return new CommandError(CommandExit.rejected, `${error.subject} ${type}`, remedy);
      }
      return new CommandError(CommandExit.notFound, `${error.subject} does not exist`, next);
    }
    // The broker checks for a Write ACL on any topic before it hands out a producer ID.
    if (error.subject === "InitProducerId" && error.codeName === "CLUSTER_AUTHORIZATION_FAILED") {
      const message = "not authorized to produce: the user has no Write ACL on any topic";
      const next =
        "an administrator can grant access: pyralog acl add USER --producer --topic TOPIC";
      return new CommandError(CommandExit.rejected, message, next);
    }
    const code = notFound.has(error.codeName) ? CommandExit.notFound : CommandExit.rejected;
    return new CommandError(code, error.message, adviceFor(error));
  }
  if (error instanceof TlsMismatchError)
    return new CommandError(CommandExit.unreachable, error.message, tlsAdvice[error.problem]);
  if (error instanceof LoginRequiredError)
    return new CommandError(
      CommandExit.unreachable,
      error.message,
      error.missing === "login"
        ? "log in with --username and --password-file, or use --profile"
        : "pass a certificate with --tls-cert and --tls-key, or use --profile",
    );
  if (error instanceof ConnectionRejectedError)
    return new CommandError(
      CommandExit.unreachable,
      error.message,
      'close unused ones; the node logs the limit as "connection-closed" · behind a proxy, check that the node is running',
    );
  if (error instanceof UnreachableError) {
    const suggestion = advice[error.lastError ?? ""];
    if (suggestion !== undefined)
      return new CommandError(CommandExit.rejected, error.message, suggestion);
    const next = "check the connection: pyralog doctor · or use another address: -b HOST:PORT";
    return new CommandError(CommandExit.unreachable, error.message, next);
  }
  if (error instanceof UsageError) return new CommandError(CommandExit.usage, error.message);
  if (error instanceof CorruptBatchError) {
    const next = "check the node's log; to skip the batch: pyralog consume TOPIC --from OFFSET";
    return new CommandError(CommandExit.failed, error.message, next);
  }
  // An operating system error, whose message already names the file.
  if (error instanceof Error && "syscall" in error) {
    return new CommandError(CommandExit.failed, error.message);
  }
  // Matched by name, because the CLI does not import server code.
  if (error instanceof Error && error.name === "ConfigError") return usageError(error.message);
  return null;
}
