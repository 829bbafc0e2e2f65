// Says what a trim or the deletion of a topic would remove, and what its export leaves out.

import { type Client, KafkaError, Time, UnreachableError } from "../client/client.ts";
import { holdsConfig, parseHolds } from "../contracts/operations/queue_holds.ts";
import { plural } from "../text/plural.ts";
import { printMessage } from "./terminal.ts";
import { countUsed } from "../contracts/operations/offset_gaps.ts";
import { gapsOf } from "../client/internal.ts";

interface Selection {
  readonly topic: string;
  readonly partitions: readonly number[];
  /** The records below this offset are removed. Infinite for all. */
  readonly before: number;
}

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

/** Returns such a text as "4 records", or "4 records, with 3 unfinished jobs of queue workers". */
async function describeLoss({ admin }: Client, { topic, partitions, before }: Selection) {
  const offsetsAt = (timestamp: number) =>
    admin.availableOffsets(partitions.map((partition) => ({ topic, partition, timestamp })));
  const [starts, ends] = await Promise.all([offsetsAt(Time.earliest), offsetsAt(Time.latest)]);
  const metadata = await admin.topic(topic);
  const logs = partitions.flatMap((partition, i) => {
    const start = starts[i]?.offset;
    const end = ends[i]?.offset;
    return start === undefined || end === undefined ? [] : [{ partition, start, end }];
  });
  const sum = (counts: readonly number[]) => counts.reduce((total, each) => total + each, 0);
  const removedFrom = (partition: number, offset: number, end: number) =>
    countUsed(gapsOf(metadata, partition), offset, Math.min(before, end));
  const records = plural(
    sum(logs.map(({ partition, start, end }) => removedFrom(partition, start, end))),
    "record",
  );
  const parts = [logs.length < partitions.length ? `at least ${records}` : records];
  for (const group of await queuesOf(admin, topic)) {
    const lags = (await admin.groups.lag(group)).filter((each) => each.topic === topic);
    // A queue that has not read a partition has all of its jobs before it.
    const counts = logs.map(({ partition, start, end }) => {
      const { offset, lag } = lags.find((each) => each.partition === partition) ?? {};
      return Math.min(lag ?? Infinity, removedFrom(partition, Math.max(offset ?? 0, start), end));
    });
    const bound = logs.some(({ end }) => before < end) ? "up to " : "";
    if (sum(counts) > 0)
      parts.push(`${bound}${plural(sum(counts), "unfinished job")} of queue ${group}`);
  }
  return parts.join(", with ");
}

/** The right to delete does not include the rights to count, so a count that fails is left out. */
export async function printLoss(client: Client, selection: Selection, suffix = ""): Promise<void> {
  try {
    printMessage(
      `${selection.topic}: this deletes ${await describeLoss(client, selection)}${suffix}`,
    );
  } catch (error) {
    if (!(error instanceof KafkaError || error instanceof UnreachableError)) throw error;
    printMessage(`${selection.topic}: cannot count what this deletes: ${error.message}`);
  }
}
