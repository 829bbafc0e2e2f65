// The record browser: the state of its search, and the results.

import { Download, Pause, Play, RefreshCw } from "lucide-preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { count, localTime, plural, sum, timeWidth } from "../ui/format.ts";
import { download, useChange } from "../ui/forms.tsx";
import { Badge, Card, Empty, Failure, Notice, Spinner } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import { Table } from "../ui/table.tsx";
import { Controls, LookupNote } from "./controls.tsx";
import { exportLines } from "./export.ts";
import { type LogRecord, toCsv } from "./record.ts";
import { type Partition, Preview, RecordDrawer } from "./record_drawer.tsx";
import { initialProgress, Scan, type ScanProgress, type ScanRequest } from "./scan.ts";
import { defaults, formatOf, isolationOf, toRequest } from "./view.ts";

/** Starts over whenever the request or `revision` changes. */
function useScan(request: ScanRequest, revision: number) {
  const [progress, setProgress] = useState(initialProgress);
  const scan = useMemo(() => new Scan(request), [JSON.stringify(request), revision]);
  const running = useRef<AbortController>(null);
  const start = () => {
    running.current = new AbortController();
    setProgress((last) => ({ ...last, isDone: false }));
    void scan.run(setProgress, running.current.signal);
  };
  const stop = () => {
    running.current?.abort();
    setProgress((last) => ({ ...last, isDone: true, error: null }));
  };
  useEffect(() => {
    setProgress(initialProgress());
    start();
    return () => running.current?.abort();
  }, [scan]);
  return { progress, stop, resume: start };
}

/** A record that was opened here has its own entry in the history, so that Back closes it. */
function useDrawer() {
  const [view, update] = useParams(defaults);
  const opened = useRef("");
  return {
    open: (record: string) => update({ record: (opened.current = record) }, true),
    close: () => (opened.current === view.record ? history.back() : update({ record: "" })),
  };
}

function Results({ progress, onOpen }: { progress: ScanProgress; onOpen: (id: string) => void }) {
  const [view] = useParams(defaults);
  const idOf = ({ partition, offset }: LogRecord) => `${partition}:${offset}`;
  const offsetMax = Math.max(0, ...progress.records.map(({ offset }) => offset));
  const empty = () => {
    if (view.from === "time" && Date.parse(view.until) <= Date.parse(view.at))
      return <Empty title="The end time is not after the start time">Change one of them.</Empty>;
    if (progress.error !== null) return null;
    if (view.from === "live")
      return <Empty title="Waiting for records">New records appear here.</Empty>;
    if (!progress.isDone) return <Spinner />;
    if (progress.remainingCount > 0)
      return <Empty title="Stopped before a match">Refresh to start over.</Empty>;
    if (progress.blockedCount > 0)
      return <Empty title="No committed records">An open transaction holds back the rest.</Empty>;
    if (view.filter !== "")
      return <Empty title="No matching records">Change the filter or the start.</Empty>;
    if (view.from === "time")
      return (
        <Empty title="No records in this period">Choose an earlier start or a later end.</Empty>
      );
    if (view.from === "offset")
      return <Empty title="No records from this offset">Choose a lower one.</Empty>;
    return <Empty title="No records">Produce a record to see it here.</Empty>;
  };
  return (
    <Table
      label="Records"
      rows={progress.records}
      keyOf={idOf}
      empty={empty()}
      columns={(column) => [
        column.optional(
          {
            title: "Timestamp",
            width: timeWidth,
            sortBy: (row) => Date.parse(row.timestamp ?? "") || null,
            kind: "mono",
            cell: (row) => <span class="muted">{localTime(row.timestamp)}</span>,
          },
          1,
        ),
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
              aria-label={`Open record ${row.partition}:${count(row.offset)}`}
              onClick={() => onOpen(idOf(row))}
            >
              {count(row.offset)}
            </button>
          ),
        },
        column.optional(
          {
            title: "Key",
            width: 140,
            kind: "mono",
            sortBy: (row) => row.key.text,
            cell: (row) => <Preview payload={row.key} />,
          },
          2,
        ),
        {
          title: "Value",
          kind: "mono",
          minWidth: 260,
          sortBy: (row) => row.value.text,
          cell: (row) =>
            row.erased ? <Badge tone="warn">key erased</Badge> : <Preview payload={row.value} />,
        },
      ]}
    />
  );
}

/** How many offsets the searched partitions have gained since the search. */
function countNewer(
  { ends, blockedCount }: ScanProgress,
  partitions: readonly Partition[],
): number {
  const gainOf = ({ partition, endOffset }: Partition) =>
    Math.max(0, (endOffset ?? 0) - (ends.get(partition) ?? Infinity));
  return Math.max(0, sum(partitions, gainOf) - blockedCount);
}

