// What each operation does with each kind of data. data_kinds.test.ts tests every cell on real nodes, and
// `bun run docs` makes docs/reference/data_and_operations.md of it. A new kind or operation does not compile
// until its cells are decided here, kinds.ts can store and read it, and operations.ts can run it.

export const kindTitles = {
  records: "Records",
  offsets: "Group offsets",
  jobs: "Unfinished jobs",
  outcomes: "Cancels and results",
  holds: "Holds",
  deadLetters: "Dead letters",
  waiting: "Waiting records",
  schedules: "Schedules",
  schemas: "Schemas",
  keys: "Indexed keys",
  erasures: "Erasures",
} as const;

export type KindName = keyof typeof kindTitles;

export type Cell =
  | { readonly outcome: "kept" }
  /** The operation fails with an error that `message` matches, and the data stays. */
  | { readonly outcome: "refused"; readonly message: RegExp }
  /** Before it changes anything, the operation says how much it would remove, which `message` matches. */
  | { readonly outcome: "removed"; readonly message: RegExp }
  /** The original stays where it is, and the copy lacks it. */
  | { readonly outcome: "not copied" }
  /** The user can no longer read it. */
  | { readonly outcome: "hidden" };

interface Row {
  readonly title: string;
  /** Markdown, for the manual. */
  readonly explanation: string;
  readonly cells: Readonly<Record<KindName, Cell>>;
}

const kept = { outcome: "kept" } as const;
const notCopied = { outcome: "not copied" } as const;
const hidden = { outcome: "hidden" } as const;
const removed = (message: RegExp) => ({ outcome: "removed", message }) as const;
const refused = (message: RegExp) => ({ outcome: "refused", message }) as const;

// The rows name every kind, so that a new one is not kept by default. The counts are those of kinds.ts.
export const table = {
  defaultRetention: {
    title: "Default retention",
    explanation:
      "The cluster's `log.retention.ms` deletes old records. It stops at the oldest unfinished job of a queue that has a [hold](../jobs/retention.md).",
    cells: {
      records: removed(/\d+ records/),
      offsets: kept,
      jobs: kept,
      outcomes: kept,
      holds: kept,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: kept,
      erasures: kept,
    },
  },
  topicRetention: {
    title: "Topic retention",
    explanation:
      "A `retention.ms` or `retention.bytes` that you set on a topic also deletes unfinished jobs. `pyralog topic config` first says how many records have expired and how many jobs are unfinished, and [health](../operations/health.md) reports the jobs that expire later.",
    cells: {
      records: removed(/4 records/),
      offsets: kept,
      jobs: removed(/3 unfinished jobs/),
      outcomes: kept,
      holds: kept,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: removed(/66.* records/),
      erasures: removed(/4 records/),
    },
  },
  compaction: {
    title: "Compaction",
    explanation:
      "`cleanup.policy=compact` [deletes the older values of each key](../concepts/compaction.md). A queue's topic rejects it, unless the queue was declared with `--allow-compaction`. A keyed topic rejects it without `--force`, and a topic that erases keys always does.",
    cells: {
      records: removed(/4 records/),
      offsets: kept,
      jobs: refused(/unfinished jobs/),
      outcomes: kept,
      holds: kept,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: refused(/--force/),
      erasures: refused(/pyralog.key.erasure/),
    },
  },
  trim: {
    title: "Trim",
    explanation:
      "`pyralog topic trim` deletes the records below an offset, whether or not they are finished jobs.",
    cells: {
      records: removed(/4 records/),
      offsets: kept,
      jobs: removed(/3 unfinished jobs/),
      outcomes: kept,
      holds: kept,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: removed(/66.* records/),
      erasures: removed(/4 records/),
    },
  },
  erase: {
    title: "Erasing a key",
    explanation:
      "`pyralog topic erase` [deletes the records of one key](../clients/erasure.md), and cancels its waiting records and schedules. The table shows the data of that key. A queue's topic and its dead-letter topic cannot erase keys.",
    cells: {
      records: removed(/4 records/),
      offsets: kept,
      jobs: refused(/queue/),
      outcomes: refused(/queue/),
      holds: refused(/queue/),
      deadLetters: refused(/queue/),
      waiting: removed(/cancels its waiting records/),
      schedules: removed(/and schedules/),
      schemas: kept,
      keys: removed(/2 records/),
      erasures: kept,
    },
  },
  reset: {
    title: "Reset",
    explanation:
      "`pyralog group reset` moves a group. With `--dry-run`, it shows the old and new offsets, and how many jobs it would skip or run again. The table shows a reset to the end. A reset backward runs finished jobs again, but no canceled job and no dropped duplicate.",
    cells: {
      records: kept,
      offsets: removed(/\b2 +4\b/),
      jobs: removed(/3 unfinished jobs/),
      outcomes: kept,
      holds: kept,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: kept,
      erasures: kept,
    },
  },
  deleteGroup: {
    title: "Deleting a group",
    explanation:
      "`pyralog group delete` forgets which jobs are finished, and ends the group's holds. The records stay in the topic until they expire, and dead letters stay in their own topic. [`pyralog queue delete`](../jobs/clearing.md#delete-a-queue) also removes a queue's settings and dead letters.",
    cells: {
      records: kept,
      offsets: removed(/all committed offsets/),
      jobs: removed(/repeats 3 finished jobs/),
      outcomes: removed(/repeats 3 finished jobs/),
      holds: removed(/loses its hold/),
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: kept,
      erasures: kept,
    },
  },
  deleteTopic: {
    title: "Deleting a topic",
    explanation:
      "`pyralog topic delete` removes all that belongs to the topic. Its dead-letter topic and its subjects in the schema registry stay.",
    cells: {
      records: removed(/4 records/),
      offsets: removed(/all offsets/),
      jobs: removed(/3 unfinished jobs/),
      outcomes: removed(/queue/),
      holds: removed(/queue/),
      deadLetters: kept,
      waiting: removed(/2 waiting records/),
      schedules: removed(/2 waiting records and schedules/),
      schemas: kept,
      keys: removed(/66.* records/),
      erasures: removed(/4 records/),
    },
  },
  exportImport: {
    title: "Export and import",
    explanation:
      "[An export](command_line.md#export-and-import) has one topic, and nothing about its groups. Export a dead-letter topic like any other. A queue on the new topic would run every job, also the finished ones, the canceled ones and the duplicates, so move a queue with a mirror instead.",
    cells: {
      records: kept,
      offsets: notCopied,
      jobs: notCopied,
      outcomes: notCopied,
      holds: notCopied,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: notCopied,
      keys: kept,
      erasures: kept,
    },
  },
  promotion: {
    title: "Mirror promotion",
    explanation:
      "`pyralog mirror promote` [moves everything](../operations/mirroring.md#what-is-copied) between two Pyralog clusters.",
    cells: {
      records: kept,
      offsets: kept,
      jobs: kept,
      outcomes: kept,
      holds: kept,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: kept,
      erasures: kept,
    },
  },
  failover: {
    title: "Mirror failover",
    explanation:
      "After `pyralog mirror failover`, [a standby](../operations/standby.md#fail-over) has all that the mirror had copied.",
    cells: {
      records: kept,
      offsets: kept,
      jobs: kept,
      outcomes: kept,
      holds: kept,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: kept,
      erasures: kept,
    },
  },
  rollback: {
    title: "Mirror rollback",
    explanation:
      "`pyralog mirror rollback` [takes back](../operations/mirroring.md#queues) what has happened since the promotion or failover.",
    cells: {
      records: kept,
      offsets: kept,
      jobs: kept,
      outcomes: kept,
      holds: kept,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: kept,
      erasures: kept,
    },
  },
  recover: {
    title: "Recover",
    explanation:
      "`pyralog recover` keeps all that [the surviving disks](../operations/disaster_recovery.md#what-is-kept) or backups have.",
    cells: {
      records: kept,
      offsets: kept,
      jobs: kept,
      outcomes: kept,
      holds: kept,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: kept,
      erasures: kept,
    },
  },
  restore: {
    title: "Restore",
    explanation:
      "`pyralog restore` brings back the topics that have tiered storage, [as far as they were uploaded](../operations/restore.md#recovery-point). Other topics are empty afterward. The dead letters and waiting records of a tiered topic are uploaded with it.",
    cells: {
      records: kept,
      offsets: kept,
      jobs: kept,
      outcomes: kept,
      holds: kept,
      deadLetters: kept,
      waiting: kept,
      schedules: kept,
      schemas: kept,
      keys: kept,
      erasures: kept,
    },
  },
  deny: {
    title: "Deny ACL",
    explanation:
      "A [Deny](../operations/acls.md) of all operations on a topic covers everything that belongs to the topic, and deletes nothing.",
    cells: {
      records: hidden,
      offsets: hidden,
      jobs: hidden,
      outcomes: hidden,
      holds: hidden,
      deadLetters: hidden,
      waiting: hidden,
      schedules: hidden,
      schemas: hidden,
      keys: hidden,
      erasures: hidden,
    },
  },
} as const satisfies Readonly<Record<string, Row>>;

