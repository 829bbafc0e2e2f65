// The form that declares a queue, or changes one. It sends only the settings that the user has edited,
// and a change always names the queue's topic and group.

import { useLocation } from "preact-iso/router";
import { useState } from "preact/hooks";
import { exactDuration, rateExamples, rateOf } from "../../text/units.ts";
import { useTopics } from "../api/queries.ts";
import { type Input, request } from "../api/request.ts";
import { Checkbox, Field, type Fields, Form, parsePairs, Select } from "../ui/forms.tsx";
import { Notice } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";
import type { Queue } from "./status.tsx";

type Body = NonNullable<Input<"PUT /v1/queues/:topic">["body"]>;
/** It has every field, so a new setting of the API fails to compile until the form has it. */
type Settings = { readonly [Name in keyof Required<Body>]: Body[Name] | undefined };

const orders = ["key", "none"] as const;

function switchesOf(queue: Queue | undefined) {
  return {
    dropFailed: queue?.deadLetterTopic === null,
    repeatAfterCrash: queue?.repeatAfterCrash ?? true,
    trackJobs: queue?.trackJobs ?? false,
    isFair: queue?.fairBy === "key",
    allowCompaction: queue?.allowCompaction ?? false,
    allowExpiry: queue?.holdsJobs === false,
  };
}

type Switches = ReturnType<typeof switchesOf>;

function rateTextOf(queue: Queue | undefined): string {
  const rate = queue?.rateLimit;
  return rate ? `${rate.max}/${exactDuration(rate.perMs).replace(/^1([a-z]+)$/, "$1")}` : "";
}

function rateLimitOf(text: string) {
  const rate = text === "" ? { max: 0, perMs: 1000 } : rateOf(text);
  if (rate !== null) return rate;
  throw new Error(`The rate limit "${text}" is invalid. Write it like ${rateExamples}.`);
}

function settingsOf(queue: Queue | undefined, field: Fields, switches: Switches): Settings {
  const text = (name: string): string => field(name).trim();
  const edited = (name: string, before: number | undefined, factor = 1) => {
    const value = Math.round(factor * Number(text(name)));
    return text(name) === "" || value === before ? undefined : value;
  };
  /** An empty field removes the limit. */
  const limit = (name: "concurrency" | "concurrencyPerKey") => {
    const value = Number(text(name));
    return value === (queue?.[name] ?? 0) ? undefined : value;
  };
  const before = switchesOf(queue);
  const switched = (name: keyof Switches) =>
    switches[name] === before[name] ? undefined : switches[name];
  const pairs = parsePairs(field("config"));
  const letters = text("deadLetterTopic");
  const keepsLetters = switches.dropFailed || letters === "" || letters === queue?.deadLetterTopic;
  const fairBy = switches.isFair ? "key" : "none";
  return {
    group: queue?.group ?? (text("group") || undefined),
    orderBy: orders.find((each) => each === field("order") && each !== queue?.orderBy),
    partitions: edited("partitions", queue?.partitions),
    replicationFactor: edited("replicationFactor", undefined),
    config: pairs.length === 0 ? undefined : Object.fromEntries(pairs),
    attempts: edited("attempts", queue?.attempts),
    backoffMs: edited("backoff", queue?.backoffMs, 1000),
    maxBackoffMs: edited("maxBackoff", queue?.maxBackoffMs, 1000),
    deadLetterTopic: keepsLetters ? undefined : letters,
    dropFailed: switched("dropFailed") || undefined,
    repeatAfterCrash: switched("repeatAfterCrash"),
    trackJobs: switched("trackJobs"),
    fairBy: switched("isFair") === undefined ? undefined : fairBy,
    concurrency: limit("concurrency"),
    concurrencyPerKey: limit("concurrencyPerKey"),
    rateLimit: text("rateLimit") === rateTextOf(queue) ? undefined : rateLimitOf(text("rateLimit")),
    allowCompaction: switches.allowCompaction || switched("allowCompaction"),
    allowExpiry: switches.allowExpiry,
  };
}

/** `empty` says what applies while the field is empty. */
function NumberField(props: {
  readonly label: string;
  readonly name: string;
  readonly value: number | null | undefined;
  readonly empty: string;
  readonly min?: number | undefined;
  readonly hint?: string;
}) {
  const { label, name, value, empty, min = 1, hint } = props;
  return (
    <Field label={label} hint={hint}>
      <input name={name} type="number" min={min} defaultValue={value ?? ""} placeholder={empty} />
    </Field>
  );
}

function SecondsField(props: {
  readonly label: string;
  readonly name: string;
  readonly ms: number | undefined;
  readonly empty: string;
}) {
  const { label, name, ms, empty } = props;
  const value = ms === undefined ? "" : ms / 1000;
  return (
    <Field label={`${label} in seconds`}>
      <input
        name={name}
        type="number"
        min={0}
        step="any"
        defaultValue={value}
        placeholder={empty}
      />
    </Field>
  );
}

