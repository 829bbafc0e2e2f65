// Resets a group's offsets. The node plans the reset, and the form commits exactly the plan that it shows.

import { useState } from "preact/hooks";
import { formatJobEffect } from "../../text/job_effect.ts";
import { usePolled, useTopics } from "../api/queries.ts";
import { type ItemOf, request } from "../api/request.ts";
import type { Queue } from "../queues/status.tsx";
import { count, plural, zoneOf } from "../ui/format.ts";
import { Checkbox, Field, Form, Select } from "../ui/forms.tsx";
import { Card, Empty, Failure, Loaded, Notice } from "../ui/layout.tsx";
import { Table } from "../ui/table.tsx";

type Committed = ItemOf<"GET /v1/groups/:group/lag">;
type Planned = ItemOf<"POST /v1/groups/:group/reset">;

/** An offset that is out of range gets a warning for each partition, and the table shows them all. */
const warningsMax = 3;
const targets = {
  earliest: "Earliest",
  latest: "Latest",
  time: "Time",
  offset: "Offset",
  shift: "Shift by",
};

/** The position as the API spells it. Null until the user has entered its value. */
function positionOf(to: string, value: string): string | null {
  if (to === "earliest" || to === "latest") return to;
  if (value === "") return null;
  return `${to}:${to === "time" ? new Date(value).toISOString() : value}`;
}

function effectOf({ before, committed, jobs }: Planned): string {
  if (jobs !== undefined) {
    const most = jobs.isUpperBound ? "up to " : "";
    if (jobs.repeated > 0) return `Repeats ${most}${count(jobs.repeated)}`;
    return jobs.skipped > 0 ? `Skips ${most}${count(jobs.skipped)}` : "No job is affected";
  }
  if (before < 0) return "First offset";
  if (committed === before) return "No change";
  return `${committed < before ? "Replays" : "Skips"} ${count(Math.abs(committed - before))}`;
}

export function ResetForm(props: {
  group: string;
  current: readonly Committed[];
  memberCount: number;
  inFlight: number;
  /** Undefined for a consumer group. */
  queue: Queue | undefined;
}) {
  const { group, current, memberCount, inFlight, queue } = props;
  // In a queue, every target repeats or skips jobs, so none is a safe default.
  const [choice, setChoice] = useState({
    topic: "",
    partition: "",
    to: queue ? "" : "earliest",
    value: "",
  });
  const [runCanceled, setRunCanceled] = useState(false);
  const { to, value } = choice;
  const topics = [...new Set(current.map(({ topic }) => topic))];
  const partitionCount =
    useTopics().data?.find(({ name }) => name === choice.topic)?.partitions ?? 0;
  const selection = choice.partition === "" ? choice.topic : `${choice.topic}/${choice.partition}`;
  const preview = usePolled(["reset", group, choice], async (signal) => {
    const position = positionOf(to, value);
    if (position === null) return null;
    const body = { to: position, topics: selection === "" ? topics : [selection] };
    const input = { params: { group }, query: { dryRun: true }, body };
    return request("POST /v1/groups/:group/reset", input, signal);
  });
  const { items = [], warnings = [], jobs } = (preview.error === null && preview.data) || {};
  const offsets = items.map(({ topic, partition, before, committed }) => ({
    topic,
    partition,
    before,
    offset: committed,
  }));
  const needsConsent = jobs?.mayRunCanceled === true;
  const reset = async () => {
    const body = { offsets, ...(needsConsent && { runCanceled }) };
    await request("PUT /v1/groups/:group/offsets", { params: { group }, body });
    return `Reset ${plural(offsets.length, "offset")}`;
  };
  const onInput = (event: { currentTarget: HTMLInputElement }) =>
    setChoice({ ...choice, value: event.currentTarget.value });
  const obstacle =
    memberCount > 0 ? (
      <Notice tone="warn" title={`The group has ${plural(memberCount, "active member")}`}>
        Stop its consumers before you reset offsets.
      </Notice>
    ) : (
      inFlight > 0 && (
        <Notice tone="warn" title={`Workers hold ${plural(inFlight, "job")}`}>
          Stop the workers, and let their jobs finish before you reset offsets.
        </Notice>
      )
    );
  const isReady = memberCount + inFlight === 0 && offsets.length > 0 && preview.error === null;
  return (
    <Form
      notice={preview.error === null ? obstacle : <Failure error={preview.error} />}
      verb="Reset"
      isDestructive
      isDisabled={!isReady || (needsConsent && !runCanceled)}
      onSubmit={reset}
    >
      {queue && (
        <p>
          A reset repeats or skips jobs, and leaves delayed jobs and schedules alone
          {(queue.delayed ?? 0) > 0 && <b> (the queue has {count(queue.delayed)})</b>}. To remove
          the waiting jobs, use <b>Clear</b>, which also works while workers run.
        </p>
      )}
      <div class="columns">
        <Select
          label="Topic"
          options={[["", "All"], ...topics]}
          onChange={(topic) => setChoice({ ...choice, topic, partition: "" })}
        />
        <Select
          key={choice.topic}
          label="Partition"
          options={[["", "All"], ...Array.from({ length: partitionCount }, (_, i) => `${i}`)]}
          onChange={(partition) => setChoice({ ...choice, partition })}
        />
        <Select
          label="Reset to"
          options={[...(queue ? [["", "Choose"] as const] : []), ...Object.entries(targets)]}
          onChange={(next) => setChoice({ ...choice, to: next, value: "" })}
        />
        {to === "time" && (
          <Field label="Local time" hint={zoneOf(value === "" ? new Date() : new Date(value))}>
            <input type="datetime-local" step={1} onInput={onInput} />
          </Field>
        )}
        {(to === "offset" || to === "shift") && (
          <Field key={to} label={targets[to]}>
            <input type="number" onInput={onInput} />
          </Field>
        )}
      </div>
      {warnings.length > 0 && (
        <Notice tone="warn" title="Check the preview">
          <ul>
            {warnings.slice(0, warningsMax).map((warning) => (
              <li>{warning}</li>
            ))}
          </ul>
        </Notice>
      )}
      {needsConsent && (
        <Checkbox
          label="Let canceled jobs and duplicates run"
          isChecked={runCanceled}
          onChange={setRunCanceled}
        />
      )}
      <Card title="Preview" note={jobs && `The reset ${formatJobEffect(jobs)}.`}>
        <Loaded query={preview.error === null ? preview : { data: null, error: null }}>
          {() => (
            <Table
              label="Preview"
              rows={items}
              keyOf={(row) => `${row.topic}/${row.partition}`}
              empty={<Empty title="Nothing to reset">Choose partitions and a target.</Empty>}
              columns={(column) => [
                column.text("Partition", (row) => `${row.topic}/${row.partition}`),
                column.optional(
                  column.number("Current", (row) => (row.before < 0 ? null : row.before), 150),
                ),
                column.optional(
                  column.number("New", (row) => row.committed, 150),
                  1,
                ),
                { ...column.text("Effect", effectOf, 180), narrowWidth: 150 },
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Form>
  );
}
