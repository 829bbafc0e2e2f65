// The settings of one queue.

import { formatLimits } from "../../text/job_summary.ts";
import { formatBackoff, formatKeeping } from "../../text/queue_summary.ts";
import { count } from "../ui/format.ts";
import { Action } from "../ui/forms.tsx";
import { Card, Stats } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { QueueForm } from "./queue_form.tsx";
import type { Queue } from "./status.tsx";

export function SettingsCard({ queue }: { readonly queue: Queue }) {
  const { topic } = queue;
  const tracking = queue.trackJobs ? ` Jobs are tracked. Limits: ${formatLimits(queue)}.` : "";
  const crash = queue.repeatAfterCrash ? "" : " A job whose worker crashes is not repeated.";
  return (
    <Card
      title="Settings"
      note={`Unfinished jobs are ${formatKeeping(queue)}. Backoff: ${formatBackoff(queue)}.${crash}${tracking}`}
      actions={
        <Action label="Change" title={`Change queue ${topic}`}>
          <QueueForm queue={queue} />
        </Action>
      }
    >
      <Stats
        values={{
          Topic: <a href={href("topics", topic)}>{topic}</a>,
          Partitions: count(queue.partitions),
          Order: queue.orderBy === "key" ? "By key" : "None",
          Attempts: queue.attempts,
          Hold: { declared: "Declared", "first-use": "First use", none: "None" }[
            queue.hold ?? "none"
          ],
        }}
      />
    </Card>
  );
}
