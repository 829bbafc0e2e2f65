// Old chunks move into manifests in the bucket, and everything keeps working through them.

import { describe, expect, test } from "bun:test";
import { listEpochs } from "../../../src/contracts/log/epochs.ts";
import { elementAt, noBytes } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, offset, partitionIndex } from "../../../src/base/ids.ts";
import { run } from "../../../src/base/steps.ts";
import { objectKey, objectOf, type RemoteTask } from "../../../src/contracts/host/remote_tasks.ts";
import { chunkCount } from "../../../src/contracts/log/remote_log.ts";
import { newClusterImage } from "../../../src/core/disaster_recovery/new_metadata.ts";
import {
  decodeManifest,
  type LoadManifest,
  visitObjects,
} from "../../../src/server/background/tiered_storage/manifests.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { batchOf, fetchPartition, listOffset, produceBatch } from "./data_requests.ts";
import { allRemote, slot, Tiered } from "./tiered_fixture.ts";

const small = { manifests: { entriesMax: 3, fanout: 3 } };
const forever = { "retention.ms": "-1" };

function range(from: number, to: number): number[] {
  return Array.from({ length: to - from }, (_, i) => from + i);
}

/** Each of the `count` records has its own chunk. */
function folded(count: number, configs: Record<string, string> = allRemote): Tiered {
  return new Tiered(small)
    .create({ ...forever, ...configs })
    .write(count, 400)
    .wait();
}

function entriesOf({ cluster }: Tiered) {
  return cluster.image.remoteLogOf(slot).chunks;
}

function rootKeyOf(log: Tiered): string {
  return objectKey(objectOf(log.cluster.image.remoteRangeOf(slot), elementAt(entriesOf(log), 0)));
}

