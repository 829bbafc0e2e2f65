// A queue's dead jobs, starting with the newest, and the actions that retry or delete them.

import { useSearch } from "../api/queries.ts";
import { hasStatus, request } from "../api/request.ts";
import { Preview } from "../records/record_drawer.tsx";
import { count, localTime, plural, timeWidth } from "../ui/format.ts";
import { Action, Confirm, Form } from "../ui/forms.tsx";
import { Card, Empty, Loaded } from "../ui/layout.tsx";
import { href, useParams } from "../ui/location.ts";
import { cursorsOf, Pager } from "../ui/pager.tsx";
import { Table } from "../ui/table.tsx";
import { httpRecordsMax } from "../../limits/limits.ts";
import { type Job, jobsPerPage, jobsRoute, loadJobs, nameOf, rowKeyOf } from "./job.tsx";
import {
  deletionEffect,
  describeRedrive,
  JobActions,
  ListActions,
  redriveEffect,
} from "./job_actions.tsx";
import { OpenJob } from "./job_details.tsx";
import type { Queue } from "./status.tsx";

const title = "Dead jobs";

function AllActions({ queue: { group, topic, dead } }: { readonly queue: Queue }) {
  const params = { group };
  const retry = async () => {
    const body = { topic, all: true, maxRecords: httpRecordsMax } as const;
    return describeRedrive(await request("POST /v1/groups/:group/redrive", { params, body }));
  };
  const remove = async () => {
    const body = { topic, all: true } as const;
    const { deleted } = await request("POST /v1/groups/:group/delete-dead-jobs", { params, body });
    return `Deleted ${plural(deleted, "dead job")}`;
  };
  const total =
    dead === null
      ? "The number of dead jobs is unknown."
      : `The queue has ${plural(dead, "dead job")}.`;
  return (
    <>
      <Action label="Retry all" title="Retry all dead jobs?">
        <Form verb="Retry all" onSubmit={retry}>
          <p>
            <b>{total}</b> {redriveEffect}
            {(dead ?? 0) > httpRecordsMax && ` This retries the oldest ${count(httpRecordsMax)}.`}
          </p>
        </Form>
      </Action>
      <Confirm verb="Delete all" subject="dead jobs" onSubmit={remove}>
        <b>{total}</b> {deletionEffect}
      </Confirm>
    </>
  );
}

function DeadTable({ queue, jobs }: { readonly queue: Queue; readonly jobs: readonly Job[] }) {
  return (
    <Table
      label={title}
      rows={jobs}
      keyOf={rowKeyOf}
      empty={<Empty title="No dead jobs">No failed job needs action.</Empty>}
      columns={(column) => [
        column.optional(
          {
            ...column.text("Failed at", (row) => localTime(row.finishedAt), timeWidth),
            kind: "mono",
          },
          1,
        ),
        column.optional({ ...column.text("Job", nameOf, 140), kind: "mono" }, 4),
        column.optional(
          {
            title: "Key",
            width: 120,
            kind: "mono",
            cell: (row) => <Preview payload={row.contents.key} />,
          },
          2,
        ),
        {
          title: "Error",
          kind: "wrap",
          minWidth: 240,
          sortBy: (row) => row.error,
          cell: (row) => (
            <>
              <small class="narrow-only mono">{nameOf(row)}</small>
              <span class="clamped">{row.error}</span>
            </>
          ),
        },
        column.optional(column.number("Attempts", (row) => row.attempt, 92)),
        column.optional(
          {
            ...column.actions(148, (row) => <JobActions queue={queue} job={row} />),
            title: "Retry or delete",
          },
          3,
        ),
        column.actions(84, (row) => <OpenJob queue={queue} job={row} />),
      ]}
    />
  );
}

function DeadJobs({ queue, letters }: { readonly queue: Queue; readonly letters: string }) {
  const { group, topic } = queue;
  const [{ deadPages }, update] = useParams({ deadPages: "" });
  const cursors = cursorsOf(deadPages);
  const cursor = cursors.at(-1);
  const query = {
    topic,
    state: "dead",
    order: "newest",
    limit: jobsPerPage,
    ...(cursor !== undefined && { cursor }),
  } as const;
  const input = { params: { group }, query };
  const page = useSearch([jobsRoute, input], (signal) => loadJobs(input, signal));
  if (hasStatus(page.error, 403))
    return (
      <Card title={title}>
        <Empty title="Not authorized">
          Listing dead jobs needs Read on the group {group} and on the topic {topic}.
        </Empty>
      </Card>
    );
  const jobs = page.data?.items ?? [];
  const hasMore = typeof page.data?.nextCursor === "string";
  const hasOtherPages = hasMore || cursors.length > 0;
  const note = (
    <>
      The newest come first. Their dead letters are in{" "}
      <a href={href("topics", letters)}>{letters}</a>.
    </>
  );
  return (
    <Card
      title={title}
      note={note}
      actions={(jobs.length > 0 || (queue.dead ?? 0) > 0) && <AllActions queue={queue} />}
    >
      <Loaded query={page}>
        {() =>
          jobs.length === 0 && hasOtherPages ? (
            <Empty title="No dead jobs on this page">Continue with another page.</Empty>
          ) : (
            <DeadTable queue={queue} jobs={jobs} />
          )
        }
      </Loaded>
      <Pager
        cursors={cursors}
        page={page}
        onChange={(next) => update({ deadPages: next.join(" ") })}
      >
        {jobs.length > 1 && <ListActions queue={queue} jobs={jobs} />}
      </Pager>
    </Card>
  );
}

export function DeadCard({ queue }: { readonly queue: Queue }) {
  if (queue.deadLetterTopic !== null)
    return <DeadJobs queue={queue} letters={queue.deadLetterTopic} />;
  return (
    <Card title={title}>
      <Empty title="No dead-letter topic">
        This queue drops a job that has failed for good. To keep such jobs, change its settings.
      </Empty>
    </Card>
  );
}
