// The audit log of a node without authentication.

import { test } from "bun:test";
import { cli } from "../harness/process/cli.ts";
import { until } from "../harness/until.ts";
import { jsonType, send, startHttp } from "../http/http.ts";

test("audit: changes and offset resets are recorded without authorization", async () => {
  const { server, base } = await startHttp({ node: { "kafka.offsets_topic_num_partitions": 1 } });
  const awaitLine = (pattern: RegExp) =>
    until(`the log has ${pattern}`, () => pattern.test(server.log()));
  try {
    await send(`${base()}/v1/topics`, "POST", { name: "orders", partitions: 1 }, jsonType);
    await awaitLine(/"User:ANONYMOUS".*"CreateTopics".*orders.*"admin-change"/);
    for (const offset of [7, 8]) {
      await send(
        `${base()}/v1/groups/billing/offsets`,
        "PUT",
        { offsets: [{ topic: "orders", partition: 0, offset }] },
        jsonType,
      );
      await awaitLine(new RegExp(`billing.*orders.*committedOffset..:${offset}.*"offsets-reset"`));
    }
    await cli(`group reset billing --topic orders --to earliest -b ${server.address}`.split(" "));
    await awaitLine(/billing.*committedOffset..:0.*"offsets-reset"/);
  } finally {
    await server.dispose();
  }
});
