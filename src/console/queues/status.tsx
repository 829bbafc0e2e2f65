// A queue's name, and its status as a badge.

import { queueStatusLabels } from "../../text/queue_summary.ts";
import type { ItemOf } from "../api/request.ts";
import { Badge, type Tone } from "../ui/layout.tsx";

export type Queue = ItemOf<"GET /v1/queues">;

export function nameOf({ topic, group }: Queue): string {
  return topic === group ? topic : `${topic} (${group})`;
}

export const statusTones: Readonly<Record<Queue["status"], Tone>> = {
  unavailable: "bad",
  paused: "warn",
  blocked: "bad",
  "no-worker": "bad",
  failing: "bad",
  "dead-jobs": "warn",
  "deleted-jobs": "warn",
  retrying: "warn",
  running: "good",
  waiting: "neutral",
  idle: "good",
};

export function QueueStatus({ queue: { status, problem } }: { readonly queue: Queue }) {
  return (
    <Badge tone={statusTones[status]} title={problem ?? queueStatusLabels[status]}>
      {queueStatusLabels[status]}
    </Badge>
  );
}
