// Continues the application's OpenTelemetry traces through record headers (ADR 160). Every 1.x copy of
// @opentelemetry/api keeps the registered SDK under one global symbol, so the client needs no copy itself.
// Source: OpenTelemetry's semantic conventions for messaging spans and for Kafka.

import type {
  ContextManager,
  SpanKind,
  SpanStatusCode,
  TextMapPropagator,
  TracerProvider,
} from "@opentelemetry/api";
import type { NewRecord, RecordHeader } from "../../wire/records.ts";

interface Registered {
  readonly context?: ContextManager;
  readonly propagation?: TextMapPropagator;
  readonly trace?: TracerProvider;
}

interface TracedRecord {
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
  readonly headers: Readonly<Record<string, string>>;
}

const apiKey = Symbol.for("opentelemetry.js.api.1");
const spanKey = Symbol.for("OpenTelemetry Context Key SPAN");
const consumerKind: SpanKind.CONSUMER = 4;
const errorStatus: SpanStatusCode.ERROR = 2;

const globals = globalThis as { readonly [apiKey]?: Registered }; // proof: set by the API

/** Adds the active trace context, unless the record has one already, as a forwarded record does. */
export function withTraceHeaders(record: NewRecord): NewRecord {
  const api = globals[apiKey];
  if (api?.context === undefined || api.propagation === undefined) return record;
  const added: RecordHeader[] = [];
  api.propagation.inject(api.context.active(), null, {
    set: (_, key, value) => void added.push({ key, value: Buffer.from(value) }),
  });
  const { headers = [] } = record;
  const hasContext = headers.some(({ key }) => added.some((each) => each.key === key));
  return hasContext || added.length === 0 ? record : { ...record, headers: [...headers, ...added] };
}

/** Calls `handle` in a span that continues the record's trace, if the application has tracing. */
export function inSpan<R extends TracedRecord>(
  group: string,
  record: R,
  handle: (record: R) => unknown,
): unknown {
  const api = globals[apiKey];
  if (api?.context === undefined || api.trace === undefined) return handle(record);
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
      await handle(record);
    } catch (error) {
      span.recordException(error instanceof Error ? error : String(error));
      span.setStatus({ code: errorStatus });
      throw error;
    } finally {
      span.end();
    }
  });
}