describe("manifests", () => {
  test("the metadata stays small, and replaced manifests leave the bucket", () => {
    const log = folded(14);
    expect(entriesOf(log).map(({ level, count }) => [level, count])).toEqual([
      [3, 13],
      [0, 1],
    ]);
    // Four manifests of three chunks, one of three manifests, and the root.
    expect([log.offsets, log.objects.length]).toEqual([[0, 14, 14], 14 + 6]);
    expect(log.read(log.leader.powerCut())).toEqual(range(0, 14));
  });

  test("retention and local retention stop at the same chunks as without manifests", () => {
    const offsetsWith = (settings: typeof small | object) => {
      const log = new Tiered(settings).create(forever).write(9, 400).wait();
      return [
        { "local.retention.bytes": "7000" },
        { "retention.bytes": "8000" },
        { "local.retention.ms": "7100" },
        { "retention.ms": "8700" },
        { "retention.ms": "1", "local.retention.ms": "1" },
      ].map((configs) => {
        expect(log.configure(configs)).toBeNull();
        return log.wait(1000).offsets;
      });
    };
    const expected = offsetsWith({});
    expect(new Set(expected.map(String)).size).toBe(5);
    expect(offsetsWith(small)).toEqual(expected);
  });

  test("deleted records leave the bucket, and an idle leader makes no requests for retention", () => {
    const log = folded(14, { ...allRemote, "retention.ms": "3600000" });
    const { id: topic } = log.cluster.image.slotTopic(slot) ?? { id: undefined };
    if (topic === undefined) throw new Error("the topic exists");
    const trim = {
      topic,
      partition: partitionIndex(0),
      offset: offset(10),
      intoBatch: 0,
      target: 0,
    };
    log.cluster.commit({ kind: "trim", trims: [trim] });
    expect([log.wait().read(), log.objects.length]).toEqual([range(10, 14), 4 + 2]);
    const { leader } = log;
    expect(chunkCount(leader.node.broker.partitions.remote.uploader.retainedChunks(slot))).toBe(4);
    const kinds = new Set<string>();
    const run = leader.runRemoteTask.bind(leader);
    leader.runRemoteTask = (request, task) => {
      kinds.add(task.kind);
      run(request, task);
    };
    log.wait();
    expect([...kinds].sort()).toEqual(["cleanup", "probe", "put-marker", "snapshot"]);
    expect(log.deleteTopics().objects).toEqual([]);
  });

  test("a lookup by timestamp reads one path of the tree", () => {
    const log = new Tiered(small).create({ ...forever, ...allRemote });
    const times = [10, 20, 30, 25, 90, 40, 50, 90, 60, 70, 15, 80, 5, 6];
    for (const time of times) log.write(1, 400, time);
    const node = log.wait().leader.powerCut();
    const list = (time: number) => Number(listOffset(node, time, 11)?.offset);
    const before = log.cluster.bucket.requestCount;
    expect(list(-3)).toBe(4);
    expect(log.cluster.bucket.requestCount - before).toBeLessThanOrEqual(5);
    expect([0, 11, 26, 31, 90, 91].map(list)).toEqual([0, 1, 2, 4, 4, -1]);
  });

  test("a missing manifest fails reads and protects its chunks, but does not stop uploads", () => {
    const log = folded(6);
    const { objects } = log.cluster.bucket;
    const key = rootKeyOf(log);
    const count = log.objects.length;
    const root = objects.get(key) ?? new Uint8Array(0);
    objects.delete(key);
    expect(fetchPartition(log.leader.powerCut(), 0)?.errorCode).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
    expect([log.wait().objects.length, log.health.error]).toEqual([
      count - 1,
      expect.stringContaining(key),
    ]);
    expect(log.successor().restore()).toContain("a manifest of t/0");
    expect(log.write(4, 400).wait().offsets).toEqual([0, 10, 10]);
    objects.set(key, root.with(3, 1));
    expect(fetchPartition(log.leader, 0)?.errorCode).toBe(ErrorCode.CORRUPT_MESSAGE);
    objects.set(key, root);
    expect(log.read()).toEqual(range(0, 10));
  });

  test("a lost manifest of local records is reported, and local retention continues", () => {
    const log = folded(6, { "local.retention.ms": "3600000" });
    const key = rootKeyOf(log);
    log.cluster.bucket.objects.delete(key);
    log.leader.powerCut();
    expect(log.wait().health.error).toContain(key);
    expect(log.offload(6).read(log.leader.powerCut())).toEqual(range(0, 6));
  });

  test("a lost chunk of local records is uploaded again, and older chunks of its manifest stay", () => {
    const log = folded(8, { "local.retention.bytes": "5000" });
    expect(log.offsets).toEqual([0, 3, 8]);
    const { objects } = log.cluster.bucket;
    const chunks = [...objects].filter(
      ([key, { length }]) => key.startsWith("chunks/") && length > 1000,
    );
    objects.delete(elementAt(chunks, 4)[0]);
    log.leader.powerCut();
    log.configure({ "local.retention.bytes": "3000" });
    log.wait().offload(8).write(3, 400);
    expect(log.wait().read(log.leader.powerCut())).toEqual(range(0, 11));
    const bytes = log.objects.map((key) => objects.get(key)?.length ?? 0).filter((n) => n > 1000);
    expect(entriesOf(log).reduce((sum, each) => sum + each.bytes, 0)).toBe(
      bytes.reduce((a, b) => a + b),
    );
  });

  test("a seal inside a manifest keeps the records that are only in the bucket", () => {
    const { cluster } = folded(8, { "local.retention.bytes": "5000" });
    const { image } = cluster;
    const topicId = image.slotTopic(slot)?.id;
    const epoch = image.epochOf(slot);
    if (topicId === undefined) throw new Error("the topic exists");
    const bump = { partition: partitionIndex(0), epoch, end: offset(5), isTransactional: false };
    const partitions = [{ ...bump, incarnation: image.nodeOf(nodeId(1))?.incarnation ?? 0 }];
    image.apply({ kind: "bumps", topics: [{ topicId, partitions }] }, image.index + 1);
    expect([image.localStartOf(slot), image.remoteEndOf(slot)]).toEqual([3, 3]);
  });

  test("compaction replaces the folded chunks, and the topic is downloaded through a manifest", () => {
    const log = folded(6, { ...allRemote, "segment.ms": "1" });
    log.configure({ "cleanup.policy": "compact" });
    expect([log.wait().offsets, log.read(), log.objects.length]).toEqual([[0, 0, 6], [5], 1]);
  });

  test("a restored cluster reads, extends and expires its ancestors' manifests", () => {
    const first = folded(6);
    const second = first.successor(small);
    expect(second.restore()).toBe("completed");
    const retiredClusters = [first, second].map(({ cluster }) => cluster.image.clusterId);
    const third = second
      .write(6, 400)
      .wait()
      .successor({ ...small, retiredClusters });
    expect(third.restore({ from: elementAt(retiredClusters, 1) })).toBe("completed");
    expect(third.write(3, 400).wait().read()).toEqual(range(0, 15));
    third.configure({ "retention.bytes": "1000" });
    expect([third.wait().read(), third.objects.length <= 2]).toEqual([[14], true]);
  });

  test("a restore finds a chunk that is missing from a manifest", () => {
    const old = folded(6);
    const { objects } = old.cluster.bucket;
    const [key = ""] = [...objects.keys()].filter((each) => each.startsWith("chunks/"));
    objects.delete(key);
    expect(old.successor().restore()).toContain(
      `1 of 8 objects are missing or truncated, such as ${key}`,
    );
  });

  test("disaster recovery cuts a manifest where the changed records begin", () => {
    const { image } = folded(8, { "local.retention.bytes": "5000" }).cluster;
    const { node, memberId } = elementAt([...image.nodes()], 0);
    const log = { logStart: 0, intoBatch: 0, prefix: image.prefixOf(slot), end: 8, unchangedTo: 0 };
    const clusterId = "B".repeat(22);
    const recovered = newClusterImage(image, new Map([[slot, log]]), { clusterId, node, memberId });
    expect(recovered.remoteLogOf(slot).chunks).toMatchObject([{ end: 3, origin: 1, level: 2 }]);
  });
});

