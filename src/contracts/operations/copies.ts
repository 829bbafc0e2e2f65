// Where the copy of an exported record goes. Clients differ in how they hash a key, so only its original
// partition keeps a record together with the later ones of that key.

export type PartitionChoice = "keep" | "by-key";

/**
 * Returns whether a record keeps its partition, or null if the user must choose. `sourceCount` is the
 * partition count of the topic that it comes from, or null if that is unknown.
 */
export function keepsPartition(
  choice: PartitionChoice | undefined,
  sourceCount: number | null,
  targetCount: number,
): boolean | null {
  if (choice !== undefined) return choice === "keep";
  return sourceCount === targetCount ? true : null;
}

export function describeCounts(sourceCount: number, topic: string, targetCount: number): string {
  return `the records come from a topic whose partition count is ${sourceCount}, but that of "${topic}" is ${targetCount}`;
}
