// A queue's jobs by state, the dead letters that still need action, and its settings.

import { DeadLetterHeader, redriveGroupSuffix } from "../../contracts/log/share.ts";
import { formatRanges, offsetCountOf } from "../../contracts/operations/search.ts";
import { redriveNotes } from "../../text/redrive_summary.ts";
import { type Query, usePolled } from "../api/queries.ts";
import { hasStatus, type Output, request } from "../api/request.ts";
import type { LogRecord } from "../records/record.ts";
import { Preview } from "../records/record_drawer.tsx";
import { initialProgress, Scan } from "../records/scan.ts";
import { count, localTime, plural, timeWidth, unknown } from "../ui/format.ts";
import { Action, Field, type Fields, Form } from "../ui/forms.tsx";
import { Card, Empty, Loaded, Stats } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { JobsCard } from "./jobs_card.tsx";
import { SettingsCard } from "./settings_card.tsx";
import type { Queue } from "./status.tsx";

type Counts = NonNullable<Output<"GET /v1/groups/:group/lag">["queue"]>;

interface DeadLetters {
  readonly topic: string | null;
  /** Changes whenever the letters do. */
  readonly offsets: string;
  readonly total: number;
  /** The newest ones, or why they cannot be read. */
  readonly letters: readonly LogRecord[];
  readonly error: Error | null;
}

interface Props {
  readonly group: string;
  /** The topics that the group reads. */
  readonly topics: readonly string[];
}

const lettersMax = 100;

/** With `letter`, only that dead letter is sent back. */
function Redrive({ group, topics, letter }: Props & { readonly letter?: LogRecord }) {
  const submit = async (field: Fields) => {
    const { sent, remaining, ...rest } = await request("POST /v1/groups/:group/redrive", {
      params: { group },
      body: {
        topics: field("topics")
          .split(/[\s,]+/)
          .filter(Boolean),
        ...(letter && { deadLetter: { partition: letter.partition, offset: letter.offset } }),
        ...(!letter && field("key") !== "" && { key: field("key") }),
      },
    });
    const notes = [...redriveNotes(rest), ...(remaining > 0 ? [`${count(remaining)} remain`] : [])];
    return [`Sent ${plural(sent, "record")} back`, ...notes].join("; ");
  };
  return (
    <Action
      label={letter ? "Send back" : "Send dead letters back"}
      title={letter ? "Send this dead letter back?" : "Send dead letters back?"}
    >
      <Form verb="Send" onSubmit={submit}>
        <Field
          label="Topics"
          hint={`Separated by commas. The group has read: ${topics.join(", ")}`}
        >
          <input name="topics" required defaultValue={topics.length === 1 ? topics[0] : ""} />
        </Field>
        {!letter && (
          <Field label="Key" hint="Optional. Sends only the dead letters with exactly this key.">
            <input name="key" />
          </Field>
        )}
        <p>
          {letter
            ? "The record is appended to its topic again. Every group that reads the topic gets it."
            : "Up to 1,000 records are appended to their topic again. Every group that reads the topic gets them."}
        </p>
      </Form>
    </Action>
  );
}

function RetryNow({ group }: Props) {
  const submit = async () => {
    const input = { params: { group }, body: {} };
    const { retried } = await request("POST /v1/groups/:group/retry", input);
    return `Retrying ${plural(retried, "job")} now`;
  };
  return (
    <Action label="Retry now" title="Retry the waiting jobs now?">
      <Form verb="Retry" onSubmit={submit}>
        <p>
          Every job that waits for a retry is delivered at once. A job that fails again has used one
          more of its attempts.
        </p>
      </Form>
    </Action>
  );
}

function Pause({ group, isPaused }: { readonly group: string; readonly isPaused: boolean }) {
  const verb = isPaused ? "Resume" : "Pause";
  const submit = async () => {
    const route = isPaused ? "POST /v1/groups/:group/resume" : "POST /v1/groups/:group/pause";
    await request(route, { params: { group } });
    return `${verb}d ${group}`;
  };
  return (
    <Action label={verb} title={`${verb} queue ${group}?`}>
      <Form verb={verb} onSubmit={submit}>
        <p>
          {isPaused
            ? "The workers get the waiting jobs at once."
            : "No worker gets a job until you resume the queue. Running jobs finish, and new jobs can still be sent."}
        </p>
      </Form>
    </Action>
  );
}

/** Searches only if the offsets have changed. A user who may not read the topic still gets its count. */
async function loadDeadLetters(
  group: string,
  signal: AbortSignal,
  previous: DeadLetters | undefined,
): Promise<DeadLetters> {
  const input = { params: { group } };
  const {
    topic,
    ranges,
    sent,
    count: total,
  } = await request("GET /v1/groups/:group/dead-letters", input, signal);
  const search = {
    ranges: formatRanges(ranges),
    headers: [{ key: DeadLetterHeader.group, value: group }],
    ...({ order: "newest", keyFormat: "schema", valueFormat: "schema" } as const),
    // The search also finds the letters that were sent back singly.
    limit: lettersMax + Math.min(offsetCountOf(sent), 9 * lettersMax),
  };
  const offsets = `${search.ranges} ${formatRanges(sent)}`;
  const isFinal = previous?.error === null || hasStatus(previous?.error, 403);
  if (isFinal && previous?.topic === topic && previous.offsets === offsets) return previous;
  let progress = initialProgress();
  if (topic !== null && total > 0)
    await new Scan({ topic, isLive: false, search }).run((next) => (progress = next), signal);
  const { records, error, isTruncated } = progress;
  const isPending = ({ partition, offset }: LogRecord): boolean =>
    !sent.some((run) => run.partition === partition && run.start <= offset && offset < run.end);
  const letters = records.filter(isPending);
  // The rest of the offsets are the dead letters of other queues.
  const isComplete = error === null && records.length < search.limit && !isTruncated;
  return {
    topic,
    offsets,
    total: isComplete ? letters.length : total,
    letters: letters.slice(0, lettersMax),
    error,
  };
}

