// Settings of a topic that are taken as in Kafka and do nothing, or nothing good: the log of a node
// and the command line tell it in the same words.

export interface Idle {
  /** Name in the log. */
  readonly event: string;
  readonly because: string;
}

/** Null: nothing is to be said. `nodes` run, and `copies` of them hold each record. */
export function idleSetting(
  name: string,
  value: string,
  nodes: number,
  copies: number,
): Idle | null {
  switch (name) {
    case "cleanup.policy": {
      if (!value.includes("compact")) return null;
      const because = "nothing is compacted yet: the log only grows until cleanup.policy is delete";
      return { event: "not-compacted", because };
    }
    case "pyralog.copyset.strategy": {
      if (value.trim() === "per_partition" || nodes > copies) return null;
      const because = `${name} changes nothing until there are more nodes (${nodes}) than copies (${copies})`;
      return { event: "not-spread", because };
    }
    case "min.insync.replicas": {
      if (!(Number(value) > copies)) return null;
      const because = `${name} (${value.trim()}) is above the copies of a record (${copies}): all writes with acks=all are refused`;
      return { event: "never-in-sync", because };
    }
    default:
      return null;
  }
}
