// The record browser: search controls, results and export.

import { Download, Pause, Play, RefreshCw } from "lucide-preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError, connection } from "../api/request.ts";
import { count, localTime, plural } from "../ui/format.ts";
import { download, Field, Select } from "../ui/forms.tsx";
import { Badge, Card, Empty, Failure, Notice, Spinner } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { type LogRecord, toCsv } from "./record.ts";
import { Preview, RecordDrawer } from "./record_drawer.tsx";
import { initialProgress, type ScanProgress, type ScanRequest } from "./scan_contract.ts";

const defaults = {
  from: "newest",
  at: "",
  partition: "",
  limit: "100",
  filter: "",
  mode: "text",
  format: "schema",
  isolation: "all",
  record: "",
};
const limits = ["20", "100", "500", "2000", "10000"];
const formats = [
  ["schema", "Automatic"],
  ["auto", "No registry"],
  ["text", "Text"],
  ["base64", "Binary"],
] as const;
const starts = {
  newest: "Newest",
  oldest: "Oldest",
  offset: "Offset",
  time: "Time",
  live: "Live tail",
};

function toRequest(topic: string, view: typeof defaults): ScanRequest {
  return {
    authorization: connection.authorization,
    topic,
    partition: view.partition === "" ? null : Number(view.partition),
    from: view.from,
    at: view.at,
    limit: Number(limits.includes(view.limit) ? view.limit : defaults.limit),
    filter: view.filter,
    isExpression: view.mode === "cel",
    format: formats.find(([format]) => format === view.format)?.[0] ?? "schema",
    isolation: view.isolation === "committed" ? "read_committed" : "read_uncommitted",
  };
}

/** Starts over whenever the request or `revision` changes. */
function useScan(request: ScanRequest, revision: number) {
  const [progress, setProgress] = useState(initialProgress);
  const worker = useRef<Worker>(null);
  const stop = (error: ScanProgress["error"] = null) => {
    worker.current?.terminate();
    setProgress((last) => ({ ...last, isDone: true, error }));
  };
  useEffect(() => {
    const started = new Worker("/console/assets/scan_worker.js", { type: "module" });
    worker.current = started;
    started.onmessage = ({ data }: MessageEvent<ScanProgress>) => setProgress(data);
    started.onerror = () =>
      stop({
        status: 0,
        title: "The search did not start",
        detail: "Check the node, then refresh.",
      });
    started.postMessage(request);
    setProgress(initialProgress());
    return () => started.terminate();
  }, [JSON.stringify(request), revision]);
  return { progress, stop };
}

export function partitionOptions(partitionCount: number): string[] {
  return Array.from({ length: partitionCount }, (_, i) => String(i));
}

function Controls({ partitionCount }: { readonly partitionCount: number }) {
  const [view, update] = useParams(defaults);
  const hourAgo = () => new Date(Date.now() - 3_600_000).toISOString();
  const example =
    view.mode === "cel"
      ? 'value.total > 100 && key.startsWith("a")'
      : "Search keys, values and headers";
  return (
    <div class="toolbar controls">
      <Select
        label="Start"
        options={Object.entries(starts)}
        value={view.from}
        onChange={(from) => update({ from, at: from === "time" ? hourAgo() : "" })}
      />
      {view.from === "offset" && (
        <Field label="Start offset">
          <input
            type="number"
            min={0}
            defaultValue={view.at || "0"}
            onChange={(event) => update({ at: event.currentTarget.value })}
          />
        </Field>
      )}
      {view.from === "time" && (
        <Field label="Start time">
          <input
            type="datetime-local"
            step={1}
            defaultValue={localTime(view.at).slice(0, 19)}
            onChange={({ currentTarget: { value } }) =>
              value && update({ at: new Date(value).toISOString() })
            }
          />
        </Field>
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
          ["all", "Uncommitted"],
          ["committed", "Committed"],
        ]}
        value={view.isolation}
        onChange={(isolation) => update({ isolation })}
      />
      <Select
        label="Match"
        options={[
          ["text", "Text"],
          ["cel", "CEL"],
        ]}
        value={view.mode}
        onChange={(mode) => update({ mode })}
      />
      <div class="grow">
        <Field label="Filter">
          <input
            class={view.mode === "cel" ? "mono" : ""}
            spellcheck={false}
            placeholder={example}
            defaultValue={view.filter}
            onChange={(event) => update({ filter: event.currentTarget.value.trim() })}
          />
        </Field>
      </div>
    </div>
  );
}

