// What the interfaces say about the erasure of a key.

export function describeErasing(topic: string): string {
  return `This deletes the key's records in ${topic} for good, and cancels its waiting records and schedules. The key itself stays in the topic, as the marker of the erasure.`;
}

export const erasureStateMeanings = {
  none: "The key has no marker. It was never erased, or retention or a trim has deleted the marker together with all earlier records.",
  hidden: "Reads of the key no longer return its records, but a replay of the topic still can.",
  removed: "No read or replay returns the records, but files or the bucket can still have them.",
  erased: "No node's files and no object in the bucket have the records.",
} as const;

/** An erasure of the text would succeed, and remove nothing. */
export function describeEncodedKeys(topic: string): string {
  return `the keys of ${topic} have a schema, so an erasure needs a key's stored bytes, and not its text`;
}
