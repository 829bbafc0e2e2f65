// `pyralog topic erase` and `pyralog topic erasure`.

import { describeErasure, eraseKeys } from "../admin/admin.ts";
import { type Client, KafkaError } from "../client/client.ts";
import { erasureKeysMax } from "../contracts/operations/erasures.ts";
import { describeEncodedKeys, describeErasing, erasureStateMeanings } from "../text/erasures.ts";
import { plural } from "../text/plural.ts";
import { callApi, findHttpAddress } from "./cluster.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { type Target, withClient } from "./connect.ts";
import { toDisplayText } from "./record_printer.ts";
import { search } from "./search.ts";
import { confirm, type Format, printMessage, showOne } from "./terminal.ts";

interface KeyOptions {
  readonly key?: readonly string[];
  readonly keyBase64?: readonly string[];
}

function keysOf({ key = [], keyBase64 = [] }: KeyOptions): Uint8Array[] {
  const decode = (text: string): Uint8Array => {
    try {
      return Uint8Array.fromBase64(text);
    } catch {
      throw usageError(
        `--key-base64: "${text}" is not base64`,
        "for a key that is text, use --key",
      );
    }
  };
  return [...key.map((text) => Buffer.from(text)), ...keyBase64.map(decode)];
}

/** Only the HTTP API has the registry, and an erasure must also work without it. */
async function hasKeySchema(target: Target, topic: string): Promise<boolean> {
  const path = `/registry/subjects/${encodeURIComponent(topic)}-key/versions?deleted=true`;
  try {
    await callApi(target, await findHttpAddress(target), path);
    return true;
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    if (error.code !== CommandExit.notFound)
      printMessage(`warning: cannot check whether the keys have a schema: ${error.message}`);
    return false;
  }
}

/** Fails if the text of a key is not what the topic stores, and then names the stored forms. */
async function checkTextKeys(target: Target, topic: string, { key: texts = [] }: KeyOptions) {
  const [key] = texts;
  if (key === undefined || !(await hasKeySchema(target, topic))) return;
  const forms = new Set<string>();
  try {
    await search(target, [{ topic }], { key }, Infinity, async (_topic, _partition, records) => {
      for (const each of records) forms.add(`--key-base64 ${each.key?.toBase64()}`);
      return "";
    });
  } catch (error) {
    // An erasure needs no permission to read.
    if (!(error instanceof CommandError)) throw error;
  }
  const next =
    forms.size === 0 ? "pass them with --key-base64" : `for "${key}", use ${[...forms].join(" ")}`;
  throw usageError(describeEncodedKeys(topic), next);
}

/** A count of 0 shows a key that is misspelled, or that is stored in another encoding. */
async function printCount(
  client: Client,
  name: string,
  keys: readonly Uint8Array[],
  subject: string,
) {
  const topic = client.topic(name, { format: "bytes" });
  const countOf = async (key: Uint8Array) =>
    (await topic.read({ key, acceptPartial: true, acceptUnordered: true })).records.length;
  try {
    const total = (await Promise.all(keys.map(countOf))).reduce((sum, each) => sum + each, 0);
    printMessage(`${name} has ${plural(total, "record")} of ${subject}`);
  } catch (error) {
    // An erasure needs no permission to read.
    if (!(error instanceof KafkaError && error.codeName === "TOPIC_AUTHORIZATION_FAILED"))
      throw error;
  }
}

export async function erase(
  target: Target,
  topic: string,
  options: KeyOptions & { readonly yes?: boolean },
): Promise<void> {
  const keys = keysOf(options);
  const [first] = keys;
  if (first === undefined || keys.length > erasureKeysMax)
    throw usageError(`give 1 to ${erasureKeysMax} keys`, "add --key KEY for each");
  const subject =
    keys.length === 1 ? `the key "${toDisplayText(first)}"` : plural(keys.length, "key");
  const canceledCount = await withClient(
    target,
    async (client, notice) => {
      const host = client.erasureHost(topic);
      // A topic that cannot erase fails before the question.
      await describeErasure(host, first);
      notice.pause();
      await checkTextKeys(target, topic, options);
      if (options.yes !== true) {
        await printCount(client, topic, keys, subject);
        printMessage(describeErasing(topic));
      }
      await confirm(`Erase ${subject} in ${topic}?`, options.yes ?? false);
      return eraseKeys(host, keys);
    },
    { writes: true },
  );
  printMessage(
    `erased ${subject}, and canceled ${plural(canceledCount, "waiting record")}; to follow the removal, run: pyralog topic erasure ${topic} --key KEY`,
  );
}

export async function describe(target: Target, format: Format, topic: string, options: KeyOptions) {
  const [key, second] = keysOf(options);
  if (key === undefined || second !== undefined) throw usageError("give one key", "add --key KEY");
  const status = await withClient(target, (client) =>
    describeErasure(client.erasureHost(topic), key),
  );
  await checkTextKeys(target, topic, options);
  const timeOf = (ms: number | null) => (ms === null ? "-" : new Date(ms).toISOString());
  await showOne(format, status, [
    ["State", status.state],
    ["Meaning", erasureStateMeanings[status.state]],
    ["Waits for", status.waitsFor ?? "-"],
    ["Requested", timeOf(status.requestedAt)],
    ["Deadline", timeOf(status.deadline)],
  ]);
}
