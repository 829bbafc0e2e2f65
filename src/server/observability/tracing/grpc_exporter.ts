// The package's ES module loads @grpc/grpc-js through `createRequire`, which the bundler cannot
// follow, so the executable would lack it. `require` selects the CommonJS build instead.

import type * as grpc from "@opentelemetry/exporter-trace-otlp-grpc";

export const { OTLPTraceExporter } =
  require("@opentelemetry/exporter-trace-otlp-grpc") as typeof grpc; // proof: the same package
