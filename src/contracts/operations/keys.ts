// The topic config that gives each key one partition (ADR 236).

export const keyPartitionerConfig = "pyralog.key.partitioner";
export const keyPartitionerLevel = 9;
