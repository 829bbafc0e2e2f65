// The building blocks of a page.

import { CircleCheck, Inbox, Lock, TriangleAlert } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import type { Query } from "../api/queries.ts";
import { ApiError, hasStatus } from "../api/request.ts";

export type Tone = "good" | "warn" | "bad" | "accent" | "neutral";

interface Section {
  readonly title: string;
  readonly note?: ComponentChildren;
  readonly actions?: ComponentChildren;
  readonly children?: ComponentChildren;
}

export function Page(props: Section & { readonly parent?: readonly [label: string, url: string] }) {
  const { title, note, actions, parent, children } = props;
  useEffect(() => {
    document.title = `${title} · Pyralog`;
  }, [title]);
  return (
    <>
      <header class="page-header">
        <div>
          <div class="heading">
            {parent && <a href={parent[1]}>{parent[0]}</a>}
            <h1>{title}</h1>
          </div>
          {note && <p class="muted">{note}</p>}
        </div>
        <div class="row">{actions}</div>
      </header>
      {children}
    </>
  );
}

export function Card({ title, note, actions, children }: Partial<Section>) {
  return (
    <section class="card">
      {title && (
        <header>
          <div>
            <h2>{title}</h2>
            {note && <p class="muted">{note}</p>}
          </div>
          <div class="row">{actions}</div>
        </header>
      )}
      {children}
    </section>
  );
}

export function Stats({ values }: { readonly values: Record<string, ComponentChildren> }) {
  return (
    <dl class="card stats">
      {Object.entries(values).map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** Links to `base/NAME` for each lowercase name. */
export function Tabs(props: { base: string; names: readonly string[]; current: string }) {
  return (
    <nav class="tabs" aria-label="Sections">
      {props.names.map((name) => (
        <a
          href={`${props.base}/${name.toLowerCase()}`}
          aria-current={name.toLowerCase() === props.current && "page"}
        >
          {name}
        </a>
      ))}
    </nav>
  );
}

export function Badge(props: { tone?: Tone; title?: string; children: ComponentChildren }) {
  return (
    <span class={`badge ${props.tone ?? "neutral"}`} title={props.title}>
      {props.children}
    </span>
  );
}

/** A sum over nodes or partitions. `lack` says why it leaves some out, which makes it a minimum. */
export function Figure(props: {
  readonly value: number;
  readonly format: (value: number) => string;
  readonly lack: string | null;
}) {
  const { value, format, lack } = props;
  if (lack === null) return <span class={value === 0 ? "muted" : ""}>{format(value)}</span>;
  return (
    <span class="incomplete" title={`Incomplete: ${lack}`}>
      {value === 0 ? "?" : `≥ ${format(value)}`}
    </span>
  );
}

const stateTones: readonly (readonly [RegExp, Tone])[] = [
  [/^(active|running|open|stable|completecommit|completed|allow)$/i, "good"],
  [/^(offline.*|failed|dead|deny)$/i, "bad"],
  [/^(empty|none open|sealed|stopped|retired|canceled|completeabort)$/i, "neutral"],
];

/** The state of a node, epoch, group or transaction. Transitional states are yellow. */
export function State({ value }: { readonly value: string }) {
  const tone = stateTones.find(([pattern]) => pattern.test(value))?.[1] ?? "warn";
  return (
    <span class={`badge state ${tone}`} title={value}>
      {value}
    </span>
  );
}

export function Empty({ title, children }: Section) {
  return (
    <div class="empty">
      <Inbox />
      <strong>{title}</strong>
      <p>{children}</p>
    </div>
  );
}

/** For a list whose search has no result. */
export function NoMatches({ noun }: { readonly noun: string }) {
  return <Empty title={`No matching ${noun}`}>Try a shorter search.</Empty>;
}

export function Notice({ tone, title, children }: Section & { readonly tone: Tone }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      {(tone === "bad" || tone === "warn") && <TriangleAlert />}
      {tone === "good" && <CircleCheck />}
      <div>
        <strong>{title}</strong>
        {children}
      </div>
    </div>
  );
}

export function Failure({
  error,
  children,
}: {
  error: Error | null;
  children?: ComponentChildren;
}) {
  if (error === null) return null;
  return (
    <Notice tone="bad" title={error instanceof ApiError ? error.title : "Error"}>
      {error.message}
      {children}
    </Notice>
  );
}

/** Renders a query's data, or else its loading or error state. */
export function Loaded<T>(props: { query: Query<T>; children: (data: T) => ComponentChildren }) {
  const { data, error } = props.query;
  if (hasStatus(error, 403)) {
    return (
      <div class="empty">
        <Lock />
        <strong>Not authorized</strong>
        <p>{error?.message}</p>
      </div>
    );
  }
  return (
    <>
      <Failure error={error}>
        {data !== undefined && <small>The data below is from before this error.</small>}
      </Failure>
      {data !== undefined && props.children(data)}
      {data === undefined && error === null && <Spinner />}
    </>
  );
}

export function Spinner() {
  return <div class="spinner" role="status" aria-label="Loading" />;
}

export function Meter(props: { label: string; value: number; max: number; tone?: Tone }) {
  return (
    <label class={`meter ${props.tone ?? "accent"}`}>
      <progress value={props.value} max={props.max || 1} />
      {props.label}
    </label>
  );
}
