// Finds the jobs of a queue by state, key or ID. The search is in the URL.

import { useEffect, useState } from "preact/hooks";
import { formatAttempt, isFinished, jobStates } from "../../text/job_summary.ts";
import { useSearch } from "../api/queries.ts";
import { hasStatus, request } from "../api/request.ts";
import { Preview } from "../records/record_drawer.tsx";
import { count, plural } from "../ui/format.ts";
import { Action, fieldsOf, Form } from "../ui/forms.tsx";
import { Card, Empty, Loaded } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { cursorsOf, Pager } from "../ui/pager.tsx";
import { Table } from "../ui/table.tsx";
import {
  dueOf,
  type Job,
  jobsPerPage,
  jobsRoute,
  loadJobs,
  nameOf,
  rowKeyOf,
  StateBadge,
} from "./job.tsx";
import { ListActions } from "./job_actions.tsx";
import { OpenJob } from "./job_details.tsx";
import type { Queue } from "./status.tsx";

/** `state` is empty until the user chooses one. */
const defaults = { by: "key", q: "", state: "", pages: "" };

type Search = typeof defaults;

/** "queued" is what the API lists without a state. */
const filters = ["any", "queued", ...jobStates] as const;

type Filter = (typeof filters)[number];

function filterOf({ by, q, state }: Search): Filter {
  if (by === "id" && q !== "") return "any";
  return filters.find((each) => each === state) ?? (q === "" ? "queued" : "any");
}

function labelOf(filter: Filter): string {
  if (filter === "any") return "Any state";
  if (filter === "queued") return "Waiting, running, retrying";
  return filter.charAt(0).toUpperCase() + filter.slice(1);
}

function canList({ trackJobs, deadLetterTopic }: Queue, filter: Filter): boolean {
  if (filter === "any" || filter === "queued" || !isFinished(filter)) return true;
  return trackJobs || (filter === "dead" && deadLetterTopic !== null);
}

function SearchForm(props: {
  readonly queue: Queue;
  readonly search: Search;
  readonly onSearch: (search: Search) => void;
}) {
  const { queue, search, onSearch } = props;
  const [draft, setDraft] = useState(search);
  useEffect(() => setDraft(search), [search.by, search.q]);
  const submit = (form: HTMLFormElement | null, state: string): void => {
    if (form === null) return;
    const q = fieldsOf(form)("q");
    onSearch({ by: draft.by, q, state: draft.by === "id" ? "" : state, pages: "" });
  };
  return (
    <form
      class="row"
      onSubmit={(event) => {
        event.preventDefault();
        submit(event.currentTarget, search.state);
      }}
    >
      <select
        aria-label="Search by"
        value={draft.by}
        onChange={({ currentTarget }) => setDraft({ ...draft, by: currentTarget.value })}
      >
        <option value="key">Key</option>
        {(queue.trackJobs || queue.delayed !== 0 || draft.by === "id") && (
          <option value="id">ID</option>
        )}
      </select>
      <input
        name="q"
        class="mono"
        aria-label="Key or ID"
        placeholder={draft.by === "id" ? "Exact ID" : "Exact key, or empty"}
        value={draft.q}
        onInput={({ currentTarget }) => setDraft({ ...draft, q: currentTarget.value })}
      />
      {draft.by !== "id" && (
        <select
          aria-label="State"
          value={filterOf(search)}
          onChange={({ currentTarget }) => submit(currentTarget.form, currentTarget.value)}
        >
          {filters
            .filter((filter) => canList(queue, filter) || filter === search.state)
            .map((filter) => (
              <option key={filter} value={filter}>
                {labelOf(filter)}
              </option>
            ))}
        </select>
      )}
      <button type="submit">Find</button>
    </form>
  );
}

/** For a customer with more retrying jobs than a page shows. */
function RetryKey({ queue, name }: { readonly queue: Queue; readonly name: string }) {
  const submit = async () => {
    const input = { params: { group: queue.group }, body: { topic: queue.topic, key: name } };
    const { retried } = await request("POST /v1/groups/:group/retry", input);
    return `Retrying ${plural(retried, "job")}`;
  };
  return (
    <Action label="Retry the whole key" title={`Retry all jobs with the key ${name}?`}>
      <Form verb="Retry" onSubmit={submit}>
        <p>The wait of every retrying job with this key ends now, also on the other pages.</p>
      </Form>
    </Action>
  );
}

