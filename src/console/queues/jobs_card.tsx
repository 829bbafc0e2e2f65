// Finds the jobs of a queue by state, key or ID, shows one job, and acts on it.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import {
  formatAttempt,
  formatDue,
  isFinished,
  type JobStateName,
  jobStates,
} from "../../text/job_summary.ts";
import { usePolled } from "../api/queries.ts";
import { hasStatus, type ItemOf, rawRequest, request } from "../api/request.ts";
import { Preview } from "../records/record_drawer.tsx";
import { parseRecordPage, type WithContents } from "../records/record_pages.ts";
import { Code } from "../ui/code.tsx";
import { count, localTime, plural } from "../ui/format.ts";
import { Action, fieldsOf, Form } from "../ui/forms.tsx";
import { indentJson } from "../ui/json_text.ts";
import { Badge, Card, Empty, Loaded } from "../ui/layout.tsx";
import { Pager } from "../ui/pager.tsx";
import { Table } from "../ui/table.tsx";
import type { Queue } from "./status.tsx";

const route = "GET /v1/groups/:group/jobs";

type Job = WithContents<ItemOf<typeof route>>;
type Selection = { id: string } | { key: string } | { partition: number; offset: number };

interface Search {
  readonly by: "key" | "id";
  readonly text: string;
  /** Null for the waiting, running and retrying jobs. */
  readonly state: JobStateName | null;
  readonly cursors: readonly string[];
}

const tones = {
  ...({ delayed: "neutral", waiting: "neutral", running: "good", retrying: "warn" } as const),
  ...({ done: "good", dead: "bad", canceled: "neutral", removed: "neutral" } as const),
};
const actions = {
  Retry: {
    effect: "The wait ends now. A job that fails again has used one more of its attempts.",
    async run(group: string, body: Selection & { topic: string }) {
      const { retried } = await request("POST /v1/groups/:group/retry", {
        params: { group },
        body,
      });
      return [retried, "Retrying"] as const;
    },
  },
  Reject: {
    effect:
      "A retrying job gets no more attempts, and is dead. The next job of its key can then start.",
    async run(group: string, body: Selection & { topic: string }) {
      const input = { params: { group }, body };
      const { rejectedCount } = await request("POST /v1/groups/:group/reject-jobs", input);
      return [rejectedCount, "Rejected"] as const;
    },
  },
  Remove: {
    effect: "This cancels every selected job or schedule that is not running. It never starts.",
    async run(group: string, body: Selection & { topic: string }) {
      const input = { params: { group }, body };
      const { canceledCount } = await request("POST /v1/groups/:group/cancel-jobs", input);
      return [canceledCount, "Canceled"] as const;
    },
  },
};

/** `states` are those of the selected jobs. */
function Actions(props: {
  queue: Queue;
  selection: Selection;
  subject: string;
  states: readonly JobStateName[];
}) {
  const { queue, selection, subject, states } = props;
  const canCancel = (state: JobStateName): boolean =>
    queue.trackJobs
      ? state !== "running" && !isFinished(state)
      : state === "delayed" && "id" in selection;
  const verbs = [
    ...(states.includes("retrying") ? (["Retry", "Reject"] as const) : []),
    ...(states.some(canCancel) ? (["Remove"] as const) : []),
  ];
  return verbs.map((verb) => {
    const submit = async () => {
      const body = { topic: queue.topic, ...selection };
      const [changedCount, done] = await actions[verb].run(queue.group, body);
      if (changedCount === 0) throw new Error("No job has changed. It has started or finished.");
      return `${done} ${plural(changedCount, "job")}`;
    };
    const label = "key" in selection ? `${verb} all` : verb;
    return (
      <Action key={verb} label={label} title={`${verb} ${subject}?`}>
        <Form verb={verb} onSubmit={submit}>
          <p>{actions[verb].effect}</p>
        </Form>
      </Action>
    );
  });
}

