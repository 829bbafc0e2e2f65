// The cards of a queue's page: its counts, the search, its dead jobs and its settings.

import { runningNote } from "../../text/queue_summary.ts";
import { usePolled } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { count, plural } from "../ui/format.ts";
import { Action, Form } from "../ui/forms.tsx";
import { Card, Stats } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import { DeadCard } from "./dead_card.tsx";
import { FindCard } from "./find_card.tsx";
import { Pause } from "./pause.tsx";
import { ClearQueue } from "./removal.tsx";
import { SettingsCard } from "./settings_card.tsx";
import type { Queue } from "./status.tsx";

interface Props {
  readonly queue: Queue;
}

function RetryNow({ queue: { group, topic } }: Props) {
  const submit = async () => {
    const input = { params: { group }, body: { topic } };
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

/** The queue's own count includes the schedules. */
function useDelays({ topic, delayed }: Queue) {
  const route = "GET /v1/topics/:topic/delayed";
  const input = { params: { topic } };
  const hasDelays = delayed !== 0;
  const load = (signal: AbortSignal) => request(route, input, signal);
  const { data } = usePolled([route, input], load, undefined, hasDelays);
  if (!hasDelays || data === undefined || data.scheduleCount === 0)
    return { Delayed: count(delayed) };
  return {
    Delayed: count(data.count - data.scheduleCount),
    Schedules: <a href={href("topics", topic, "delayed")}>{count(data.scheduleCount)}</a>,
  };
}

function CountsCard({ queue }: Props) {
  const delays = useDelays(queue);
  return (
    <Card
      title="Jobs"
      note={queue.repeatAfterCrash && runningNote}
      actions={
        <>
          {queue.retrying > 0 && <RetryNow queue={queue} />}
          <Pause group={queue.group} isPaused={queue.isPaused} />
          <ClearQueue queue={queue} />
        </>
      }
    >
      <Stats
        values={{
          Waiting: count(queue.waiting),
          ...delays,
          Running: count(queue.running),
          Retrying: count(queue.retrying),
          [queue.deadLetterTopic === null ? "Dropped" : "Dead"]: count(queue.dead),
          "Deleted unfinished": count(queue.deleted),
        }}
      />
    </Card>
  );
}

export function QueueCards({ queue }: Props) {
  return (
    <>
      <CountsCard queue={queue} />
      <FindCard queue={queue} />
      <DeadCard queue={queue} />
      <SettingsCard queue={queue} />
    </>
  );
}
