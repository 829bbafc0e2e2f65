// Kafka responds to a metadata change when the controller has committed it, which is before the
// broker has applied it. Pyralog responds after applying it, and the test holds it to that.

import { poll, type Session } from "./session.ts";

const marker = { resourceType: 16, resourceName: `differential-${crypto.randomUUID()}` };
let markerValue = 100;
let current: Promise<void> = Promise.resolve();
let next: Promise<void> | null = null;

/** Waits until Kafka's broker has applied every metadata change that was acknowledged so far. */
export async function awaitMetadata(session: Session): Promise<void> {
  if (session.target.name !== "kafka") return;
  // The broker publishes a delta to its metadata cache first and to its logs and coordinators
  // afterward, on one thread. A visible second marker proves that the first was fully published.
  await nextMarker(session);
  await nextMarker(session);
}

/** Concurrent sequences share a marker, provided that it is written after they asked for it. */
function nextMarker(session: Session): Promise<void> {
  next ??= current.then(() => {
    next = null;
    current = writeMarker(session);
    return current;
  });
  return next;
}

async function writeMarker(session: Session): Promise<void> {
  markerValue += 1;
  const value = String(markerValue);
  await session.query("AlterConfigs", 2, {
    resources: [{ ...marker, configs: [{ name: "interval.ms", value }] }],
  });
  await poll("Kafka to apply its metadata", async () => {
    const { results } = await session.query("DescribeConfigs", 4, { resources: [marker] });
    return results[0]?.configs.some((config) => config.value === value) === true;
  });
}
