// Counts the waiting records and schedules of topics, which their offsets and sizes leave out.

import { type Client, KafkaError, UnreachableError } from "../client/client.ts";
import { delayTopicOf, targetOf } from "../contracts/log/delays.ts";

/** Returns a function that gives the count of each topic, or null if its delay topic is unavailable. */
export async function countWaiting(
  { admin }: Client,
  names: readonly string[],
): Promise<(name: string) => number | null> {
  const { topics } = await admin.cluster(names.map(delayTopicOf));
  const countOf = (target: string) =>
    admin.delays.describe(target).then(
      ({ count }) => count,
      (error: unknown) => {
        if (error instanceof KafkaError || error instanceof UnreachableError) return null;
        throw error;
      },
    );
  const entries = topics.map(async ({ name, partitions: [partition] }) => {
    const target = targetOf(name) ?? name;
    return [target, (partition?.leader ?? -1) < 0 ? null : await countOf(target)] as const;
  });
  const counts = new Map(await Promise.all(entries));
  return (name) => (counts.has(name) ? (counts.get(name) ?? null) : 0);
}
