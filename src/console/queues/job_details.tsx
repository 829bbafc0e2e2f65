// The button that opens one job, with its fields, result and value.

import type { ComponentChildren } from "preact";
import { formatAttempt } from "../../text/job_summary.ts";
import { Preview } from "../records/record_drawer.tsx";
import { Code } from "../ui/code.tsx";
import { localTime, plural } from "../ui/format.ts";
import { Action } from "../ui/forms.tsx";
import { indentJson } from "../ui/json_text.ts";
import { Card } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { type Job, nameOf, StateBadge } from "./job.tsx";
import { JobActions } from "./job_actions.tsx";
import type { Queue } from "./status.tsx";

interface Props {
  readonly queue: Queue;
  readonly job: Job;
}

const postponements = { job: null, key: "The jobs of its key", queue: "All jobs" };

function fieldsOf({ queue, job }: Props) {
  const { id, partition, offset, contents, error, postponed, progress, deadLetter } = job;
  const timeOf = (time: string | null) => time && localTime(time);
  const letter = deadLetter && `${deadLetter.partition}:${deadLetter.offset}`;
  const letters = queue.deadLetterTopic;
  return Object.entries<ComponentChildren>({
    State: <StateBadge job={job} />,
    Reason:
      job.state === "removed"
        ? "The queue was cleared or reset, or its topic lost the record, before the job had finished."
        : null,
    ID: id,
    Key: <Preview payload={contents.key} length={Infinity} />,
    Error: error,
    Attempt: job.attempt === 0 ? null : formatAttempt(job),
    "Next attempt": timeOf(job.nextAttemptAt),
    "Also waiting": postponements[postponed ?? "job"],
    Behind: job.behind === 0 ? null : `${plural(job.behind, "job")} of its key`,
    Progress: progress === undefined ? null : <code>{JSON.stringify(progress)}</code>,
    Result: job.isResultDropped ? "Not stored: too large, or displaced by newer results" : null,
    Priority: job.priority,
    [job.isSchedule ? "Next run" : "Due"]: timeOf(job.deliverAt),
    "Latest run": job.latestRun?.state ?? null,
    Sent: timeOf(job.timestamp),
    Finished: timeOf(job.finishedAt),
    Offset: offset === null ? null : `${partition}:${offset}`,
    "Dead letter": letter && letters && (
      <a href={`${href("topics", letters)}?record=${letter}`}>
        {letters} {letter}
      </a>
    ),
  }).filter(([, content]) => content !== null);
}

function Details(props: Props) {
  const { job } = props;
  const { value } = job.contents;
  return (
    <div class="stack padded">
      <Card title={nameOf(job)} actions={<JobActions {...props} />}>
        <Table
          label="Fields"
          rows={fieldsOf(props)}
          keyOf={([name]) => name}
          columns={() => [
            { title: "Field", width: 120, kind: "wrap", cell: ([name]) => name },
            { title: "Content", kind: "wrap", cell: ([, content]) => content },
          ]}
        />
      </Card>
      {job.result !== undefined && (
        <Card title="Result">
          <Code text={JSON.stringify(job.result, null, 2)} isJson />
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

export function OpenJob(props: Props) {
  return (
    <Action label="Open" title="Job" kind="wide">
      <Details {...props} />
    </Action>
  );
}
