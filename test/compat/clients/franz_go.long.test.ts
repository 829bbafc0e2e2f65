// The share group tests of franz-go's own suite, on three nodes. go_readers/go.mod pins its version.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { output, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { needTool } from "../../harness/tools/tools.ts";

/** They skip themselves if the server lacks an API, so each must report that it passed. */
const required = [
  "TestShareGroup",
  "TestShareGroupAckOnClose",
  "TestShareGroupETL",
  "TestShareGroupOffsetsAdmin",
];

test("share groups: franz-go's tests pass", async () => {
  await using cleanup = new AsyncDisposableStack();
  const program = join(cleanup.adopt(scratchDir("franz-go"), removeScratchDir), "kgo.test");
  const build = ["test", "-c", "-vet=off", "-o", program, "github.com/twmb/franz-go/pkg/kgo"];
  await output([needTool("go", "golang-go"), ...build], {
    cwd: join(import.meta.dir, "go_readers"),
  });
  const cluster = await Cluster.start(3, { node: { "kafka.offsets_topic_num_partitions": 3 } });
  cleanup.defer(() => cluster.dispose());
  const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  // One test does not retry NOT_COORDINATOR, which a node returns until it learns of the offsets topic.
  const client = cleanup.adopt(new Client({ bootstrap }), (each) => each.close());
  for (const groupOfEachShard of ["a", "b", "c"]) await client.admin.groups.lag(groupOfEachShard);
  const report = await output([program, "-test.run=Share", "-test.v", "-test.timeout=5m"], {
    env: { KGO_SEEDS: bootstrap.join(), KGO_LOG_LEVEL: "none" },
    codes: [0, 1],
  });
  expect(report).not.toMatch(/--- (FAIL|SKIP)/);
  for (const name of required) expect(report).toContain(`--- PASS: ${name} (`);
}, 900_000);
