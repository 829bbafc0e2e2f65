// The controls of the record browser.

import { useLayoutEffect, useState } from "preact/hooks";
import { partitioners } from "../../contracts/operations/search.ts";
import { localTime, zoneOf } from "../ui/format.ts";
import { Field, Select } from "../ui/forms.tsx";
import { useParams } from "../ui/location.ts";
import type { ScanProgress } from "./scan.ts";
import {
  defaults,
  formats,
  hexPattern,
  isKeyMode,
  limits,
  modes,
  partitionerOptions,
  starts,
} from "./view.ts";

/** What the user has typed. It follows the applied value, which Back or a link can change. */
function useDraft(applied: string) {
  const [draft, setDraft] = useState(applied);
  useLayoutEffect(() => setDraft(applied), [applied]);
  const onInput = (event: { currentTarget: HTMLInputElement }) =>
    setDraft(event.currentTarget.value);
  return { value: draft, onInput };
}

function TimeField(props: { label: string; value: string; onChange: (time: string) => void }) {
  const draft = useDraft(props.value && localTime(props.value).slice(0, 19).replace(" ", "T"));
  return (
    <Field label={`${props.label} (${zoneOf(new Date(props.value || Date.now()))})`}>
      <input
        type="datetime-local"
        step={1}
        {...draft}
        onChange={({ currentTarget: { value } }) =>
          props.onChange(value && new Date(value).toISOString())
        }
      />
    </Field>
  );
}

function FilterControls() {
  const [view, update] = useParams(defaults);
  const draft = useDraft(view.filter);
  return (
    <>
      <Select
        label="Match"
        options={modes.map(([mode, label]) => [mode, label])}
        value={view.mode}
        onChange={(mode) => update(mode === "bytes" ? { mode, filter: "" } : { mode })}
      />
      {isKeyMode(view.mode) && (
        <Select
          label="Partitioner"
          options={partitionerOptions}
          value={view.partitioner}
          onChange={(partitioner) => update({ partitioner })}
        />
      )}
      <div class="grow filter">
        <Field label="Filter">
          <input
            class={view.mode === "cel" ? "mono" : ""}
            spellcheck={false}
            placeholder={modes.find(([mode]) => mode === view.mode)?.[2]}
            {...draft}
            {...(view.mode === "bytes" && { pattern: hexPattern })}
            onChange={({ currentTarget: input }) =>
              input.reportValidity() && update({ filter: input.value })
            }
          />
        </Field>
        {draft.value !== view.filter && <small class="unapplied">Press Enter to apply</small>}
      </div>
    </>
  );
}

export function LookupNote({ lookup }: { readonly lookup: NonNullable<ScanProgress["lookup"]> }) {
  const [, update] = useParams(defaults);
  const partitions = [lookup.partition, ...(lookup.otherPartitions ?? [])].sort((a, b) => a - b);
  return (
    <div class="toolbar compact">
      <span class="muted grow">
        Searching only {partitions.length === 1 ? "partition" : "partitions"}{" "}
        {partitions.join(", ")}, assuming the {lookup.partitioner} partitioner (
        {partitioners[lookup.partitioner]}).
      </span>
      <button type="button" onClick={() => update({ partitioner: "any" })}>
        Search all partitions
      </button>
    </div>
  );
}

export function partitionOptions(partitionCount: number): string[] {
  return Array.from({ length: partitionCount }, (_, i) => String(i));
}

export function Controls({ partitionCount }: { readonly partitionCount: number }) {
  const [view, update] = useParams(defaults);
  const offset = useDraft(view.at || "0");
  const hourAgo = () => new Date(Date.now() - 3_600_000).toISOString();
  return (
    <div class="toolbar controls">
      <Select
        label="Start"
        options={Object.entries(starts)}
        value={view.from}
        onChange={(from) => update({ from, at: from === "time" ? hourAgo() : "", until: "" })}
      />
      {view.from === "offset" && (
        <Field label="Start offset">
          <input
            type="number"
            min={0}
            {...offset}
            onChange={(event) => update({ at: event.currentTarget.value })}
          />
        </Field>
      )}
      {view.from === "time" && (
        <>
          <TimeField label="Start time" value={view.at} onChange={(at) => at && update({ at })} />
          <TimeField label="End time" value={view.until} onChange={(until) => update({ until })} />
        </>
      )}
      <Select
        label="Partition"
        options={[["", "All"], ...partitionOptions(partitionCount)]}
        value={view.partition}
        onChange={(partition) => update({ partition })}
      />
      <Select
        label="Limit"
        options={limits}
        value={view.limit}
        onChange={(limit) => update({ limit })}
      />
      <Select
        label="Decoding"
        options={formats}
        value={view.format}
        onChange={(format) => update({ format })}
      />
      <Select
        label="Isolation"
        options={[
          ["committed", "Committed"],
          ["all", "Uncommitted"],
        ]}
        value={view.isolation}
        onChange={(isolation) => update({ isolation })}
      />
      <FilterControls />
    </div>
  );
}