function headerOf({ headers }: LogRecord, name: string): string {
  return headers.find(({ key }) => key === name)?.value.text ?? unknown;
}

function LetterTable({
  topic,
  letters,
  ...props
}: Props & { topic: string; letters: readonly LogRecord[] }) {
  const idOf = ({ partition, offset }: LogRecord) => `${partition}:${offset}`;
  return (
    <Table
      label="Dead letters"
      rows={letters}
      keyOf={idOf}
      empty={<Empty title="No dead letters">No failed job needs action.</Empty>}
      columns={(column) => [
        column.optional(
          {
            ...column.text("Failed at", (row) => localTime(row.timestamp), timeWidth),
            kind: "mono",
          },
          1,
        ),
        {
          title: "Error",
          sortBy: (row) => headerOf(row, DeadLetterHeader.message),
          cell: (row) => (
            <a
              href={`${href("topics", topic)}?record=${idOf(row)}`}
              title={headerOf(row, DeadLetterHeader.message)}
            >
              {headerOf(row, DeadLetterHeader.message)}
            </a>
          ),
        },
        column.optional(
          column.number(
            "Attempts",
            (row) => Number(headerOf(row, DeadLetterHeader.deliveryCount)) || null,
            92,
          ),
        ),
        column.optional(
          { title: "Key", width: 140, kind: "mono", cell: (row) => <Preview payload={row.key} /> },
          2,
        ),
        { title: "Job", kind: "mono", cell: (row) => <Preview payload={row.value} /> },
        column.actions(120, (row) => <Redrive {...props} letter={row} />),
      ]}
    />
  );
}

function DeadLettersCard(props: Props & { readonly query: Query<DeadLetters> }) {
  const { group, query } = props;
  const { topic, total = 0, letters = [], error = null } = query.data ?? {};
  const filter = new URLSearchParams({
    mode: "header",
    filter: `${DeadLetterHeader.group}=${group}`,
  });
  const note = topic && (
    <>
      Failed jobs in <a href={`${href("topics", topic)}?${filter.toString()}`}>{topic}</a> that have
      not been sent back.
      {error === null && letters.length < total && ` These are the newest ${letters.length}.`}
    </>
  );
  if (hasStatus(query.error ?? error, 403))
    return (
      <Card title="Dead letters" note={note}>
        <Empty title="Not authorized">
          Listing dead letters needs DescribeConfigs on the group {group}, Describe on the group{" "}
          {group + redriveGroupSuffix}, and Read on the dead-letter topic. A Deny on the queue's
          topic also applies to that topic.
        </Empty>
      </Card>
    );
  return (
    <Card title="Dead letters" note={note} actions={total > 0 && <Redrive {...props} />}>
      <Loaded query={error === null ? query : { data: undefined, error }}>
        {() =>
          topic ? (
            <LetterTable {...props} topic={topic} letters={letters} />
          ) : (
            <Empty title="No dead-letter topic">
              This queue drops a job that has failed for good. To keep such jobs, run{" "}
              <code>pyralog queue declare</code> with <code>--dead-letter-topic</code>.
            </Empty>
          )
        }
      </Loaded>
    </Card>
  );
}

/** `summaries` has one entry for each of the group's topics. */
export function QueueCards(
  props: Props & { readonly queue: Counts; readonly summaries: readonly Queue[] },
) {
  const { group, queue, summaries } = props;
  const delayed = summaries.reduce<number | null>(
    (sum, each) => (sum === null || each.delayed === null ? null : sum + each.delayed),
    summaries.length === 0 ? null : 0,
  );
  const query = usePolled<DeadLetters>(["dead letters", group], (signal, previous) =>
    loadDeadLetters(group, signal, previous),
  );
  return (
    <>
      <Card
        title="Jobs"
        actions={
          <>
            {queue.retried > 0 && <RetryNow {...props} />}
            {summaries[0] && <Pause group={group} isPaused={summaries[0].isPaused} />}
          </>
        }
      >
        <Stats
          values={{
            Waiting: count(queue.waiting),
            Delayed: count(delayed),
            Running: count(queue.inFlight),
            Retrying: count(queue.retried),
            ...(query.data?.topic === null
              ? { Dropped: count(queue.dead) }
              : { "Dead letters": count(query.data?.total ?? summaries[0]?.dead) }),
            "Deleted unfinished": count(queue.deleted),
          }}
        />
      </Card>
      {summaries.map((each) => (
        <JobsCard key={each.topic} queue={each} isOnly={summaries.length === 1} />
      ))}
      <DeadLettersCard {...props} query={query} />
      {summaries.map((each) => (
        <SettingsCard key={each.topic} queue={each} />
      ))}
    </>
  );
}