function RetryFields({ queue, isDropping }: { queue: Queue | undefined; isDropping: boolean }) {
  // A queue that has dropped its failed jobs keeps them again only once it gets a topic.
  const letters = queue && (queue.deadLetterTopic ?? `dlq.${queue.group}`);
  return (
    <div class="columns">
      <NumberField label="Attempts" name="attempts" value={queue?.attempts} empty="5" />
      <Field label="Dead-letter topic">
        <input
          name="deadLetterTopic"
          maxLength={249}
          disabled={isDropping}
          required={queue !== undefined}
          defaultValue={letters}
          placeholder="dlq. and the group"
        />
      </Field>
      <SecondsField label="First backoff" name="backoff" ms={queue?.backoffMs} empty="1" />
      <SecondsField
        label="Longest backoff"
        name="maxBackoff"
        ms={queue?.maxBackoffMs}
        empty="900"
      />
    </div>
  );
}

function LimitFields({ queue }: { queue: Queue | undefined }) {
  return (
    <div class="columns">
      <NumberField
        label="Concurrency"
        name="concurrency"
        value={queue?.concurrency}
        empty="No limit"
        hint="Running jobs, over all workers."
      />
      <NumberField
        label="Concurrency per key"
        name="concurrencyPerKey"
        value={queue?.concurrencyPerKey}
        empty="No limit"
      />
      <Field label="Rate limit" hint={`Such as ${rateExamples}.`}>
        <input name="rateLimit" defaultValue={rateTextOf(queue)} placeholder="No limit" />
      </Field>
    </div>
  );
}

function NameFields({ onTopic }: { onTopic: (topic: string) => void }) {
  return (
    <div class="columns">
      <Field label="Topic" hint="A missing topic is created.">
        <input
          name="topic"
          required
          maxLength={249}
          onInput={(event) => onTopic(event.currentTarget.value.trim())}
        />
      </Field>
      <Field label="Group" hint="Each group gets every job of the topic.">
        <input name="group" maxLength={255} placeholder="The topic's name" />
      </Field>
    </div>
  );
}

export function QueueForm(props: { readonly queue?: Queue }) {
  const router = useLocation();
  // A refresh of the page must not change which fields count as edited.
  const [queue] = useState(props.queue);
  const [topic, setTopic] = useState(queue?.topic ?? "");
  const [order, setOrder] = useState<string>(queue?.orderBy ?? "");
  const [switches, setSwitches] = useState(switchesOf(queue));
  const isExisting = useTopics().data?.some(({ name }) => name === topic) === true;
  const declare = async (field: Fields) => {
    const settings = Object.entries(settingsOf(queue, field, switches));
    const body = Object.fromEntries(settings.filter(([, value]) => value !== undefined));
    const declared = await request("PUT /v1/queues/:topic", { params: { topic }, body });
    if (queue === undefined) router.route(href("queues", declared.group));
    const expiry = declared.holdsJobs ? "" : ", but it has no hold on its unfinished jobs";
    return `${queue === undefined ? "Declared" : "Changed"} queue ${topic}${expiry}`;
  };
  const checkbox = (name: keyof Switches, label: string) => (
    <Checkbox
      label={label}
      isChecked={switches[name]}
      onChange={(isChecked) => setSwitches({ ...switches, [name]: isChecked })}
    />
  );
  const notice = isExisting && order === "key" && queue?.orderBy !== "key" && (
    <Notice tone="warn" title="Check the topic's producers first">
      The topic will reject a key in the wrong partition, even after the queue is deleted. Producers
      that use librdkafka need partitioner=murmur2_random.
    </Notice>
  );
  return (
    <Form verb={queue === undefined ? "Declare" : "Save"} notice={notice} onSubmit={declare}>
      {queue === undefined && <NameFields onTopic={setTopic} />}
      <div class="columns">
        <Select
          label="Order"
          name="order"
          value={order}
          onChange={setOrder}
          options={[
            ...(queue === undefined ? [["", "Default (none)"] as const] : []),
            ["key", "By key"],
            ["none", "None"],
          ]}
          hint="By key, each key's jobs run one at a time."
        />
        <NumberField
          label="Partitions"
          name="partitions"
          min={queue?.partitions}
          value={queue?.partitions}
          empty="Default"
          hint="An ordered or tracked queue cannot get more."
        />
      </div>
      <h3>Failures</h3>
      <RetryFields queue={queue} isDropping={switches.dropFailed} />
      {checkbox("dropFailed", "Drop a job after its last attempt")}
      {checkbox("repeatAfterCrash", "Repeat a job after its worker crashed")}
      {!switches.repeatAfterCrash && (
        <small>Such a job is dead instead, and the workers prefetch no jobs.</small>
      )}
      <h3>Tracking and limits</h3>
      {checkbox("trackJobs", "Track jobs, for IDs, priorities, results and progress")}
      {checkbox("isFair", "Be fair: start the key with the fewest running jobs")}
      <LimitFields queue={queue} />
      <small>Fairness and each limit turn tracking on, which needs a single partition.</small>
      <h3>Storage</h3>
      {queue === undefined && !isExisting && (
        <NumberField
          label="Replication factor"
          name="replicationFactor"
          value={null}
          empty="Default"
        />
      )}
      <Field label="Topic configs" hint="One name=value pair per line. Other configs are kept.">
        <textarea name="config" rows={2} placeholder="max.message.bytes=4MiB" />
      </Field>
      {checkbox(
        "allowCompaction",
        "Allow compaction, which deletes a job once its key has a newer one",
      )}
      {isExisting &&
        !queue?.holdsJobs &&
        checkbox("allowExpiry", "Allow expiry of unfinished jobs, if this user cannot set a hold")}
    </Form>
  );
}