export function RecordsTab(props: {
  topic: string;
  partitionCount: number;
  partitions: readonly Partition[];
  revision: number;
}) {
  const { topic } = props;
  const [view, update] = useParams(defaults);
  const [refreshCount, setRefreshCount] = useState(0);
  const request = toRequest(topic, view);
  const { isLive } = request;
  // A tail finds new records by itself.
  const { progress, stop, resume } = useScan(request, refreshCount + (isLive ? 0 : props.revision));
  const drawer = useDrawer();
  const exporting = useChange();
  const { records, isDone, error, scannedCount, remainingCount } = progress;
  const isPaused = isLive && isDone && error === null;
  const isBehind = isLive && !isDone && view.filter !== "" && remainingCount > 0;
  const isSearching = !isLive && view.filter !== "" && remainingCount > 0;
  const isNewest = view.from === "newest" && isDone && error === null && view.filter === "";
  const newerCount = isNewest ? countNewer(progress, props.partitions) : 0;
  // A list with room shows what arrives. A full one keeps the rows that the user is reading.
  const isOutdated =
    newerCount > 0 && records.length < request.search.limit && !progress.isTruncated;
  useEffect(() => {
    if (isOutdated && view.record === "") setRefreshCount((last) => last + 1);
  }, [sum(props.partitions, ({ endOffset }) => endOffset ?? 0)]);
  const exportButton = (format: string, save: (name: string) => Promise<string | null>) => (
    <button
      type="button"
      disabled={records.length === 0 || exporting.isPending}
      aria-label={`Export ${format}`}
      onClick={() => exporting.mutate(() => save(`${topic}.${format.toLowerCase()}`))}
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
        {isBehind && <Badge tone="warn">{plural(remainingCount, "record")} behind</Badge>}
        {!isDone && !isBehind && <Badge tone="good">{isLive ? "Live" : "Searching"}</Badge>}
        {progress.blockedCount > 0 && (
          <Badge tone="warn">
            {plural(progress.blockedCount, "record")} behind an open transaction
          </Badge>
        )}
        {progress.isPartial && (
          <Badge tone="warn" title="The topic has lost its oldest records, or is compacted">
            History may be incomplete
          </Badge>
        )}
        {progress.isUnordered && (
          <Badge tone="warn" title="The key is in several partitions, and is shown by timestamp">
            Order unknown
          </Badge>
        )}
        {newerCount > 0 && <Badge tone="accent">{count(newerCount)} newer</Badge>}
        {isPaused && <Badge>Paused</Badge>}
        {progress.skippedCount > 0 && (
          <Badge tone="warn" title="More records arrived at once than the list holds">
            {count(progress.skippedCount)} skipped
          </Badge>
        )}
        <span class="muted grow">
          {plural(records.length, "record")}
          {view.filter !== "" && ` · ${count(scannedCount)} scanned`}
          {isSearching && ` · ${count(remainingCount)} left`}
          {isLive && ` · ${count(progress.arrivedCount)} arrived`}
          {progress.isTruncated && " · limited to 32 MiB"}
        </span>
        {isSearching && (
          <span class="meter search-meter accent">
            <progress
              aria-label="Searched"
              value={scannedCount}
              max={scannedCount + remainingCount}
            />
          </span>
        )}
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
        {!isDone && (
          <button type="button" onClick={stop}>
            <Pause /> {isLive ? "Pause" : "Stop"}
          </button>
        )}
        {isPaused && (
          <button type="button" onClick={resume}>
            <Play /> Resume
          </button>
        )}
        {isDone && !isPaused && (
          <button type="button" onClick={() => setRefreshCount(refreshCount + 1)}>
            <RefreshCw /> Refresh
          </button>
        )}
        {exportButton("NDJSON", async (name) => {
          const lines = await exportLines(topic, props.partitionCount, oldestFirst());
          download(name, lines);
          const goneCount = records.length - lines.length;
          return goneCount === 0
            ? null
            : `The export lacks ${plural(goneCount, "record")} that the topic no longer has`;
        })}
        {exportButton("CSV", (name) => {
          download(name, [toCsv(oldestFirst())]);
          return Promise.resolve(null);
        })}
      </div>
      {progress.lookup && <LookupNote lookup={progress.lookup} />}
      <Failure error={error ?? exporting.error} />
      {progress.failedCount > 0 && (
        <Notice
          tone="warn"
          title={`The filter failed on ${plural(progress.failedCount, "record")}`}
        >
          {progress.filterError}
        </Notice>
      )}
      <Results progress={progress} onOpen={drawer.open} />
      {view.record !== "" && (
        <RecordDrawer
          topic={topic}
          id={view.record}
          partitions={props.partitions}
          format={formatOf(view)}
          isolation={isolationOf(view)}
          onClose={drawer.close}
        />
      )}
    </Card>
  );
}
