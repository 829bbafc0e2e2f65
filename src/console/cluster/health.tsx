// The cluster's health: a badge and a banner for every page, and the reasons.

import { CircleCheck, CircleHelp, TriangleAlert } from "lucide-preact";
import { useEffect, useRef } from "preact/hooks";
import { queryClient, useApi } from "../api/queries.ts";
import { hasStatus, type Output } from "../api/request.ts";
import { sentence } from "../api/wording.ts";
import { Notice, type Tone } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";

export type Health = Output<"GET /v1/cluster/health">;

const tones = { healthy: "good", degraded: "warn", unavailable: "bad" } as const;

/** All components share one request, at the shortest of their intervals. */
export function useHealth(intervalMs = 3000) {
  return useApi("GET /v1/cluster/health", {}, intervalMs);
}

/** Large listings refresh slowly, and must not contradict the banner until then. */
function useRefreshOnChange(health: Health | undefined): void {
  const state = health && [health.status, ...health.nodes.map((node) => node.reachable)].join();
  const last = useRef(state);
  useEffect(() => {
    if (last.current !== undefined && state !== last.current)
      for (const route of ["GET /v1/topics", "GET /v1/groups"])
        void queryClient.invalidateQueries({ queryKey: [route] });
    last.current = state;
  }, [state]);
}

/** Shows nothing to a user who may not describe the cluster. */
export function HealthBadge() {
  const { data, error } = useHealth();
  useRefreshOnChange(data);
  if (hasStatus(error, 403) || (data === undefined && error === null)) return null;
  // The last report may be old by now.
  const status = error === null ? data?.status : undefined;
  const Icon = status === "healthy" ? CircleCheck : status ? TriangleAlert : CircleHelp;
  const label = status ? `Cluster ${status}` : "Health unknown";
  return (
    <a class={`health ${status ? tones[status] : "bad"}`} href={href()} title={label}>
      <Icon /> <span>{label}</span>
    </a>
  );
}

/** The outage, and then the reasons that it does not explain. */
function causesOf({ outage, reasons }: Health) {
  return [...(outage === null ? [] : [outage]), ...reasons.filter((each) => !each.isPartOfOutage)];
}

/** Shows the first cause, unless the cluster is healthy. */
export function HealthBanner() {
  const { data, error } = useHealth();
  const [first, ...others] = data === undefined ? [] : causesOf(data);
  if (error !== null || data === undefined || first === undefined) return null;
  const length = 1 + others.length;
  return (
    <div class={`notice banner ${tones[data.status]}`} role="status">
      <TriangleAlert />
      <p>
        <b>The cluster is {data.status}.</b> {sentence(first.message)}.
      </p>
      <a href={href()}>{length === 1 ? "Show what to do" : `Show all ${length} reasons`}</a>
    </div>
  );
}

export function Reasons(props: {
  readonly tone: Tone;
  readonly title: string;
  readonly reasons: readonly {
    readonly message: string;
    readonly remedy: string;
    readonly consequences?: readonly string[];
  }[];
}) {
  if (props.reasons.length === 0) return null;
  return (
    <Notice tone={props.tone} title={props.title}>
      <ul>
        {props.reasons.map(({ message, remedy, consequences = [] }) => (
          <li>
            {sentence(message)} <small>Next: {remedy}</small>
            {consequences.length > 0 && (
              <ul class="consequences" aria-label="Consequences">
                {consequences.map((each) => (
                  <li>{sentence(each)}</li>
                ))}
              </ul>
            )}
          </li>
        ))}
      </ul>
    </Notice>
  );
}

export function HealthReport(health: Health) {
  const { status, reasons, warnings } = health;
  const title = `The cluster is ${status}`;
  return (
    <>
      {reasons.length === 0 && (
        <Notice tone="good" title={title}>
          Every partition has a leader, and all replicas are in sync.
        </Notice>
      )}
      <Reasons tone={tones[status]} title={title} reasons={causesOf(health)} />
      <Reasons tone="warn" title="Warnings" reasons={warnings} />
    </>
  );
}
