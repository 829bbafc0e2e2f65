// Says what a trim or the deletion of a topic would remove, and what its export leaves out.

import type { TopicLoss, Trim } from "../admin/admin.ts";
import { type Client, KafkaError, UnreachableError } from "../client/client.ts";
import { holdsConfig, parseHolds } from "../contracts/operations/queue_holds.ts";
import { type Format, printMessage, show } from "./terminal.ts";

async function queuesOf(admin: Client["admin"], topic: string): Promise<string[]> {
  const holds = (await admin.topicConfigs(topic)).find(({ name }) => name === holdsConfig);
  return [...parseHolds(holds?.value ?? "").keys()];
}

/** A user who may not describe the topic's configs gets no warning. */
export async function warnOfQueues({ admin }: Client, topic: string): Promise<void> {
  const queues = await queuesOf(admin, topic).catch((error: unknown) => {
    if (error instanceof KafkaError) return [];
    throw error;
  });
  for (const group of queues)
    printMessage(
      `pyralog: warning: an export does not say which jobs queue ${group} has finished; to move a queue, use "pyralog mirror"`,
    );
}

function printSummary({ topic, summary }: TopicLoss): void {
  for (const sentence of summary) printMessage(`${topic}: ${sentence}`);
}

/** The right to delete does not include the rights to count, so a count that fails is left out. */
export async function printLoss({ admin }: Client, topic: string, trim: Trim | null) {
  try {
    printSummary(await admin.previewLoss(topic, trim));
  } catch (error) {
    if (!(error instanceof KafkaError || error instanceof UnreachableError)) throw error;
    printMessage(`${topic}: cannot count what this deletes: ${error.message}`);
  }
}

/** `trim` is null for a deletion. */
export async function showDryRun(
  { admin }: Client,
  format: Format,
  topics: readonly string[],
  trim: Trim | null,
): Promise<void> {
  const losses: TopicLoss[] = [];
  for (const topic of topics) losses.push(await admin.previewLoss(topic, trim));
  for (const loss of losses) printSummary(loss);
  await show(format, losses, losses, [
    { header: "TOPIC", value: ({ topic }) => topic },
    { header: "LOST RECORDS", value: ({ lost }) => lost.records ?? "unknown" },
    { header: "KEPT RECORDS", value: ({ kept }) => kept.records ?? "unknown" },
  ]);
  printMessage("nothing was changed (--dry-run)");
}
