// Prometheus and an OTLP receiver. Both are unpacked into the cache, so no service is installed.

import { join } from "node:path";
import { needSystemTier } from "../tier.ts";
import { cached, cacheDir, needCondaTool, run } from "./tools.ts";

/** Returns the path of a program in Debian's prometheus package. */
export function needPrometheus(program: "prometheus" | "promtool"): string {
  needSystemTier(program);
  const folder = cached("prometheus", (scratch) => {
    run(
      [
        "flock",
        "-o",
        join(cacheDir, "apt.lock"),
        "-c",
        "apt-get update -q && apt-get download prometheus",
      ],
      scratch,
    );
    run(["sh", "-c", "dpkg -x prometheus_*.deb files"], scratch);
    return join(scratch, "files/usr/bin");
  });
  return join(folder, program);
}

/** otel-tui is a terminal trace viewer that embeds the OpenTelemetry Collector's OTLP receiver. */
export function needOtelTui(): string {
  return needCondaTool("otel-tui", "otel-tui=0.7.1");
}
