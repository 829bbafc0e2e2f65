// Prometheus and an OTLP receiver. Both are unpacked into the cache, so no service is installed.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Child, freePort, removeScratchDir, scratchDir } from "../process/child.ts";
import { needSystemTier } from "../tier.ts";
import { cached, cacheDir, needCondaTool, root, run } from "./tools.ts";
import { until } from "../until.ts";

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

/** A Prometheus server that evaluates the shipped alert rules. Its only job is "pyralog". */
export class Prometheus {
  readonly #folder = scratchDir("prometheus");
  readonly #address = `127.0.0.1:${freePort()}`;
  readonly #child: Child;

  private constructor(targets: readonly string[]) {
    const config = {
      global: { scrape_interval: "2s", evaluation_interval: "2s" },
      rule_files: [join(root, "release/packaging/monitoring/alerts.yaml")],
      scrape_configs: [{ job_name: "pyralog", static_configs: [{ targets }] }],
    };
    writeFileSync(join(this.#folder, "config.yaml"), JSON.stringify(config));
    this.#child = new Child({
      command: [
        needPrometheus("prometheus"),
        `--config.file=${this.#folder}/config.yaml`,
        `--storage.tsdb.path=${this.#folder}/data`,
        `--web.listen-address=${this.#address}`,
      ],
      logPath: join(this.#folder, "log"),
    });
  }

  /** `targets` are the nodes' HTTP addresses, as host:port. */
  static async start(targets: readonly string[]): Promise<Prometheus> {
    const prometheus = new Prometheus(targets);
    await until("Prometheus is ready", () =>
      prometheus.#child.log().includes("ready to receive web requests"),
    );
    return prometheus;
  }

  /** Evaluates a PromQL expression now. */
  async query(query: string): Promise<{ labels: Record<string, string>; value: number }[]> {
    const url = `http://${this.#address}/api/v1/query?query=${encodeURIComponent(query)}`;
    const { data } = (await (await fetch(url)).json()) as {
      data: { result: { metric: Record<string, string>; value: [number, string] }[] };
    };
    return data.result.map(({ metric, value }) => ({ labels: metric, value: Number(value[1]) }));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#child.stop();
    removeScratchDir(this.#folder);
  }
}

/** otel-tui is a terminal trace viewer that embeds the OpenTelemetry Collector's OTLP receiver. */
export function needOtelTui(): string {
  return needCondaTool("otel-tui", "otel-tui=0.7.1");
}
