// The Java kafka-clients of Kafka 4.4, the reference client. It supports every record shape, and
// its producer is idempotent with acks=all.

import { javaSession } from "./java_driver.ts";
import { roundTrips } from "./scenario.ts";

roundTrips({
  name: "java kafka-clients",
  codecs: ["none", "gzip", "snappy", "lz4", "zstd"],
  acks: [-1, 0, 1],
  withoutGroup: true,
  timestamps: true,
  shape: (record) => record,
  open: (address) => javaSession(address),
});