describe("manifests: the upload of a compacted prefix", () => {
  const count = 20;

  /** A table that is not tiered yet. Each record will have its own chunk. */
  function compacted(nodes = 1): Tiered {
    const log = new Tiered({ ...small, chunkBytes: 1000 }, nodes).create({
      ...forever,
      "remote.storage.enable": "false",
      "cleanup.policy": "compact,delete",
      "segment.ms": "1",
      "min.cleanable.dirty.ratio": "0",
    });
    for (const key of range(0, count)) {
      const record = { key: Buffer.from(`${key}`), value: Buffer.alloc(1000), timestamp: 0 };
      produceBatch(log.leader, buildBatch([record]));
    }
    expect(log.wait().cluster.image.prefixOf(slot).end).toBe(count);
    return log;
  }

  /** Enables tiering. Returns the sizes of the leader's commits, which grow as it continues. */
  function upload(log: Tiered): number[] {
    const { leader } = log;
    const propose = leader.propose.bind(leader);
    const sizes: number[] = [];
    leader.propose = (request, command) => {
      if (command.kind === "commit-upload") sizes.push(command.change.chunks.length);
      propose(request, command);
    };
    log.configure({ "remote.storage.enable": "true" });
    return sizes;
  }

  /** Stops the upload before its third fold. Returns that task and a function that runs it. */
  function uploadPartly(log: Tiered) {
    const { leader } = log;
    const runTask = leader.runRemoteTask.bind(leader);
    const folds: { task: Extract<RemoteTask, { kind: "fold" }>; resume: () => void }[] = [];
    leader.runRemoteTask = (request, task) => {
      const resume = () => runTask(request, task);
      if (task.kind !== "fold" || folds.push({ task, resume }) !== 3) resume();
    };
    const sizes = upload(log);
    // Cleanup runs several times, and keeps 11 chunks and 4 manifests.
    expect([log.wait().objects.length, sizes]).toEqual([15, []]);
    return elementAt(folds, 2);
  }

  /** The bucket has a complete copy, and nothing else. */
  function expectBackup(log: Tiered, start = 0): void {
    expect(log.wait().offsets).toEqual([start, start, count]);
    const { bucket, image } = log.cluster;
    const listed: string[] = [];
    const load: LoadManifest = function* (object) {
      yield (resume) => resume();
      return decodeManifest(object, bucket.objects.get(objectKey(object)) ?? noBytes);
    };
    run(
      visitObjects(load, image.remoteRangeOf(slot), (key) => listed.push(key)),
      () => {},
    );
    expect(log.objects).toEqual(listed.sort());
    const next = log.successor(small);
    expect([next.restore({ replicationFactor: 1 }), next.read()]).toEqual([
      "completed",
      range(start, count),
    ]);
  }

  test("the commit lists a manifest and the last chunks", () => {
    const log = compacted();
    const sizes = upload(log);
    expectBackup(log);
    expect(sizes).toEqual([2]);
  });

  test("a large producer snapshot is charged until the last chunk stores it", () => {
    const log = compacted();
    const { leader } = log;
    const { budgets, partitions } = leader.node.broker;
    const bytes = new Uint8Array(3 * 1024 * 1024);
    budgets.background.capacity = 4 * bytes.length;
    partitions.reads.prefix.readProducers = function* () {
      yield (resume) => resume();
      return { status: "ok", bytes, searchedTo: count };
    };
    const runTask = leader.runRemoteTask.bind(leader);
    const isCharged: boolean[] = [];
    leader.runRemoteTask = (request, task) => {
      if (task.kind === "put") isCharged.push(budgets.background.used > bytes.length);
      runTask(request, task);
    };
    upload(log);
    log.wait();
    expect(isCharged).toEqual(range(0, count).map(() => true));
  });

  test.each([1, 3])("a crash before the commit leaves no garbage (%d nodes)", (nodes) => {
    const log = compacted(nodes);
    uploadPartly(log);
    log.leader.powerCut();
    expectBackup(log.wait());
  });

  test("it starts over if its manifest is lost before the commit", () => {
    const log = compacted();
    const { task, resume } = uploadPartly(log);
    const root = objectOf(task.range, elementAt(task.range.chunks, 0));
    log.cluster.bucket.objects.delete(objectKey(root));
    resume();
    expectBackup(log);
  });

  test("the log start offset may pass its manifest", () => {
    const log = compacted();
    const { task, resume } = uploadPartly(log);
    const trim = { topic: task.range.topic, partition: partitionIndex(0), offset: offset(11) };
    log.cluster.commit({ kind: "trim", trims: [{ ...trim, intoBatch: 0, target: 0 }] });
    resume();
    expectBackup(log, 11);
  });
});

test("compaction removes the epochs below the prefix, and consumers of those epochs continue", () => {
  const log = new Tiered({}, 3).create({
    "remote.storage.enable": "false",
    "cleanup.policy": "compact",
    "segment.ms": "1",
    "min.cleanable.dirty.ratio": "0",
  });
  const { image } = log.cluster;
  for (let i = 0; i < 5; i += 1) {
    produceBatch(log.leader, batchOf(["v"], {}, log.cluster.wall));
    log.wait(500).leader.powerCut();
  }
  expect([log.wait().read(), listEpochs(image.epochsOf(slot)).length]).toEqual([[4], 2]);
  expect(image.epochEnd(slot, 1, offset(5))).toMatchObject({ epoch: 1, end: 4 });
  const node = log.cluster.restart(log.leader.machine.id, { losesDisk: true });
  expect([log.wait().read(node), image.gaps.of(slot)]).toEqual([[4], []]);
});
