// The form that declares a queue, or changes one. A change always names the queue's topic and group.

import { useLocation } from "preact-iso/router";
import { useState } from "preact/hooks";
import { useTopics } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { Checkbox, Field, type Fields, Form, Select } from "../ui/forms.tsx";
import { Notice } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import type { Queue } from "./status.tsx";

const orders = ["key", "none"] as const;

export function QueueForm(props: { readonly queue?: Queue }) {
  const router = useLocation();
  // A refresh of the page must not change which fields count as edited.
  const [queue] = useState(props.queue);
  const [topic, setTopic] = useState(queue?.topic ?? "");
  const [order, setOrder] = useState<string>(queue?.orderBy ?? "");
  const [allowCompaction, setAllowCompaction] = useState(queue?.allowCompaction ?? false);
  const [allowExpiry, setAllowExpiry] = useState(queue?.holdsJobs === false);
  const isExisting = useTopics().data?.some(({ name }) => name === topic) === true;
  const declare = async (field: Fields) => {
    /** Undefined if the field is empty or unchanged. */
    const edited = (name: string, before: number | undefined, factor = 1) => {
      const value = Math.round(factor * Number(field(name)));
      return field(name) === "" || value === before ? undefined : value;
    };
    const settings = {
      group: queue?.group ?? (field("group").trim() || undefined),
      orderBy: orders.find((each) => each === order && each !== queue?.orderBy),
      partitions: edited("partitions", queue?.partitions),
      attempts: edited("attempts", queue?.attempts),
      backoffMs: edited("backoff", queue?.backoffMs, 1000),
      maxBackoffMs: edited("maxBackoff", queue?.maxBackoffMs, 1000),
      allowCompaction: allowCompaction || (queue?.allowCompaction ? false : undefined),
      allowExpiry,
    };
    const body = Object.fromEntries(
      Object.entries(settings).filter(([, value]) => value !== undefined),
    );
    const declared = await request("PUT /v1/queues/:topic", { params: { topic }, body });
    if (queue === undefined) router.route(href("queues", declared.group));
    const expiry = declared.holdsJobs ? "" : ", but it has no hold on its unfinished jobs";
    return `${queue === undefined ? "Declared" : "Changed"} queue ${topic}${expiry}`;
  };
  const seconds = (ms: number | undefined) => (ms === undefined ? "" : ms / 1000);
  const notice = isExisting && order === "key" && queue?.orderBy !== "key" && (
    <Notice tone="warn" title="Check the topic's producers first">
      The topic will reject a key in the wrong partition, even after the queue is deleted. Producers
      that use librdkafka need partitioner=murmur2_random.
    </Notice>
  );
  return (
    <Form verb={queue === undefined ? "Declare" : "Save"} notice={notice} onSubmit={declare}>
      {queue === undefined && (
        <div class="columns">
          <Field label="Topic" hint="A missing topic is created, and so is a dead-letter topic.">
            <input
              name="topic"
              required
              maxLength={249}
              onInput={(event) => setTopic(event.currentTarget.value.trim())}
            />
          </Field>
          <Field label="Group" hint="Each group gets every job of the topic.">
            <input name="group" maxLength={255} placeholder="The topic's name" />
          </Field>
        </div>
      )}
      <div class="columns">
        <Select
          label="Order"
          value={order}
          onChange={setOrder}
          options={[
            ...(queue === undefined ? [["", "Default (none)"] as const] : []),
            ["key", "By key"],
            ["none", "None"],
          ]}
          hint="By key, each key's jobs run one at a time."
        />
        <Field label="Partitions" hint="A queue that is ordered by key cannot get more later.">
          <input
            name="partitions"
            type="number"
            min={queue?.partitions ?? 1}
            defaultValue={queue?.partitions}
            placeholder="Default"
          />
        </Field>
      </div>
      <div class="columns">
        <Field label="Attempts">
          <input
            name="attempts"
            type="number"
            min={1}
            defaultValue={queue?.attempts}
            placeholder="5"
          />
        </Field>
        <Field label="First backoff in seconds">
          <input
            name="backoff"
            type="number"
            min={0}
            step="any"
            defaultValue={seconds(queue?.backoffMs)}
            placeholder="1"
          />
        </Field>
        <Field label="Longest backoff in seconds">
          <input
            name="maxBackoff"
            type="number"
            min={0}
            step="any"
            defaultValue={seconds(queue?.maxBackoffMs)}
            placeholder="900"
          />
        </Field>
      </div>
      {isExisting && (
        <Checkbox
          label="Allow compaction, which deletes a job once its key has a newer one"
          isChecked={allowCompaction}
          onChange={setAllowCompaction}
        />
      )}
      {isExisting && !queue?.holdsJobs && (
        <Checkbox
          label="Allow expiry of unfinished jobs, if this user cannot set a hold"
          isChecked={allowExpiry}
          onChange={setAllowExpiry}
        />
      )}
    </Form>
  );
}
