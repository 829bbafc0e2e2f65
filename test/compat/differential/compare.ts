// Compares two responses field by field, after removing what two Kafka clusters would not agree on
// either: generated IDs, addresses, clock readings, human-readable text and the order of results.

import { describeBatches, describeTimestamp } from "./batches.ts";
import type { Exchange, Session } from "./session.ts";

interface FieldDifference {
  /** For example `/topics/orders/partitions/0/errorCode`. List elements are keyed by their name. */
  readonly path: string;
  /** Undefined if the field or element is missing. */
  readonly kafka: unknown;
  readonly pyralog: unknown;
  /** Kafka's error code in the closest structure around the field. */
  readonly errorCode: unknown;
}

/** Its `response` is Kafka's, unless only Pyralog has one. */
export interface Difference extends FieldDifference, Exchange {
  /** The command as it is printed: its name, then its arguments as JSON. */
  readonly command: string;
  /** All commands so far, one per line. */
  readonly history: string;
}

const ignoredFields = new Set(["errorMessage", "message", "documentation", "clusterId", "port"]);
const generatedIdFields = new Set(["topicId", "memberId", "leader", "producerId", "sessionId"]);
const absentIds = new Set<unknown>(["", -1, null, "A".repeat(22)]);
const keyFields = [
  "name",
  "topic",
  "topicName",
  "resourceName",
  "groupId",
  "transactionalId",
  "key",
  "topicId",
  "memberId",
  "partitionIndex",
  "partition",
  "index",
  "firstOffset",
  "producerId",
];
/** Lists in which the order has a meaning. */
const orderedLists = new Set(["synonyms", "batches", "contents", "recordErrors"]);

/** Numbers server-generated IDs in order of their first appearance. */
class Aliases extends Map<unknown, string> {}

function aliasOf(session: Session, id: unknown): unknown {
  if (absentIds.has(id)) return id;
  const aliases = session.state(Aliases);
  if (!aliases.has(id)) aliases.set(id, `id${aliases.size}`);
  return aliases.get(id);
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

export function normalize(session: Session, value: unknown, field = ""): unknown {
  if (field === "sessionId" && value === 0) return value;
  if (generatedIdFields.has(field)) return aliasOf(session, value);
  if (typeof value === "number" && /[tT]imestamp$|TimeMs$/.test(field))
    return describeTimestamp(session, value);
  if (typeof value === "string") return value.replaceAll(session.prefix, "$");
  if (value instanceof Uint8Array) {
    if (field === "records") return normalize(session, describeBatches(value), "batches");
    return `${value.length} bytes, hash ${Bun.hash.crc32(value)}`;
  }
  if (Array.isArray(value)) {
    const elements = value.map((element) => normalize(session, element));
    if (field === "partitions" && elements.every((each) => typeof each === "number"))
      elements.sort((a, b) => a - b);
    return orderedLists.has(field) ? elements : keyByName(elements);
  }
  if (!isObject(value)) return value;
  const fields: Record<string, unknown> = {};
  for (const name in value)
    if (!ignoredFields.has(name)) fields[name] = normalize(session, value[name], name);
  for (const aborted of Object.values(fields["abortedTransactions"] ?? {}))
    if (isObject(aborted))
      aborted["isUnstable"] = Number(aborted["firstOffset"]) >= Number(fields["lastStableOffset"]);
  return fields;
}

function keyByName(elements: readonly unknown[]): Record<string, unknown> {
  const keyed: Record<string, unknown> = {};
  for (const [index, element] of elements.entries()) {
    const names = isObject(element) ? keyFields.map((field) => element[field]) : [];
    const name = names.find((each) => each !== undefined && !absentIds.has(each));
    let key =
      typeof name === "string" || typeof name === "number"
        ? String(name)
        : isObject(element)
          ? ""
          : String(index);
    while (key in keyed) key += "'";
    keyed[key] = element;
  }
  return keyed;
}

/** Lists the fields in which two normalized values differ. An error code hides its siblings. */
export function diff(
  kafka: unknown,
  pyralog: unknown,
  path = "",
  errorCode?: unknown,
): FieldDifference[] {
  if (Bun.deepEquals(kafka, pyralog, true)) return [];
  if (!isObject(kafka) || !isObject(pyralog)) return [{ path, kafka, pyralog, errorCode }];
  const names =
    kafka["errorCode"] === pyralog["errorCode"]
      ? Object.keys({ ...kafka, ...pyralog })
      : ["errorCode"];
  return names.flatMap((name) =>
    diff(kafka[name], pyralog[name], `${path}/${name}`, kafka["errorCode"] ?? errorCode),
  );
}