function Results({ progress }: { readonly progress: ScanProgress }) {
  const [view, update] = useParams(defaults);
  const idOf = ({ partition, offset }: LogRecord) => `${partition}:${offset}`;
  const offsetMax = Math.max(0, ...progress.records.map(({ offset }) => offset));
  const empty = () => {
    if (progress.error !== null) return null;
    if (view.from === "live")
      return <Empty title="Waiting for records">New records appear here.</Empty>;
    if (!progress.isDone) return <Spinner />;
    if (view.filter !== "")
      return <Empty title="No matching records">Change the filter or the start.</Empty>;
    return <Empty title="No records">Produce a record, or choose an earlier start.</Empty>;
  };
  return (
    <Table
      label="Records"
      rows={progress.records}
      keyOf={idOf}
      empty={empty()}
      columns={(column) => [
        column.optional({
          title: "Timestamp",
          width: 208,
          kind: "mono",
          cell: (row) => <span class="muted">{localTime(row.timestamp)}</span>,
        }),
        column.optional(column.number("Partition", (row) => row.partition, 88)),
        {
          ...column.number(
            "Offset",
            (row) => row.offset,
            Math.max(80, 32 + 9 * count(offsetMax).length),
          ),
          cell: (row) => (
            <button
              type="button"
              class="row-link"
              aria-label={`Open record ${idOf(row)}`}
              onClick={() => update({ record: idOf(row) })}
            >
              {count(row.offset)}
            </button>
          ),
        },
        column.optional({
          title: "Key",
          width: 160,
          kind: "mono",
          cell: (row) => <Preview payload={row.key} />,
        }),
        { title: "Value", kind: "mono", cell: (row) => <Preview payload={row.value} /> },
      ]}
    />
  );
}

export function RecordsTab(props: { topic: string; partitionCount: number; revision: number }) {
  const { topic } = props;
  const [view, update] = useParams(defaults);
  const [refreshCount, setRefreshCount] = useState(0);
  const request = toRequest(topic, view);
  const { progress, stop } = useScan(request, props.revision + refreshCount);
  const { records, isDone, error } = progress;
  const isLive = view.from === "live";
  const isBehind = !isDone && progress.behindCount > 0;
  const exportButton = (format: string, parts: () => string[]) => (
    <button
      type="button"
      disabled={records.length === 0}
      aria-label={`Export ${format}`}
      onClick={() => download(`${topic}.${format.toLowerCase()}`, parts())}
    >
      <Download /> {format}
    </button>
  );
  // Importing the file should append the records in their original order.
  const oldestFirst = () => (isLive || view.from === "newest" ? records.toReversed() : records);
  return (
    <Card>
      <Controls partitionCount={props.partitionCount} />
      <div class="toolbar compact">
        {isBehind && <Badge tone="warn">{plural(progress.behindCount, "record")} behind</Badge>}
        {!isDone && !isBehind && <Badge tone="good">{isLive ? "Live" : "Searching"}</Badge>}
        <span class="muted grow">
          {plural(records.length, "record")}
          {view.filter !== "" && ` · ${count(progress.scannedCount)} scanned`}
          {isLive && ` · ${count(progress.arrivedCount)} arrived`}
          {progress.isTruncated && " · limited to 32 MiB"}
        </span>
        {isBehind && (
          <button type="button" onClick={() => setRefreshCount(refreshCount + 1)}>
            Skip to newest
          </button>
        )}
        {!isLive && (
          <button type="button" onClick={() => update({ from: "live", at: "" })}>
            <Play /> Live tail
          </button>
        )}
        <button type="button" onClick={() => (isDone ? setRefreshCount(refreshCount + 1) : stop())}>
          {isDone ? <RefreshCw /> : <Pause />} {isDone ? "Refresh" : "Stop"}
        </button>
        {exportButton("NDJSON", () => oldestFirst().map(({ line }) => `${line}\n`))}
        {exportButton("CSV", () => [toCsv(oldestFirst())])}
      </div>
      <Failure error={error && new ApiError(error.status, error.title, error.detail)} />
      {progress.failedCount > 0 && (
        <Notice
          tone="warn"
          title={`The filter failed on ${plural(progress.failedCount, "record")}`}
        >
          {progress.filterError}
        </Notice>
      )}
      <Results progress={progress} />
      {view.record !== "" && (
        <RecordDrawer
          topic={topic}
          id={view.record}
          format={request.format}
          onClose={() => update({ record: "" })}
        />
      )}
    </Card>
  );
}
