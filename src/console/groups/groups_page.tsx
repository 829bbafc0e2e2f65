// The list of consumer groups. The listing has the lag of all groups. A diagnosis takes several
// requests within the cluster, so only the visible rows load theirs, unless the table is sorted by it.

import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { queueStatusLabels } from "../../text/queue_summary.ts";
import { useList, usePolled } from "../api/queries.ts";
import { type ItemOf, request, requestAll } from "../api/request.ts";
import { type Queue, statusTones } from "../queues/status.tsx";
import type { Column } from "../ui/columns.tsx";
import { contains, largeCount, plural, unknown } from "../ui/format.ts";
import { SearchBox } from "../ui/forms.tsx";
import { Badge, Card, Empty, Figure, Loaded, Page, type Tone } from "../ui/layout.tsx";
import { useParams } from "../ui/location.ts";
import type { SortKey } from "../ui/sort_rows.ts";
import { Table } from "../ui/table.tsx";
import { behind, findingTitles } from "./lag.ts";

/** `failing` is one of the group's queues whose jobs fail, which its lag does not show. */
type Group = ItemOf<"GET /v1/groups"> & { readonly failing?: Queue | undefined };
type Report = NonNullable<Group["diagnosis"]>;

interface Diagnosis {
  readonly tone: Tone;
  readonly label: string;
  readonly detail?: string;
  readonly seconds: number | null;
}

const severities: readonly Tone[] = ["good", "neutral", "accent", "warn", "bad"];
const trends = {
  // A group that reads live records is rarely at a lag of 0, so one label covers both.
  "caught-up": { tone: "good", label: "Keeping up" },
  steady: { tone: "good", label: "Keeping up" },
  shrinking: { tone: "neutral", label: "Catching up" },
  growing: { tone: "warn", label: "Falling behind" },
} as const;

/** Returns null if only the group's report can tell. */
function diagnoseListing({ lag, type, state }: Group): Diagnosis | null {
  if (lag === undefined) return null;
  if (lag.unavailablePartitions > 0) {
    const detail = `${plural(lag.unavailablePartitions, "partition")} unavailable`;
    return { tone: "bad", label: findingTitles["unavailable-partition"], detail, seconds: null };
  }
  if (lag.records > 0 || lag.topics.length === 0 || type === "share") return null;
  // Members can be stuck on a partition for which they have never committed.
  return state === "Empty" ? { tone: "good", label: "Caught up", seconds: 0 } : null;
}

function diagnoseReport(report: Report, row: Group): Diagnosis {
  const { causes, warnings, trend, lag, seconds, queue } = report;
  const [first] = [...warnings, ...causes];
  if (first !== undefined) {
    const tone = warnings.length > 0 || first.code === "unavailable-partition" ? "bad" : "warn";
    return { tone, label: findingTitles[first.code], detail: first.reason, seconds };
  }
  if (row.failing !== undefined) {
    const { status } = row.failing;
    return { tone: statusTones[status], label: queueStatusLabels[status], seconds };
  }
  if (lag === 0) return { ...trends["caught-up"], seconds };
  if (queue?.inFlight) return { tone: "good", label: "Running jobs", seconds };
  if (queue?.waiting) return { tone: "neutral", label: "Jobs waiting", seconds };
  if (trend !== null) return { ...trends[trend], seconds };
  const hasOffsets = row.lag?.topics.length !== 0;
  return { tone: "neutral", label: hasOffsets ? "Has unread records" : "No offsets", seconds };
}

async function loadDiagnosis(row: Group, signal: AbortSignal): Promise<Diagnosis> {
  const params = { group: row.group };
  return diagnoseReport(await request("GET /v1/groups/:group/lag", { params }, signal), row);
}

/** Keeps a request short although each of its groups may need the disk. */
const reportsPerPage = 200;
/** By the signal of one sort. */
const allReports = new WeakMap<AbortSignal, Promise<Map<string, Report | undefined>>>();

async function loadAllReports(signal: AbortSignal) {
  const query = { diagnose: true, limit: reportsPerPage };
  const groups = await requestAll("GET /v1/groups", { query }, signal);
  return new Map(groups.map(({ group, diagnosis }) => [group, diagnosis]));
}

async function diagnoseForSort(row: Group, signal: AbortSignal): Promise<Diagnosis> {
  const reports = allReports.get(signal) ?? loadAllReports(signal);
  allReports.set(signal, reports);
  const report = (await reports).get(row.group);
  return report === undefined ? loadDiagnosis(row, signal) : diagnoseReport(report, row);
}

