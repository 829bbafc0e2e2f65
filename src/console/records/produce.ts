// Turns the fields of the produce form into a write.

import { decodeText } from "../../text/decode.ts";
import { request } from "../api/request.ts";
import { count, plural } from "../ui/format.ts";
import { type Fields, parsePairs } from "../ui/forms.tsx";
import { msOf } from "../../text/units.ts";

export const subjectPrefix = "subject:";

/** Unlike `crypto.randomUUID`, this also works without HTTPS. */
export function newKey(): string {
  return crypto.getRandomValues(new Uint32Array(4)).join("-");
}

/** Returns the JSON member for the key or value. JSON input is kept verbatim, with all its digits. */
function member(name: "key" | "value", field: Fields): string {
  const [format, text] = [field(`${name}Format`), field(name)];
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
  const [delay, id] = [field("delay").trim(), field("id")];
  if (delay === "" && id === "") return {};
  const delayMs = msOf(delay);
  if (delayMs === null) throw new Error("Give the delay with its unit, such as 30s, 10m or 3d.");
  return { delayMs, ...(id !== "" && { id }) };
}

/** The API encodes only a JSON list with a schema. */
async function importBody(file: File, hasSubject: boolean): Promise<Blob> {
  if (!hasSubject) return new Blob([file], { type: "application/x-ndjson" });
  const text = decodeText(new Uint8Array(await file.arrayBuffer()), file.name);
  const lines = text.split("\n").filter((line) => line.trim() !== "");
  return new Blob([`{"records":[${lines.join(",")}]}`], { type: "application/json" });
}

/**
 * Returns what to tell the user. Rejects if any record has failed. A repeat with the same
 * `idempotencyKey` stores nothing, except for a file without a subject, which is streamed.
 */
export async function produce(
  topic: string,
  field: Fields,
  file: File | undefined,
  idempotencyKey = newKey(),
): Promise<string> {
  const subjectOf = (name: string) => field(name).split(subjectPrefix).slice(1).join(subjectPrefix);
  const [keySubject, valueSubject] = [subjectOf("keyFormat"), subjectOf("valueFormat")];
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
  const headers = JSON.stringify(
    parsePairs(field("headers")).map(([key, value]) => ({ key, value })),
  );
  const body = file
    ? await importBody(file, keySubject !== "" || valueSubject !== "")
    : new Blob([`{${member("key", field)},${member("value", field)},"headers":${headers}}`], {
        type: "application/json",
      });
  const result = await request(
    "POST /v1/topics/:topic/records",
    { params: { topic }, query, body },
    null,
    body.type === "application/json" ? { "idempotency-key": idempotencyKey } : {},
  );
  if (result.delayed !== undefined)
    return `Delayed the record with the ID ${result.delayed[0]?.id}`;
  if (result.offsets !== undefined) {
    const failures = result.offsets.filter((each) => "problem" in each);
    if (file)
      return summarize(result.offsets.length, failures.length, failures[0]?.problem?.detail);
    const [first] = result.offsets;
    if (first === undefined || "problem" in first) throw new Error(first?.problem?.detail);
    return `Produced to partition ${first.partition} at offset ${first.offset}`;
  }
  const [failure] = result.problems ?? [];
  return summarize(
    result.lines ?? 0,
    result.failed ?? 0,
    `Line ${failure?.line}: ${failure?.problem.detail}`,
  );
}

function summarize(total: number, failed: number, reason = ""): string {
  const imported = `Imported ${plural(total - failed, "record")}`;
  if (failed === 0) return imported;
  throw new Error(`${imported}, but ${count(failed)} failed. ${reason}`);
}
