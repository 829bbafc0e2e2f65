// Records sampled requests as OpenTelemetry spans. A produce on three nodes:
//
//   Produce           leader: from the complete request to its response
//     fsync           leader: from staging the batch until it is durable
//     replicate       leader: from sending the batch to a follower until its acknowledgment
//       fsync         that follower
//
// At durability "os", `fsync` is `write` instead. An unsampled request creates no span.
//
// Spans need a precise clock and random IDs, and the core has neither. So the core only reports
// events to a `BatchTracer`, and tracing cannot change its behavior. Spans are serialized on the
// data thread, which is why the rate of traces is capped.

import {
  type Attributes,
  ROOT_CONTEXT,
  type Span,
  type SpanContext,
  SpanKind,
  SpanStatusCode,
  trace,
  TraceFlags,
} from "@opentelemetry/api";
import { parseTraceParent } from "@opentelemetry/core";
import type { TracerProvider } from "@opentelemetry/sdk-trace";
import type { ProduceRequest } from "../../../../proto/kafka/00_produce.ts";
import type { LogPosition, NodeId, Offset, Slot } from "../../../base/ids.ts";
import { scaleToLimit } from "../../../limits/memory_plan.ts";
import type { BatchTracer, Call, Input } from "../../../contracts/host/node_contract.ts";
import type { ClusterImage } from "../../../core/metadata/metadata.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import { apiOf, apis } from "../../../wire/apis.ts";
import type { Log } from "../log.ts";
import { ResponseErrors } from "../response_errors.ts";
import { createProvider, type ExportOptions } from "./exporter.ts";
import { traceparentOf } from "./record_context.ts";

/** Bounds the cost of clients that mark all of their requests as sampled. */
const tracesPerSecondMax = 200;
const batchesPerTraceMax = 16;
/** Applies separately to requests, batches and writes. */
const openMax = 4096;
/** A follower that has not acknowledged a batch after this many seconds gets an error span. */
const replicateSecondsMax = 30;
const shutdownMsMax = 1000;

interface TracerOptions extends Omit<ExportOptions, "spans"> {
  readonly sampleRatio: number;
  readonly image: ClusterImage;
  readonly log: Log;
  send(to: NodeId, frame: Uint8Array): void;
}

interface TracedBatch {
  readonly parent: SpanContext;
  /** By follower, until it acknowledges. */
  readonly replicating: Map<NodeId, Span>;
  isStarted: boolean;
  ageSeconds: number;
}

