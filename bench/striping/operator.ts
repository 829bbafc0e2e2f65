// A cluster of real processes, operated through the CLI and the HTTP API.

import { equal, fail } from "node:assert/strict";
import { Client } from "../../src/client/client.ts";
import type { ClusterHealth } from "../../src/admin/health.ts";
import { cli } from "../../test/harness/process/cli.ts";
import type { Cluster } from "../../test/harness/servers/cluster.ts";
import { until } from "../../test/harness/until.ts";

const deadlineMs = 300_000;

/** Node 1 must keep running. */
export class Operator implements AsyncDisposable {
  readonly cluster: Cluster;
  readonly client: Client;

  constructor(cluster: Cluster) {
    this.cluster = cluster;
    this.client = new Client({ bootstrap: [cluster.server(1).address], retryMs: deadlineMs });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.client.close();
    await this.cluster.dispose();
  }

  url(id = 1): string {
    return /HTTP\s+(http:\S+)/.exec(this.cluster.server(id).log())?.[1] ?? "";
  }

  async get<T>(path: string): Promise<T> {
    const response = await fetch(`${this.url()}${path}`);
    equal(response.status, 200, path);
    return response.json();
  }

  /** Runs a CLI command and checks its exit code. */
  async run(
    command: string,
    expectedCode = 0,
  ): Promise<{ readonly out: string; readonly err: string }> {
    const env = { PYRALOG_HTTP: this.url(), PYRALOG_BOOTSTRAP: this.cluster.server(1).address };
    const result = await cli(command.split(" "), { env });
    const logs = () =>
      [...this.cluster.servers].map(([id, each]) => `\nnode ${id}:\n${each.logTail()}`);
    if (result.code !== expectedCode)
      fail(`${command} exited with ${result.code}: ${result.out}${result.err}${logs().join("")}`);
    return result;
  }

  health(): Promise<ClusterHealth> {
    return this.get("/v1/cluster/health");
  }

  /** Polls slowly, because each check queries every node. */
  async until(what: string, condition: () => Promise<boolean>): Promise<void> {
    const check = async (): Promise<boolean> =>
      (await condition()) || Bun.sleep(200).then(() => false);
    await until(what, check, deadlineMs).catch(async (cause: unknown) => {
      throw new Error(JSON.stringify(await this.health()), { cause });
    });
  }

  /** The size of the replicas on one node. */
  async bytesOn(id: number): Promise<number> {
    const metrics = [...(await this.cluster.metrics(id))];
    return metrics.reduce(
      (sum, [name, value]) => sum + (name.startsWith("pyralog_topic_disk_bytes") ? value : 0),
      0,
    );
  }
}
