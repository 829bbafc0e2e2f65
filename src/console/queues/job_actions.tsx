// The actions on jobs. Each names its jobs one by one, so it never changes a job that its dialog does not
// list (ADR 455).

import { useState } from "preact/hooks";
import { redriveNotes } from "../../text/redrive_summary.ts";
import { changeEach } from "../api/changes.ts";
import { type Output, request } from "../api/request.ts";
import { count, plural } from "../ui/format.ts";
import { Action, Form } from "../ui/forms.tsx";
import { type Job, nameOf, rowKeyOf, StateBadge } from "./job.tsx";
import type { Queue } from "./status.tsx";

interface JobAction {
  readonly verb: string;
  readonly noun: "job" | "dead job";
  readonly effect: string;
  readonly isDestructive: boolean;
  appliesTo(job: Job, queue: Queue): boolean;
  /** Returns the confirmation. */
  run(queue: Queue, jobs: readonly Job[]): Promise<string>;
}

export const redriveEffect =
  "Each job runs again in this queue, with all its attempts. Other queues on the topic pass over it, but Kafka consumers of the topic see a copy.";
export const deletionEffect = "A deleted job is never retried. This cannot be undone.";

export function describeRedrive(result: Output<"POST /v1/groups/:group/redrive">): string {
  const rest = result.remaining > 0 ? [`${count(result.remaining)} remain`] : [];
  return [`Retrying ${plural(result.sent, "dead job")}`, ...redriveNotes(result), ...rest].join(
    "; ",
  );
}

function describeChange(done: string, changedCount: number, jobs: readonly Job[]): string {
  if (changedCount === 0)
    throw new Error("Nothing has changed, because the job's state has changed first.");
  if (changedCount === jobs.length) return `${done} ${plural(changedCount, "job")}`;
  return `${done} ${changedCount} of ${jobs.length} jobs; the state of the others had changed`;
}

function inputOf({ group, topic }: Queue, { partition, offset }: Job) {
  if (partition === null || offset === null) throw new Error("The job is not in the queue yet.");
  return { params: { group }, body: { topic, partition, offset } };
}

function deadInputOf({ group, topic }: Queue, jobs: readonly Job[]) {
  const deadLetters = jobs.flatMap(({ deadLetter }) => deadLetter ?? []);
  return { params: { group }, body: { topic, deadLetters } };
}

async function cancel(queue: Queue, job: Job): Promise<number> {
  if (job.state !== "delayed")
    return (await request("POST /v1/groups/:group/cancel-jobs", inputOf(queue, job))).canceledCount;
  // The queue's route would also cancel a waiting job with this ID, such as the run of a schedule.
  const params = { topic: queue.topic, id: job.id ?? "" };
  return Number((await request("DELETE /v1/topics/:topic/delayed/:id", { params })).canceled);
}

const actions: readonly JobAction[] = [
  {
    verb: "Retry",
    noun: "job",
    effect: "The wait ends now. A job that fails again has used one more of its attempts.",
    isDestructive: false,
    appliesTo: ({ state }) => state === "retrying",
    async run(queue, jobs) {
      const retry = async (job: Job) =>
        (await request("POST /v1/groups/:group/retry", inputOf(queue, job))).retried;
      return describeChange("Retrying", await changeEach(jobs, retry), jobs);
    },
  },
  {
    verb: "Reject",
    noun: "job",
    effect:
      "A rejected job gets no more attempts, and is dead. The next job of its key can then start.",
    isDestructive: true,
    appliesTo: ({ state }) => state === "retrying",
    async run(queue, jobs) {
      const reject = async (job: Job) =>
        (await request("POST /v1/groups/:group/reject-jobs", inputOf(queue, job))).rejectedCount;
      return describeChange("Rejected", await changeEach(jobs, reject), jobs);
    },
  },
  {
    verb: "Remove",
    noun: "job",
    effect: "Each job is canceled, and never starts. A schedule stops.",
    isDestructive: true,
    appliesTo: ({ state }, { trackJobs }) =>
      state === "delayed" || (trackJobs && (state === "waiting" || state === "retrying")),
    async run(queue, jobs) {
      // In an ordered queue, canceling a key's first job would let its next job start.
      const canceledCount = await changeEach(jobs.toReversed(), (job) => cancel(queue, job));
      return describeChange("Canceled", canceledCount, jobs);
    },
  },
  {
    verb: "Retry",
    noun: "dead job",
    effect: redriveEffect,
    isDestructive: false,
    appliesTo: ({ deadLetter }) => deadLetter !== null,
    async run(queue, jobs) {
      const input = deadInputOf(queue, jobs);
      return describeRedrive(await request("POST /v1/groups/:group/redrive", input));
    },
  },
  {
    verb: "Delete",
    noun: "dead job",
    effect: deletionEffect,
    isDestructive: true,
    appliesTo: ({ deadLetter }) => deadLetter !== null,
    async run(queue, jobs) {
      const input = deadInputOf(queue, jobs);
      const { deleted } = await request("POST /v1/groups/:group/delete-dead-jobs", input);
      return describeChange("Deleted", deleted, jobs);
    },
  },
];

interface Props {
  readonly queue: Queue;
  readonly jobs: readonly Job[];
}

function ActionForm({ action, queue, ...props }: Props & { readonly action: JobAction }) {
  // The list behind the dialog keeps refreshing.
  const [jobs] = useState(props.jobs);
  return (
    <Form
      verb={`${action.verb} ${plural(jobs.length, action.noun)}`}
      isDestructive={action.isDestructive}
      onSubmit={() => action.run(queue, jobs)}
    >
      <p>{action.effect}</p>
      <ul class="selection" aria-label="Selected jobs">
        {jobs.map((job) => (
          <li key={rowKeyOf(job)}>
            <StateBadge job={job} /> <code>{nameOf(job)}</code>
          </li>
        ))}
      </ul>
    </Form>
  );
}

/** A button for each action that applies to this job. */
export function JobActions({ queue, job }: { readonly queue: Queue; readonly job: Job }) {
  return actions
    .filter((action) => action.appliesTo(job, queue))
    .map((action) => (
      <Action
        key={action.verb + action.noun}
        label={action.verb}
        title={`${action.verb} ${action.noun} ${nameOf(job)}?`}
      >
        <ActionForm action={action} queue={queue} jobs={[job]} />
      </Action>
    ));
}

/** A button for each action that applies to some of the listed jobs, with their number. */
export function ListActions({ queue, jobs }: Props) {
  return actions.map((action) => {
    const { verb, noun } = action;
    const selected = jobs.filter((job) => action.appliesTo(job, queue));
    return (
      selected.length > 0 && (
        <Action
          key={verb + noun}
          label={`${verb} ${plural(selected.length, `listed ${noun}`)}`}
          title={`${verb} the listed ${noun}s?`}
        >
          <ActionForm action={action} queue={queue} jobs={selected} />
        </Action>
      )
    );
  });
}