function Diagnosed({
  row,
  show,
}: {
  row: Group;
  show: (diagnosis: Diagnosis) => ComponentChildren;
}) {
  const known = diagnoseListing(row);
  const load = (signal: AbortSignal) => loadDiagnosis(row, signal);
  const { data, error } = usePolled(
    ["diagnosis", row.group, row.failing?.status],
    load,
    20_000,
    known === null,
  );
  const failed =
    error && ({ tone: "bad", label: "Unknown", detail: error.message, seconds: null } as const);
  const diagnosis = known ?? failed ?? data;
  return <>{diagnosis ? show(diagnosis) : unknown}</>;
}

function diagnosed(
  show: (diagnosis: Diagnosis) => ComponentChildren,
  keyOf: (diagnosis: Diagnosis) => SortKey,
): Pick<Column<Group>, "cell" | "loadSortKey" | "isLargestFirst"> {
  return {
    isLargestFirst: true,
    cell: (row) => <Diagnosed row={row} show={show} />,
    loadSortKey: async (row, signal) =>
      keyOf(diagnoseListing(row) ?? (await diagnoseForSort(row, signal))),
  };
}

function Lag({ lag }: Group) {
  if (lag?.topics.length === 0) return <>{unknown}</>;
  const lack =
    lag === undefined
      ? "the group's coordinator did not report its offsets"
      : lag.uncountedPartitions > 0
        ? `no committed offset, or no response from a leader, for ${plural(lag.uncountedPartitions, "partition")}`
        : null;
  return <Figure value={lag?.records ?? 0} format={largeCount} lack={lack} />;
}

export function GroupsPage() {
  const [{ q }, update] = useParams({ q: "" });
  // The coordinators visit every offset, so a long list refreshes less often.
  const [intervalMs, setIntervalMs] = useState(3000);
  const groups = useList("GET /v1/groups", { query: { lag: true } }, intervalMs);
  const groupCount = groups.data?.length ?? 0;
  useEffect(() => setIntervalMs(Math.max(3000, 20 * groupCount)), [groupCount]);
  const hasQueues = groups.data?.some(({ type }) => type === "share") === true;
  const loadQueues = (signal: AbortSignal) => requestAll("GET /v1/queues", {}, signal);
  const queues = usePolled(["queues"], loadQueues, intervalMs, hasQueues);
  const rows = useMemo(() => {
    const troubled = queues.data?.filter(({ status }) => statusTones[status] === "warn");
    const failing = new Map(troubled?.map((queue) => [queue.group, queue]));
    return (groups.data ?? [])
      .filter(({ group }) => contains(group, q))
      .map((row): Group => ({ ...row, failing: failing.get(row.group) }));
  }, [groups.data, queues.data, q]);
  return (
    <Page title="Consumer groups" note={groups.data && plural(rows.length, "group")}>
      <Card>
        <div class="toolbar">
          <SearchBox label="Search groups" value={q} onInput={(text) => update({ q: text })} />
        </div>
        {rows.some(({ lag }) => lag?.uncountedPartitions !== 0) && (
          <p class="footnote">
            Figures with <b>≥</b> or <b>?</b> are incomplete, because a partition has no committed
            offset, or a leader or a coordinator did not respond.
          </p>
        )}
        <Loaded query={groups}>
          {() => (
            <Table
              label="Groups"
              rows={rows}
              keyOf={(row) => row.group}
              empty={
                <Empty title="No groups found">
                  A group appears when a consumer joins it or commits an offset, or when a queue is
                  declared.
                </Empty>
              }
              columns={(column) => [
                column.link("Group", "groups", (row) => row.group),
                column.optional(
                  {
                    title: "Status",
                    width: 204,
                    ...diagnosed(
                      ({ tone, label, detail }) => (
                        <Badge tone={tone} title={detail ?? label}>
                          {label}
                        </Badge>
                      ),
                      ({ tone, label }) => `${severities.indexOf(tone)} ${label}`,
                    ),
                  },
                  4,
                ),
                column.optional(
                  column.state((row) => row.state, 140),
                  1,
                ),
                column.optional(column.text("Protocol", (row) => row.type, 96)),
                column.optional(
                  column.text("Topics", (row) => row.lag?.topics.join(", ") ?? ""),
                  2,
                ),
                {
                  ...column.number("Lag", (row) => row.lag?.records, 128),
                  cell: (row) => <Lag {...row} />,
                },
                column.optional(
                  {
                    title: "Behind",
                    kind: "number",
                    width: 96,
                    ...diagnosed(
                      ({ seconds }) => behind(seconds),
                      ({ seconds }) => seconds,
                    ),
                  },
                  3,
                ),
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