export type OperationName = keyof typeof table;

export const dataAndOperationsPath = "docs/reference/data_and_operations.md";

export function dataAndOperationsDocument(): string {
  const rows = Object.values<Row>(table);
  const line = (cells: readonly string[]) => `| ${cells.join(" | ")} |\n`;
  const textOf = ({ outcome }: Cell) => (outcome === "kept" ? outcome : `**${outcome}**`);
  const kinds = Object.keys(kindTitles) as KindName[];
  return `# What operations do with your data

Generated by \`bun run docs\` from a table whose cells are tested on real nodes.

A topic has more than its records. Groups have offsets in it, a queue has unfinished jobs with their attempts and backoffs, a tracked queue remembers its canceled jobs and results, delayed records wait for it, and a topic with order by key has an [index of its keys](../clients/keys.md#the-index-of-keys). A copy of such a topic builds its own index. An [erasure](../clients/erasure.md) is a marker among the records, and whatever removes the marker also removes the records that it has erased. This table shows what happens to each kind of data when you apply an operation to the topic or to its group.

${line(["Operation", ...Object.values(kindTitles)])}|${":--|".repeat(kinds.length + 1)}
${rows.map(({ title, cells }) => line([title, ...kinds.map((kind) => textOf(cells[kind]))])).join("")}
| Outcome | Meaning |
|:--|:--|
| kept | The data is unchanged, or the other cluster has all of it. |
| removed | The data is deleted. A command of the CLI first says what it would remove, and how much. The HTTP API and Kafka's own tools do not ask. Over HTTP, a dry run gives the same counts for a trim or a deletion. |
| refused | The command fails, and changes nothing. |
| not copied | The data stays where it is, and the copy lacks it. |
| hidden | The user can no longer read the data. |

## The operations

${rows.map(({ title, explanation }) => `- **${title}.** ${explanation}\n`).join("")}`;
}