function nameOf({ id, partition, offset }: Job): string {
  return id ?? `${partition}:${offset}`;
}

function dueOf({ nextAttemptAt, deliverAt }: Job): string {
  const time = nextAttemptAt ?? deliverAt;
  return time === null ? "" : formatDue(Date.parse(time), Date.now());
}

function StateBadge({ job }: { job: Job }) {
  return <Badge tone={tones[job.state]}>{job.postponed === null ? job.state : "postponed"}</Badge>;
}

function Details({ queue, job }: { queue: Queue; job: Job }) {
  const { id, partition, offset, contents, error, postponed, progress, result } = job;
  const timeOf = (time: string | null) => time && localTime(time);
  const fields = Object.entries<ComponentChildren>({
    State: <StateBadge job={job} />,
    ID: id,
    Key: <Preview payload={contents.key} length={Infinity} />,
    Error: error,
    Attempt: job.attempt === 0 ? null : formatAttempt(job),
    "Next attempt": timeOf(job.nextAttemptAt),
    "Also waiting": { job: null, key: "The jobs of its key", queue: "All jobs" }[
      postponed ?? "job"
    ],
    Behind: job.behind === 0 ? null : `${plural(job.behind, "job")} of its key`,
    Progress: progress === undefined ? null : <code>{JSON.stringify(progress)}</code>,
    Result: job.isResultDropped ? "Not stored: too large, or displaced by newer results" : null,
    Priority: job.priority,
    Due: timeOf(job.deliverAt),
    Sent: timeOf(job.timestamp),
    Finished: timeOf(job.finishedAt),
    Offset: offset === null ? null : `${partition}:${offset}`,
  }).filter(([, content]) => content !== null);
  const { value } = contents;
  const selection =
    partition === null || offset === null ? { id: id ?? "" } : { partition, offset };
  return (
    <div class="stack padded">
      <Card
        title={nameOf(job)}
        actions={
          <Actions
            queue={queue}
            selection={selection}
            subject={`job ${nameOf(job)}`}
            states={[job.state]}
          />
        }
      >
        <Table
          label="Fields"
          rows={fields}
          keyOf={([name]) => name}
          columns={() => [
            { title: "Field", width: 120, kind: "wrap", cell: ([name]) => name },
            { title: "Content", kind: "wrap", cell: ([, content]) => content },
          ]}
        />
      </Card>
      {result !== undefined && (
        <Card title="Result">
          <Code text={JSON.stringify(result, null, 2)} isJson />
        </Card>
      )}
      {job.hasRecord && (
        <Card title={value.kind === "binary" ? "Value in base64" : "Value"}>
          <Code
            text={value.kind === "json" ? indentJson(value.text) : value.text}
            isJson={value.kind === "json"}
          />
        </Card>
      )}
    </div>
  );
}

function SearchForm({ queue, onSearch }: { queue: Queue; onSearch: (search: Search) => void }) {
  const [by, setBy] = useState<Search["by"]>("key");
  const submit = (form: HTMLFormElement | null): void => {
    if (form === null) return;
    const field = fieldsOf(form);
    const state = jobStates.find((each) => each === field("state")) ?? null;
    onSearch({ by, text: field("text"), state, cursors: [] });
  };
  return (
    <form class="row" onSubmit={(event) => (event.preventDefault(), submit(event.currentTarget))}>
      <select
        aria-label="Search by"
        onChange={({ currentTarget }) => setBy(currentTarget.value === "id" ? "id" : "key")}
      >
        <option value="key">Key</option>
        {(queue.trackJobs || queue.delayed !== 0) && <option value="id">ID</option>}
      </select>
      <input
        name="text"
        class="mono"
        aria-label="Key or ID"
        placeholder={by === "id" ? "Exact ID" : "Exact key, or empty"}
      />
      {by === "key" && (
        <select
          name="state"
          aria-label="State"
          onChange={(event) => submit(event.currentTarget.form)}
        >
          <option value="">Unfinished</option>
          {jobStates
            .filter((state) => queue.trackJobs || !isFinished(state))
            .map((state) => (
              <option value={state}>{state.charAt(0).toUpperCase() + state.slice(1)}</option>
            ))}
        </select>
      )}
      <button type="submit">Find</button>
    </form>
  );
}

