// The replica lists that clients choose cannot make a node's failure too large for the metadata log.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { metadataIndex, nodeId } from "../../../src/base/ids.ts";
import { metadataEntryBytesMax } from "../../../src/limits/limits.ts";
import { MetadataFixture } from "../../../src/core/metadata/fixture.ts";
import { encodeMetadata } from "../../../src/wire/metadata_records.ts";

function withWideReplicaLists(): MetadataFixture {
  const nodes = Array.from({ length: 31 }, (_, i) => nodeId(i + 1));
  const cluster = new MetadataFixture({}, nodes.length);
  /** A different order for each number, with node 1 as the leader. */
  const replicasOf = (number: number) => {
    const rest = [...nodes];
    const picks = [0, number % 29, Math.floor(number / 29) % 29, Math.floor(number / 29 ** 2)];
    return [...picks.flatMap((at) => rest.splice(at, 1)), ...rest];
  };
  for (let first = 0; first < 22_000; first += 2000) {
    const assignments = Array.from({ length: 2000 }, (_, partition) => ({
      partition,
      nodes: replicasOf(first + partition),
    }));
    const topic = { name: `t${first}`, partitions: -1, replicationFactor: -1, assignments };
    const topics = [{ ...topic, configs: [], internal: false }];
    cluster.run({ kind: "create-topics", topics, validateOnly: false });
  }
  expect(cluster.image.partitionCount).toBe(22_000);
  return cluster;
}

test("drain: a result has a message until the node's state has changed", () => {
  const cluster = withWideReplicaLists();
  // A leader would keep its partitions for later portions. A follower is replaced in all at once.
  const node = nodeId(2);
  cluster.start(32);
  const drain = () => {
    const { result } = cluster.run({ kind: "drain", node, isMachine: false });
    return [result.code, result.message !== null, cluster.image.nodeOf(node)?.state];
  };
  expect(drain()).toEqual([ErrorCode.NONE, true, "active"]);
  const later = [drain(), drain()];
  expect(later.at(-1)).toEqual([ErrorCode.NONE, false, "draining"]);
}, 60_000);

test("fencing: many wide replica lists take several entries, each of which the log accepts", () => {
  const cluster = withWideReplicaLists();
  const node = nodeId(1);
  const incarnation = cluster.image.nodeOf(node)?.incarnation ?? 0;
  for (let entry = 0; entry < 2; entry += 1) {
    cluster.log.length = 0;
    cluster.run({ kind: "fence", node, incarnation });
    const { length } = encodeMetadata(cluster.log, metadataIndex(0), 0);
    expect(length).toBeLessThan(metadataEntryBytesMax);
  }
  expect(cluster.image.nodeOf(node)?.state).toBe("fenced");
}, 60_000);
