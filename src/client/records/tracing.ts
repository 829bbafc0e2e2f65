// Continues the application's OpenTelemetry traces through record headers (ADR 160). Every 1.x copy of
// @opentelemetry/api keeps the registered SDK under one global symbol, so the client needs no copy itself.
// Source: OpenTelemetry's semantic conventions for messaging spans and for Kafka.

import { inspect } from "node:util";
import type {
  ContextManager,
  Span,
  SpanKind,
  SpanStatusCode,
  TextMapPropagator,
  TracerProvider,
} from "@opentelemetry/api";
import { DelayHeader } from "../../contracts/log/delays.ts";
import type { NewRecord, RecordHeader } from "../../wire/records.ts";

interface Registered {
  readonly context?: ContextManager;
  readonly propagation?: TextMapPropagator;
  readonly trace?: TracerProvider;
}

interface TracedAttempt {
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
  readonly headers: Readonly<Record<string, string>>;
  /** Why the attempt has ended before its handler, if it has. */
  readonly abortReason: unknown;
  isFailure(thrown: unknown): boolean;
}

const apiKey = Symbol.for("opentelemetry.js.api.1");
const spanKey = Symbol.for("OpenTelemetry Context Key SPAN");
const consumerKind: SpanKind.CONSUMER = 4;
const errorStatus: SpanStatusCode.ERROR = 2;

const globals = globalThis as { readonly [apiKey]?: Registered }; // proof: set by the API

/**
 * Adds the active trace context, unless the record has one already, as a forwarded record does. A schedule
 * gets none, because all of its runs would join that trace.
 */
export function withTraceHeaders(record: NewRecord): NewRecord {
  const api = globals[apiKey];
  if (api?.context === undefined || api.propagation === undefined) return record;
  const { headers = [] } = record;
  if (headers.some(({ key }) => key === DelayHeader.everyMs || key === DelayHeader.cron))
    return record;
  const added: RecordHeader[] = [];
  api.propagation.inject(api.context.active(), null, {
    set: (_, key, value) => void added.push({ key, value: Buffer.from(value) }),
  });
  const hasContext = headers.some(({ key }) => added.some((each) => each.key === key));
  return hasContext || added.length === 0 ? record : { ...record, headers: [...headers, ...added] };
}

/**
 * Runs an attempt in a span that continues its record's trace, if the application has tracing. `run` settles
 * with the attempt's outcome, or returns null after a success.
 */
export function inSpan(
  group: string,
  record: TracedAttempt,
  run: () => Promise<unknown> | null,
): Promise<unknown> | null {
  const api = globals[apiKey];
  if (api?.context === undefined || api.trace === undefined) return run();
  // The span that was active when the worker started has nothing to do with this record.
  const root = api.context.active().deleteValue(spanKey);
  const parent =
    api.propagation?.extract(root, record.headers, {
      keys: () => Object.keys(record.headers),
      get: (_, key) => record.headers[key],
    }) ?? root;
  const attributes = {
    "messaging.system": "kafka",
    "messaging.operation.name": "process",
    "messaging.operation.type": "process",
    "messaging.destination.name": record.topic,
    "messaging.destination.partition.id": String(record.partition),
    "messaging.consumer.group.name": group,
    "messaging.kafka.offset": record.offset,
  };
  const span = api.trace
    .getTracer("pyralog-client")
    .startSpan(`process ${record.topic}`, { kind: consumerKind, attributes }, parent);
  return api.context.with(parent.setValue(spanKey, span), async () => {
    try {
      await run();
      if (record.abortReason !== undefined) recordError(span, record.abortReason);
    } catch (error) {
      if (record.isFailure(error)) recordError(span, error);
      throw error;
    } finally {
      span.end();
    }
  });
}

/** Source: "Recording errors" in the semantic conventions. */
function recordError(span: Span, error: unknown): void {
  const isError = error instanceof Error;
  // Most subclasses keep the name "Error".
  const type = isError && (error.name === "Error" ? error.constructor.name : error.name);
  span.recordException(
    isError ? error : typeof error === "string" ? error : inspect(error, { depth: 0 }),
  );
  span.setAttribute("error.type", type || "_OTHER");
  span.setStatus({ code: errorStatus, ...(isError && { message: error.message }) });
}
