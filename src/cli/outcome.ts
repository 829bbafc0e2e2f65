// Errors of the client library, the server's configuration and the operating system as a command ends
// with them. What is none of these is a bug. Loads the client library, which not every command needs.

import {
  CorruptBatchError,
  KafkaError,
  TlsMismatch,
  Unreachable,
  WrongUse,
} from "../client/client.ts";
import { CommandError, CommandExit, usageError } from "./failure.ts";

const inSync =
  "too few copies are in sync: pyralog health · min.insync.replicas says how many: pyralog topic config NAME";

/** What to do about a refusal, by Kafka's name of it. */
const cures: Readonly<Record<string, string>> = {
  TOPIC_ALREADY_EXISTS: "look at it: pyralog topic describe NAME",
  INVALID_PARTITIONS: "partitions can only be added: ask for more than there are",
  INVALID_REPLICATION_FACTOR:
    "ask for as many copies as there are nodes, or fewer: pyralog cluster",
  INVALID_TOPIC_EXCEPTION: "use letters, digits, '.', '_' and '-', at most 249 of them",
  INVALID_CONFIG: "see what there is: pyralog topic config NAME",
  MESSAGE_TOO_LARGE:
    "raise the topic's limit: pyralog topic config NAME --set max.message.bytes=BYTES",
  INVALID_REPLICA_ASSIGNMENT: "name each node once, and such as there are: pyralog cluster",
  NON_EMPTY_GROUP: "stop its members first: pyralog group describe GROUP",
  UNKNOWN_MEMBER_ID: "stop its members first: pyralog group describe GROUP",
  OFFSET_OUT_OF_RANGE: "see which offsets there are: pyralog topic describe NAME",
  COORDINATOR_NOT_AVAILABLE: "see which nodes do not answer: pyralog doctor",
  REQUEST_TIMED_OUT: "see whether most of the nodes run: pyralog cluster",
  NOT_ENOUGH_REPLICAS: inSync,
  NOT_ENOUGH_REPLICAS_AFTER_APPEND: inSync,
  KAFKA_STORAGE_ERROR: "its disk takes no more, or fails: pyralog health · the node's log",
  CORRUPT_MESSAGE:
    "the node's log names the offsets that are lost; read on behind them: pyralog consume TOPIC --from OFFSET",
  INVALID_RECORD: "a compacted topic takes records with a key only: -k KEY",
};

const tlsCures: Readonly<Record<TlsMismatch["problem"], string>> = {
  "only-tls": "add --tls, or --tls-ca FILE where the system does not know its authority",
  "no-tls": "leave --tls and --tls-ca out; a profile may say them: pyralog profile list",
  "not-trusted": "add --tls-ca FILE: its certificate, or that of its authority",
};

const notFound = new Set(["UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "GROUP_ID_NOT_FOUND"]);

function cureOf({ codeName, subject }: KafkaError): string | null {
  // The same code says that a name cannot be, and that the cluster keeps a topic to itself.
  if (codeName === "INVALID_TOPIC_EXCEPTION" && /^(topic )?__[\w.-]+(\/\d+)?$/.test(subject))
    return "leave it to the cluster · to forget what a group has read: pyralog group delete GROUP";
  return cures[codeName] ?? null;
}

/** The error as a command ends with it; null: a bug. */
export function failureOf(error: unknown): CommandError | null {
  if (error instanceof CommandError) return error;
  if (error instanceof KafkaError) {
    if (error.codeName === "GROUP_ID_NOT_FOUND") {
      const next = "see which there are: pyralog group list";
      return new CommandError(CommandExit.notFound, `there is no ${error.subject}`, next);
    }
    const code = notFound.has(error.codeName) ? CommandExit.notFound : CommandExit.refused;
    return new CommandError(code, error.message, cureOf(error));
  }
  if (error instanceof TlsMismatch)
    return new CommandError(CommandExit.unreachable, error.message, tlsCures[error.problem]);
  if (error instanceof Unreachable) {
    const cure = cures[error.refusal ?? ""];
    if (cure !== undefined) return new CommandError(CommandExit.refused, error.message, cure);
    const next = "is a node running there? pyralog doctor · other address: -b HOST:PORT";
    return new CommandError(CommandExit.unreachable, error.message, next);
  }
  if (error instanceof WrongUse) return new CommandError(CommandExit.usage, error.message);
  if (error instanceof CorruptBatchError) {
    const next = "look at the node's log; read around it: pyralog consume TOPIC --from OFFSET";
    return new CommandError(CommandExit.failed, error.message, next);
  }
  // Of the operating system: its words name the file.
  if (error instanceof Error && "syscall" in error) {
    return new CommandError(CommandExit.failed, error.message);
  }
  // The server's, which reads configurations: known by its name, since no code of it is loaded here.
  if (error instanceof Error && error.name === "ConfigError") return usageError(error.message);
  return null;
}
