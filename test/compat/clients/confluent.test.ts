// @confluentinc/kafka-javascript: the newest librdkafka, as a Node add-on.

import { join } from "node:path";
import { needTool } from "../../harness/tools/tools.ts";
import { confluentPackage } from "../../harness/tools/confluent.ts";
import { lineSession } from "./line_driver.ts";
import { roundTrips, type PartitionRecord } from "./scenario.ts";

function emptyIsNull(bytes: Uint8Array | null): Uint8Array | null {
  return bytes?.length === 0 ? null : bytes;
}

/** The add-on returns empty keys and values as null, and null header values as empty. */
function shape(record: PartitionRecord): PartitionRecord {
  return {
    ...record,
    key: emptyIsNull(record.key),
    value: emptyIsNull(record.value),
    headers: (record.headers ?? []).map(([key, value]) => [key, value ?? new Uint8Array(0)]),
  };
}

roundTrips({
  name: "@confluentinc/kafka-javascript",
  codecs: ["none", "gzip", "snappy", "lz4", "zstd"],
  acks: [-1, 0, 1],
  withoutGroup: true,
  timestamps: true,
  shape,
  async open(address) {
    const { home, libraryPath } = confluentPackage();
    const command = [
      needTool("node", "nodejs"),
      join(import.meta.dir, "confluent_driver.ts"),
      home,
      address,
    ];
    return lineSession(command, { LD_LIBRARY_PATH: libraryPath });
  },
});
