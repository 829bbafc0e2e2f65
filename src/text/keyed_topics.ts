// What the CLI and the console say about a topic's keys before a user changes the topic.

export function describeKeyLoss(topic: string): string {
  return `${topic} is keyed. Once a partition has lost records, a read of the history of any of its keys fails, unless the reader accepts a partial history.`;
}

export function describeKeyCompaction(topic: string): string {
  return `${topic} is keyed. Compaction deletes all but the newest record of every key, and from then on a read of a key's history fails, unless the reader accepts a partial history.`;
}

export function describeUnkeying(topic: string): string {
  return `Without its partitioner, ${topic} rejects conditional writes, and accepts a key in any partition. Added partitions move its keys, so a replay can misorder them; to grow a ledger, copy it to a new topic.`;
}

export function describeKeying(topic: string, keepsForever: boolean): string {
  const retention = keepsForever ? " It will keep its records forever." : "";
  return `${topic} will reject a record outside its key's partition, and cannot get more partitions. Its existing records stay where they are.${retention}`;
}
