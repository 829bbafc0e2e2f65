// The button that deletes a topic, and its dialog, which says what is lost.

import { useLocation } from "preact-iso/router";
import { lossOfDeleting } from "../../contracts/log/internal_topics.ts";
import { describeWaiting } from "../../text/waiting.ts";
import { useApi } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { Confirm } from "../ui/forms.tsx";
import { href } from "../ui/location.ts";

/** Loads the count when the dialog opens. */
function WaitingLoss({ topic }: { readonly topic: string }) {
  const { data, error } = useApi("GET /v1/topics/:topic/delayed", { params: { topic } });
  if (error === null && (data?.count ?? 0) === 0) return null;
  return <b> It also deletes {describeWaiting(data?.count ?? null)}.</b>;
}

export function DeleteTopic({ topic, isInternal }: { topic: string; isInternal: boolean }) {
  const router = useLocation();
  const loss = lossOfDeleting(topic);
  if (isInternal && loss === null) return null;
  const remove = async () => {
    await request("DELETE /v1/topics/:topic", { params: { topic }, query: { force: isInternal } });
    router.route(href("topics"));
    return `Deleted topic ${topic}`;
  };
  if (isInternal)
    return (
      <Confirm
        verb="Force delete"
        subject={`internal topic ${topic}`}
        name={topic}
        onSubmit={remove}
      >
        Pyralog depends on this topic. Deleting it {loss}. This cannot be undone.
      </Confirm>
    );
  return (
    <Confirm verb="Delete" subject={`topic ${topic}`} name={topic} onSubmit={remove}>
      This permanently deletes the topic and all its records, including those in remote storage.
      <WaitingLoss topic={topic} />
    </Confirm>
  );
}
