// Turns the fields of the produce form into a write.

import { request } from "../api/request.ts";
import { localTime } from "../ui/format.ts";
import { type Fields, parsePairs } from "../ui/forms.tsx";
import { importFile } from "./import.ts";
import { msOf } from "../../text/units.ts";

export const subjectPrefix = "subject:";

/** Unlike `crypto.randomUUID`, this also works without HTTPS. */
export function newKey(): string {
  return crypto.getRandomValues(new Uint32Array(4)).join("-");
}

/** Returns the JSON member for the key or value. JSON input is kept verbatim, with all its digits. */
function member(name: "key" | "value", field: Fields): string {
  const format = field(`${name}Format`);
  const text = field(name);
  if (format === "null" || (name === "key" && text === "")) return `"${name}":null`;
  if (format === "base64") return `"${name}Base64":${JSON.stringify(text.trim())}`;
  const asString = `"${name}":${JSON.stringify(text)}`;
  if (format === "text") return asString;
  try {
    JSON.parse(text);
  } catch (cause) {
    if (format === "auto") return asString;
    throw new Error(`The ${name} is not valid JSON. ${String(cause)}`, { cause });
  }
  if (format.startsWith(subjectPrefix)) return `"${name}":${text}`;
  return name === "key" ? asString : `${asString},"valueEncoding":"text"`;
}

function delayOf(field: Fields) {
  const id = field("id") === "" ? {} : { id: field("id") };
  // The browser reads a date and time without a zone as local.
  if (field("when") === "time") return { deliverAt: new Date(field("time")).toISOString(), ...id };
  if (field("when") !== "delay") return {};
  const delayMs = msOf(field("delay"));
  if (delayMs === null) throw new Error("Give the delay with its unit, such as 30s, 1h30m or 1w.");
  return { delayMs, ...id };
}

/**
 * Returns what to tell the user. Rejects if any record has failed. A repeat with the same
 * `idempotencyKey` stores nothing, except for a file, which is streamed.
 */
export async function produce(
  topic: string,
  field: Fields,
  file: File | undefined,
  idempotencyKey = newKey(),
): Promise<string> {
  const subjectOf = (name: string) => field(name).split(subjectPrefix).slice(1).join(subjectPrefix);
  const keySubject = subjectOf("keyFormat");
  const valueSubject = subjectOf("valueFormat");
  const partition = field("partition");
  const isChoice = partition === "keep" || partition === "by-key";
  const query = {
    createTopic: false,
    ...delayOf(field),
    ...(isChoice
      ? ({ partitions: partition } as const)
      : partition !== "" && { partition: Number(partition) }),
    ...(keySubject !== "" && { keySubject }),
    ...(valueSubject !== "" && { valueSubject }),
  };
  if (file) return importFile(topic, file, query);
  const headers = JSON.stringify(
    parsePairs(field("headers")).map(([key, value]) => ({ key, value })),
  );
  const text = `{${member("key", field)},${member("value", field)},"headers":${headers}}`;
  const result = await request(
    "POST /v1/topics/:topic/records",
    { params: { topic }, query, body: new Blob([text], { type: "application/json" }) },
    null,
    { "idempotency-key": idempotencyKey },
  );
  const [delayed] = result.delayed ?? [];
  if (delayed !== undefined)
    return `The record ${delayed.id} waits until ${localTime(delayed.deliverAt ?? null)}`;
  const [first] = result.offsets ?? [];
  if (first === undefined || "problem" in first) throw new Error(first?.problem?.detail);
  return `Produced to partition ${first.partition} at offset ${first.offset}`;
}
