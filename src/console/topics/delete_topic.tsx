// The button that deletes a topic, and its dialog, which says what is lost.

import { useLocation } from "preact-iso/router";
import { lossOfDeleting } from "../../contracts/log/internal_topics.ts";
import { isLoading, usePolled } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { Action, ConfirmForm } from "../ui/forms.tsx";
import { href } from "../ui/location.ts";
import { LossPreview } from "../ui/loss_preview.tsx";

interface Props {
  readonly topic: string;
  readonly isInternal: boolean;
}

function DeleteForm({ topic, isInternal, verb }: Props & { readonly verb: string }) {
  const router = useLocation();
  const remove = (dryRun: boolean, signal?: AbortSignal) => {
    const input = { params: { topic }, query: { force: isInternal, dryRun } };
    return request("DELETE /v1/topics/:topic", input, signal);
  };
  const preview = usePolled(
    ["delete topic", topic],
    async (signal) => (await remove(true, signal)) ?? null,
  );
  const submit = async () => {
    await remove(false);
    router.route(href("topics"));
    return `Deleted topic ${topic}`;
  };
  return (
    <ConfirmForm verb={verb} name={topic} isDisabled={isLoading(preview)} onSubmit={submit}>
      <p>
        {isInternal
          ? `Pyralog depends on this topic. Deleting it ${lossOfDeleting(topic)}. This cannot be undone.`
          : "This permanently deletes the topic and all its records, including those in remote storage."}
      </p>
      <LossPreview query={preview} />
      {preview.data?.queues.map(({ group }) => (
        <p key={group}>
          To remove the queue too, <a href={href("queues", group)}>open queue {group}</a> and delete
          it with its topic.
        </p>
      ))}
    </ConfirmForm>
  );
}

export function DeleteTopic(props: Props) {
  const { topic, isInternal } = props;
  if (isInternal && lossOfDeleting(topic) === null) return null;
  const verb = isInternal ? "Force delete" : "Delete";
  return (
    <Action
      label={verb}
      title={`${verb} ${isInternal ? "internal " : ""}topic ${topic}?`}
      class="danger"
    >
      <DeleteForm {...props} verb={verb} />
    </Action>
  );
}