/** `isOnly` says that the group has no other topic. */
export function JobsCard({ queue, isOnly }: { readonly queue: Queue; readonly isOnly: boolean }) {
  const { group, topic } = queue;
  const [chosen, setSearch] = useState<Search | null>(null);
  // Until the operator searches, the card shows what is stuck, which is cheap to list.
  const { by, text, state, cursors } = chosen ?? {
    ...({ by: "key", text: "", state: "retrying" } as const),
    cursors: [],
  };
  const cursor = cursors.at(-1);
  const query = {
    topic,
    limit: 20,
    ...(text !== "" && (by === "id" ? { id: text } : { key: text })),
    ...(state !== null && { state }),
    ...(cursor !== undefined && { cursor }),
  };
  const input = { params: { group }, query };
  const isKeySearch = by === "key" && text !== "";
  // A search by key can read the whole backlog.
  const page = usePolled(
    [route, input],
    async (signal) =>
      parseRecordPage<ItemOf<typeof route>>(await rawRequest(route, input, { signal })),
    isKeySearch ? 0 : 3000,
  );
  const title = isOnly ? "Find jobs" : `Find jobs in ${topic}`;
  if (hasStatus(page.error, 403))
    return (
      <Card title={title}>
        <Empty title="Not authorized">
          Listing jobs needs Read on the group {group} and on the topic {topic}.
        </Empty>
      </Card>
    );
  const states = page.data?.items.map((job) => job.state) ?? [];
  const empty = (
    <Empty title={chosen === null ? "No job waits for a retry" : "No job found"}>
      {page.data?.nextCursor
        ? "The search has not reached the end of the queue. Continue with the next page."
        : by === "id" && text !== ""
          ? "The job was never sent, or its outcome has expired."
          : "Choose a state, or search by key."}
    </Empty>
  );
  return (
    <Card
      title={title}
      note={chosen === null && "These jobs wait for a retry."}
      actions={<SearchForm queue={queue} onSearch={setSearch} />}
    >
      {isKeySearch && states.length > 0 && (
        <div class="row padded">
          <Actions
            queue={queue}
            states={states}
            selection={{ key: text }}
            subject={`the jobs with the key ${text}`}
          />
        </div>
      )}
      <Loaded query={page}>
        {({ items }) => (
          <Table
            label="Found jobs"
            rows={items}
            keyOf={(row) => `${row.partition}:${row.offset} ${row.id}`}
            empty={empty}
            columns={(column) => [
              {
                title: "Key",
                kind: "mono",
                width: 150,
                narrowWidth: 100,
                cell: (row) => <Preview payload={row.contents.key} />,
              },
              column.optional({ ...column.text("Job", nameOf), kind: "mono" }, 3),
              { title: "State", width: 104, cell: (row) => <StateBadge job={row} /> },
              column.optional(column.text("Attempt", formatAttempt, 90), 1),
              column.optional(column.text("Next attempt", dueOf, 120), 2),
              column.optional(
                column.text("Behind", (row) => count(row.behind), 84),
                0,
              ),
              column.optional(
                { ...column.text("Error", (row) => row.error ?? ""), minWidth: 240 },
                4,
              ),
              column.actions(96, (row) => (
                <Action label="Open" title="Job" kind="wide">
                  <Details queue={queue} job={row} />
                </Action>
              )),
            ]}
          />
        )}
      </Loaded>
      <Pager
        cursors={cursors}
        page={page}
        onChange={(next) => setSearch({ by, text, state, cursors: next })}
      />
    </Card>
  );
}