export class Tracer implements BatchTracer {
  readonly spans: ExportOptions["spans"];
  readonly #options: TracerOptions;
  readonly #provider: TracerProvider;
  /** By the `traceparent` that the span gave its call. */
  readonly #requests = new Map<
    string,
    { readonly span: Span; readonly connection: number; batches: number }
  >();
  /** By slot and base offset. */
  readonly #batches = new Map<Slot, Map<Offset, TracedBatch>>();
  #batchCount = 0;
  readonly #openMax: number;
  readonly #writes = new Set<{
    readonly span: Span;
    readonly position: number;
    readonly sync: boolean;
  }>();
  /** The context for the next frame from each peer, and for the frame that is being processed. */
  readonly #announced = new Map<NodeId, SpanContext>();
  #frameParent: SpanContext | undefined;
  #budget = tracesPerSecondMax;

  static async start(options: TracerOptions): Promise<Tracer> {
    const spans = { exported: 0, failed: 0 };
    return new Tracer(
      options,
      await createProvider({ ...options, spans }, options.image.settings, options.log),
      spans,
    );
  }

  private constructor(options: TracerOptions, provider: TracerProvider, spans: Tracer["spans"]) {
    this.#options = options;
    this.#provider = provider;
    this.spans = spans;
    this.#openMax = scaleToLimit(openMax, options.image.settings.memory);
  }

  /** Returns the call, with a new `traceparent` if it is sampled. A client's decision takes priority. */
  onRequest<C extends Omit<Call, "summaries">>(call: C): C {
    if (this.#budget === 0 || call.apiKey < 0) return call;
    const incoming =
      call.traceparent ||
      (call.apiKey === apis.Produce.key && traceparentOf(call.request as ProduceRequest)); // proof: the API key
    const parent = incoming ? parseTraceParent(incoming) : null;
    const isSampled =
      parent === null
        ? Math.random() < this.#options.sampleRatio
        : (parent.traceFlags & TraceFlags.SAMPLED) !== 0;
    if (!isSampled || this.#requests.size >= this.#openMax) return call;
    this.#budget -= 1;
    const span = this.#startSpan(apiOf(call.apiKey)?.name ?? "", SpanKind.SERVER, parent, {
      "messaging.system": "kafka",
      // The SDK would keep a slice, and with it all 32 KiB.
      "messaging.client.id": abbreviate(call.clientId ?? "", 256),
      "client.address": call.clientAddress,
      "enduser.id": call.principal,
      "pyralog.api.version": call.version,
    });
    const traceparent = traceparentFor(span);
    this.#requests.set(traceparent, { span, connection: call.connection, batches: 0 });
    return { ...call, traceparent };
  }

  onResponse({ traceparent, apiKey }: Call, response: unknown): void {
    const span = traceparent ? this.#requests.get(traceparent)?.span : undefined;
    if (!traceparent || span === undefined) return;
    this.#requests.delete(traceparent);
    const errors = new ResponseErrors();
    errors.add(apiKey, response);
    for (const [, name] of errors.entries().take(1)) setError(span, name);
    span.end();
  }

  onAppend({ traceparent }: Call, slot: Slot, base: Offset): void {
    const request = traceparent ? this.#requests.get(traceparent) : undefined;
    if (
      request === undefined ||
      request.batches === batchesPerTraceMax ||
      this.#batchCount >= this.#openMax
    )
      return;
    request.batches += 1;
    this.#addBatch(slot, base, request.span.spanContext());
  }

  onReceive(slot: Slot, base: Offset): void {
    if (this.#frameParent !== undefined && this.#batchCount < this.#openMax)
      this.#addBatch(slot, base, this.#frameParent);
  }

  #addBatch(slot: Slot, base: Offset, parent: SpanContext): void {
    this.#batchCount += 1;
    const batch = { parent, replicating: new Map(), isStarted: false, ageSeconds: 0 };
    this.#batches.set(
      slot,
      (this.#batches.get(slot) ?? new Map<Offset, TracedBatch>()).set(base, batch),
    );
  }

  isTraced(slot: Slot, base: Offset): boolean {
    return this.#batches.get(slot)?.has(base) === true;
  }

  onSend(to: NodeId, slot: Slot, base: Offset): void {
    const batch = this.#batches.get(slot)?.get(base);
    if (batch === undefined) return;
    batch.isStarted = true;
    const span =
      batch.replicating.get(to)?.addEvent("resent") ??
      this.#startSpan("replicate", SpanKind.CLIENT, batch.parent, {
        ...this.#describe(slot, base),
        "pyralog.follower.id": to,
      });
    batch.replicating.set(to, span);
    this.#options.send(to, Buffer.from(traceparentFor(span)));
  }

  onAcknowledged(from: NodeId, slot: Slot, base: Offset, lastBase: Offset): void {
    for (const [at, { replicating }] of this.#batches.get(slot) ?? []) {
      if (at < base || at > Math.max(base, lastBase)) continue;
      replicating.get(from)?.end();
      replicating.delete(from);
    }
  }

  onTraceFrame(from: NodeId, frame: Uint8Array): void {
    const parent = parseTraceParent(Buffer.from(frame).toString());
    if (parent !== null) this.#announced.set(from, { ...parent, isRemote: true });
  }

  enterFrame(from: NodeId): void {
    if (this.#announced.size === 0) return;
    this.#frameParent = this.#announced.get(from);
    this.#announced.delete(from);
  }

  leaveFrame(): void {
    this.#frameParent = undefined;
  }

  onStaged(slot: Slot, base: Offset, position: LogPosition, sync: boolean): void {
    const batch = this.#batches.get(slot)?.get(base);
    if (batch === undefined) return;
    batch.isStarted = true;
    if (this.#writes.size >= this.#openMax) return;
    const { parent } = batch;
    const kind = parent.isRemote ? SpanKind.SERVER : SpanKind.INTERNAL;
    this.#writes.add({
      span: this.#startSpan(sync ? "fsync" : "write", kind, parent, this.#describe(slot, base)),
      position,
      sync,
    });
  }

  onInput(input: Input): void {
    if (input.kind === "appended" && this.#writes.size > 0) {
      for (const write of this.#writes) {
        if (write.position > (write.sync ? input.durable : input.written)) continue;
        write.span.end();
        this.#writes.delete(write);
      }
    } else if (input.kind === "closed") {
      for (const [traceparent, { span, connection }] of this.#requests) {
        if (connection !== input.connection) continue;
        span.addEvent("client disconnected").end();
        this.#requests.delete(traceparent);
      }
    }
  }

  /** Call once a second. */
  sweep(): void {
    this.#budget = tracesPerSecondMax;
    this.#batchCount = 0;
    for (const [slot, batches] of this.#batches) {
      for (const [base, batch] of batches) {
        batch.ageSeconds += 1;
        const isDone = batch.isStarted && batch.replicating.size === 0;
        if (!isDone && batch.ageSeconds < replicateSecondsMax) continue;
        for (const span of batch.replicating.values()) setError(span, "NOT_ACKNOWLEDGED").end();
        batches.delete(base);
      }
      this.#batchCount += batches.size;
      if (batches.size === 0) this.#batches.delete(slot);
    }
  }

  /** Exports the queued spans, unless the collector is slow. The exporter has logged any failure. */
  async stop(): Promise<void> {
    await Promise.race([this.#provider.shutdown().catch(() => {}), Bun.sleep(shutdownMsMax)]);
  }

  #startSpan(
    name: string,
    kind: SpanKind,
    parent: SpanContext | null,
    attributes: Attributes,
  ): Span {
    const scope = parent === null ? ROOT_CONTEXT : trace.setSpanContext(ROOT_CONTEXT, parent);
    return this.#provider.getTracer("pyralog").startSpan(name, { kind, attributes }, scope);
  }

  #describe(slot: Slot, base: Offset): Attributes {
    const { image } = this.#options;
    return {
      "messaging.destination.name": image.slotTopic(slot)?.name,
      "messaging.destination.partition.id": `${image.slotPartition(slot)}`,
      "messaging.kafka.offset": base,
    };
  }
}

function traceparentFor(span: Span): string {
  const { traceId, spanId } = span.spanContext();
  return `00-${traceId}-${spanId}-01`;
}

function setError(span: Span, type: string): Span {
  return span
    .setAttribute("error.type", type)
    .setStatus({ code: SpanStatusCode.ERROR, message: type });
}