function emptyNoteOf(queue: Queue, search: Search): string {
  if (search.by === "id" && search.q !== "")
    return "The job was never sent, or its outcome has expired.";
  if (filterOf(search) !== "any") return "Choose another state, or search by key.";
  return queue.trackJobs
    ? "The queue forgets a finished job after a day, or earlier if it is busy."
    : "This queue is not tracked, so it does not remember the jobs that are done.";
}

function JobTable({ queue, jobs }: { readonly queue: Queue; readonly jobs: readonly Job[] }) {
  return (
    <Table
      label="Found jobs"
      rows={jobs}
      keyOf={rowKeyOf}
      columns={(column) => [
        {
          title: "Key",
          kind: "mono",
          width: 140,
          narrowWidth: 120,
          cell: (row) => (
            <>
              <Preview payload={row.contents.key} />
              <small class="narrow-only">{nameOf(row)}</small>
            </>
          ),
        },
        column.optional({ ...column.text("Job", nameOf, 140), kind: "mono" }, 4),
        { title: "State", width: 108, cell: (row) => <StateBadge job={row} /> },
        column.optional(column.text("Attempt", formatAttempt, 90), 1),
        column.optional(column.text("Due", dueOf, 110), 2),
        ...(queue.orderBy === "key"
          ? [column.optional(column.text("Behind", (row) => count(row.behind), 84))]
          : []),
        column.optional({ ...column.text("Error", (row) => row.error ?? ""), minWidth: 240 }, 3),
        column.actions(84, (row) => <OpenJob queue={queue} job={row} />),
      ]}
    />
  );
}

export function FindCard({ queue }: { readonly queue: Queue }) {
  const { group, topic } = queue;
  const [search, update] = useParams(defaults);
  const { by, q } = search;
  const filter = filterOf(search);
  const cursors = cursorsOf(search.pages);
  const cursor = cursors.at(-1);
  const query = {
    topic,
    limit: jobsPerPage,
    ...(q !== "" && (by === "id" ? { id: q } : { key: q })),
    ...(filter !== "queued" && { state: filter }),
    ...(cursor !== undefined && { cursor }),
  };
  const input = { params: { group }, query };
  const page = useSearch([jobsRoute, input], (signal) => loadJobs(input, signal));
  if (hasStatus(page.error, 403))
    return (
      <Card title="Find jobs">
        <Empty title="Not authorized">
          Listing jobs needs Read on the group {group} and on the topic {topic}.
        </Empty>
      </Card>
    );
  const onSearch = (next: Search): void => {
    const isSame = next.by === by && next.q === q && filterOf(next) === filter && !cursor;
    update(next, !isSame);
    if (isSame) page.refresh();
  };
  const hasMore = typeof page.data?.nextCursor === "string";
  const jobs = page.data?.items ?? [];
  const hasMoreOfKey = by !== "id" && q !== "" && (hasMore || cursors.length > 0);
  return (
    <Card
      title="Find jobs"
      actions={<SearchForm queue={queue} search={search} onSearch={onSearch} />}
    >
      <Loaded query={page}>
        {() =>
          jobs.length > 0 ? (
            <JobTable queue={queue} jobs={jobs} />
          ) : (
            <Empty title="No job found">
              {hasMore
                ? "The search has not reached the end of the queue. Continue with the next page."
                : emptyNoteOf(queue, search)}
            </Empty>
          )
        }
      </Loaded>
      <Pager cursors={cursors} page={page} onChange={(next) => update({ pages: next.join(" ") })}>
        <ListActions queue={queue} jobs={jobs} />
        {hasMoreOfKey && jobs.some(({ state }) => state === "retrying") && (
          <RetryKey queue={queue} name={q} />
        )}
      </Pager>
    </Card>
  );
}
