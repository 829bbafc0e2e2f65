// Deletes a group, or its offsets for one topic. For a share group, the node first says what that does to
// its jobs. A queue's own Delete button is in queues/removal.tsx.

import { useLocation } from "preact-iso/router";
import { useState } from "preact/hooks";
import { formatDeletionEffect, type JobEffect } from "../../text/job_effect.ts";
import { type Query, usePolled } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { Action, Form, Select } from "../ui/forms.tsx";
import { Loaded } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";

type Preview = Query<{ readonly jobs?: JobEffect } | void>;

interface Props {
  readonly group: string;
  readonly isQueue: boolean;
}

function Effect({ preview }: { readonly preview: Preview }) {
  return (
    <Loaded query={preview}>
      {(found) =>
        typeof found === "object" && found.jobs && <p>{formatDeletionEffect(found.jobs)}</p>
      }
    </Loaded>
  );
}

function GroupForm({ group, isQueue }: Props) {
  const router = useLocation();
  const params = { group };
  const preview = usePolled(
    ["deletion", group],
    (signal) => request("DELETE /v1/groups/:group", { params, query: { dryRun: true } }, signal),
    undefined,
    isQueue,
  );
  const submit = async () => {
    await request("DELETE /v1/groups/:group", { params });
    router.route(href(isQueue ? "queues" : "groups"));
    return `Deleted group ${group}`;
  };
  return (
    <Form verb="Delete" isDestructive onSubmit={submit}>
      {isQueue ? (
        <>
          <p>
            This deletes the record of which jobs are finished. The topic and the dead letters stay.
          </p>
          <Effect preview={preview} />
        </>
      ) : (
        <p>
          This deletes the committed offsets. Consumers that rejoin start at their auto.offset.reset
          position.
        </p>
      )}
    </Form>
  );
}

export function DeleteGroup(props: Props) {
  return (
    <Action label="Delete" title={`Delete group ${props.group}?`} class="danger">
      <GroupForm {...props} />
    </Action>
  );
}

function OffsetsForm({ group, isQueue, topics }: Props & { readonly topics: readonly string[] }) {
  const [topic, setTopic] = useState(topics[0] ?? "");
  const params = { group };
  const preview = usePolled(
    ["deletion", group, topic],
    (signal) =>
      request(
        "DELETE /v1/groups/:group/offsets",
        { params, query: { topic, dryRun: true } },
        signal,
      ),
    undefined,
    isQueue,
  );
  const submit = async () => {
    await request("DELETE /v1/groups/:group/offsets", { params, query: { topic } });
    return `Deleted the offsets for ${topic}`;
  };
  return (
    <Form verb="Delete" isDestructive onSubmit={submit}>
      <Select label="Topic" value={topic} options={topics} onChange={setTopic} />
      {isQueue ? (
        <Effect preview={preview} />
      ) : (
        <p>
          No member may subscribe to the topic. If the group reads it again, it starts at its
          auto.offset.reset position.
        </p>
      )}
    </Form>
  );
}

export function DeleteOffsets(props: Props & { readonly topics: readonly string[] }) {
  return (
    <Action label="Delete offsets" title="Delete a topic's offsets?">
      <OffsetsForm {...props} />
    </Action>
  );
}
