// Real nodes free the blocks of a striped partition that they no longer own (ADR 97).

import { expect, test } from "bun:test";
import { cli } from "../harness/process/cli.ts";
import { ClusterFixture } from "../harness/servers/cluster_fixture.ts";
import { until } from "../harness/until.ts";

const recordBytes = 16 * 1024;
const segmentBytes = 16 * 1024 * 1024;
const count = 1100;

interface Row {
  readonly name: string;
  readonly bytes: number;
  readonly totalBytes: number;
}

test("cluster: a lower replication factor frees one replica of a striped topic", async () => {
  const fixture = await ClusterFixture.start(4, 1, {
    "replication.rebuild_delay_ms": 600_000,
    "storage.segment_max_size": segmentBytes,
    "storage.erasure_interval_ms": 10_000,
  });
  const fill = async (topic: string, strategy: string, replicas: number): Promise<void> => {
    await fixture.create(topic, strategy, replicas);
    const producer = fixture.client.producer();
    const values = Array.from({ length: count }, (_, i) => `${i}`.padEnd(recordBytes, "."));
    await Promise.all(values.map((value) => producer.send({ topic, value })));
    await producer.close();
  };
  const total = async (name: string): Promise<number> => {
    const metrics = await Promise.all(fixture.running.map((id) => fixture.cluster.metrics(id)));
    return metrics.reduce((sum, each) => sum + (each.get(`pyralog_${name}`) ?? NaN), 0);
  };
  try {
    await fill("striped", "per_record_hybrid", 3);
    // Merges take only sealed segments.
    await fill("filler", "per_partition", 4);
    const flags = ["--yes", "--bootstrap", fixture.cluster.server(1).address];
    const result = await fixture.runCli("topic", "set-replicas", "striped", "2", ...flags);
    expect(result).toMatchObject({ code: 0 });
    await until(
      "the merges have freed the third replica",
      async () => (await total("merge_freed_bytes_total")) >= 0.9 * count * recordBytes,
    );
    await fixture.expectRecordCount("striped", count);
    expect(await total("merge_errors_total")).toBe(0);

    // No node has more than two thirds of this one.
    await fill("spread", "per_record_coordinator", 2);
    await until("the CLI gives its whole size", async () => {
      const { out } = await cli(["topic", "list", "-o", "json", ...flags.slice(1)]);
      const rows = JSON.parse(out) as readonly Row[];
      const { bytes = 0, totalBytes = 0 } = rows.find(({ name }) => name === "spread") ?? {};
      // As on disk, the size includes batches that an epoch change has truncated and sent again.
      return bytes >= count * recordBytes && bytes === Math.round(totalBytes / 2);
    });
  } finally {
    await fixture.dispose();
  }
}, 120_000);
