// Clears or deletes a queue. Each dialog shows the node's dry run for the options that are checked.

import { useLocation } from "preact-iso/router";
import { useState } from "preact/hooks";
import { isLoading, usePolled } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { plural } from "../ui/format.ts";
import { Action, Checkbox, ConfirmForm, Form } from "../ui/forms.tsx";
import { href } from "../ui/location.ts";
import { LossPreview } from "../ui/loss_preview.tsx";
import { nameOf, type Queue } from "./status.tsx";

interface Props {
  readonly queue: Queue;
}

function ClearForm({ queue: { topic, group } }: Props) {
  const [delayed, setDelayed] = useState(false);
  const clear = (dryRun: boolean, signal?: AbortSignal) => {
    const input = { params: { topic }, query: { dryRun }, body: { group, delayed } };
    return request("POST /v1/queues/:topic/clear", input, signal);
  };
  const preview = usePolled(["clear", topic, group, delayed], (signal) => clear(true, signal));
  const submit = async () => {
    const { lost } = await clear(false);
    if (lost.waiting === null || lost.delayed === null) return `Cleared queue ${topic}`;
    return `Removed ${plural(lost.waiting + lost.delayed, "job")}`;
  };
  return (
    <Form verb="Clear" isDestructive isDisabled={isLoading(preview)} onSubmit={submit}>
      <p>This removes the jobs that wait, so they never run. The workers can keep running.</p>
      <Checkbox
        label="Also remove the delayed jobs"
        isChecked={delayed}
        isDisabled={!delayed && (preview.data?.otherQueueCount ?? 0) > 0}
        onChange={setDelayed}
      />
      <LossPreview query={preview} />
    </Form>
  );
}

export function ClearQueue({ queue }: Props) {
  return (
    <Action label="Clear" title={`Clear queue ${nameOf(queue)}?`} class="danger">
      <ClearForm queue={queue} />
    </Action>
  );
}

function DeleteForm({ queue: { topic, group } }: Props) {
  const router = useLocation();
  const [deleteTopic, setDeleteTopic] = useState(false);
  const remove = (dryRun: boolean, signal?: AbortSignal) => {
    const input = { params: { topic }, query: { group, deleteTopic, dryRun } };
    return request("DELETE /v1/queues/:topic", input, signal);
  };
  const preview = usePolled(["delete queue", topic, group, deleteTopic], (signal) =>
    remove(true, signal),
  );
  const submit = async () => {
    await remove(false);
    router.route(href("queues"));
    return `Deleted queue ${topic}`;
  };
  return (
    <ConfirmForm verb="Delete" name={group} isDisabled={isLoading(preview)} onSubmit={submit}>
      <Checkbox
        label={`Also delete the topic ${topic}, with its delayed jobs and schedules`}
        isChecked={deleteTopic}
        isDisabled={!deleteTopic && (preview.data?.otherQueueCount ?? 0) > 0}
        onChange={setDeleteTopic}
      />
      <LossPreview query={preview} />
    </ConfirmForm>
  );
}

export function DeleteQueue({ queue }: Props) {
  return (
    <Action label="Delete" title={`Delete queue ${nameOf(queue)}?`} class="danger">
      <DeleteForm queue={queue} />
    </Action>
  );
}
