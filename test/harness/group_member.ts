// A member for tests that need a consumer group that is not empty.

import type { Client } from "../../src/client/client.ts";

/** Joins a consumer group with a member that gets partitions, and handles no record until it leaves. */
export async function joinGroup(
  client: Client,
  group: string,
  topic: string,
): Promise<AsyncDisposable> {
  const stopping = new AbortController();
  const assigned = Promise.withResolvers<void>();
  const leaving = Promise.withResolvers<void>();
  const done = client.topic(topic).consume(group, () => {}, {
    signal: stopping.signal,
    onAssigned: () => (assigned.resolve(), leaving.promise),
  });
  await Promise.race([assigned.promise, done]);
  return { [Symbol.asyncDispose]: () => (stopping.abort(), leaving.resolve(), done) };
}
