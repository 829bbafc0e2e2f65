// Sets up the OpenTelemetry SDK. Spans wait in a bounded queue and are dropped when it is full, so a
// slow or dead collector never delays a request. The exporters also read the standard
// OTEL_EXPORTER_OTLP_* variables, for headers and certificates.

import { ExportResultCode } from "@opentelemetry/core";
import { detectResources, envDetector, resourceFromAttributes } from "@opentelemetry/resources";
import {
  AlwaysOnSampler,
  BatchSpanProcessor,
  type SpanExporter,
  TracerProvider,
} from "@opentelemetry/sdk-trace";
import { scaleToLimit } from "../../../limits/memory_plan.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import type { Log } from "../log.ts";

const grpcPort = "4317";
/** An export is serialized on the data thread, so it is kept small. */
const spansPerExportMax = 128;
/** Each takes up to 1.7 KB outside the pools. */
const spansQueuedMax = 4096;
const exportIntervalMs = 5000;

export interface ExportOptions {
  readonly endpoint: string;
  readonly protocol: "auto" | "grpc" | "http/protobuf";
  /** Incremented for each span that the collector accepts, or fails to accept. */
  readonly spans: { exported: number; failed: number };
}

export async function createProvider(
  options: ExportOptions,
  { nodeId, version, memory }: Settings,
  log: Log,
): Promise<TracerProvider> {
  const exporter = withReporting(await createExporter(options), options, log);
  const attributes = {
    "service.name": "pyralog",
    "service.version": version,
    "service.instance.id": `${nodeId}`,
  };
  return new TracerProvider({
    resource: resourceFromAttributes(attributes).merge(
      detectResources({ detectors: [envDetector] }),
    ),
    // `Tracer` samples before it calls the SDK, which would allocate for every request.
    sampler: new AlwaysOnSampler(),
    spanLimits: { attributeValueLengthLimit: 256 },
    spanProcessors: [
      new BatchSpanProcessor({
        exporter,
        maxExportBatchSize: spansPerExportMax,
        maxQueueSize: scaleToLimit(spansQueuedMax, memory),
        scheduledDelayMillis: exportIntervalMs,
      }),
    ],
  });
}

async function createExporter({ endpoint, protocol }: ExportOptions): Promise<SpanExporter> {
  const url = new URL(endpoint);
  if (protocol === "grpc" || (protocol === "auto" && url.port === grpcPort)) {
    const { OTLPTraceExporter } = await import("./grpc_exporter.ts");
    return new OTLPTraceExporter({ url: endpoint });
  }
  if (url.pathname === "/") url.pathname = "/v1/traces";
  const { OTLPTraceExporter } = await import("@opentelemetry/exporter-trace-otlp-proto");
  return new OTLPTraceExporter({ url: url.href });
}

/** Counts the results, and logs when exports start and stop failing. */
function withReporting(exporter: SpanExporter, options: ExportOptions, log: Log): SpanExporter {
  const collector = new URL(options.endpoint).origin;
  let isFailing = false;
  return {
    export: (spans, done) =>
      exporter.export(spans, (result) => {
        const hasFailed = result.code !== ExportResultCode.SUCCESS;
        options.spans[hasFailed ? "failed" : "exported"] += spans.length;
        if (hasFailed && !isFailing) {
          const remedy =
            "spans are dropped; check the collector and observability.tracing_protocol";
          log.warn("trace-export-failed", {
            collector,
            reason: result.error?.message ?? "",
            remedy,
          });
        } else if (!hasFailed && isFailing) log.info("trace-export-recovered", { collector });
        isFailing = hasFailed;
        done(result);
      }),
    shutdown: () => exporter.shutdown(),
  };
}
