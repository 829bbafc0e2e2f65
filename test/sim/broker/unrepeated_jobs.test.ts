// A queue that repeats no job after a crash, with each selector.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { partitionIndex } from "../../../src/base/ids.ts";
import { putBackType, QueueConfig, ShareSessionEpoch } from "../../../src/contracts/log/share.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { failOver } from "./coordinator_faults.ts";
import { record } from "./data_requests.ts";
import { idOf } from "./group_requests.ts";
import { dropStates } from "./queue_fault_fixture.ts";
import {
  acquiredIn,
  configure,
  coordinatorOf,
  declareWith,
  enqueue,
  holdMessages,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { leaderOf } from "./transaction_requests.ts";

const { NONE, INVALID_RECORD_STATE } = ErrorCode;
const kinds = {
  plain: {},
  ordered: { [QueueConfig.order]: "key" },
  tracked: { [QueueConfig.tracksJobs]: "true" },
};

for (const [kind, configs] of Object.entries(kinds)) {
  /** Three nodes, and three jobs in a partition that the coordinator does not lead. */
  const start = () => {
    const cluster = startQueue({}, 3);
    cluster.commit({ kind: "delete-topics", topics: [idOf(cluster.node(1), "t")] });
    cluster.createTopic("t", 1);
    const move = (): void => {
      const from = leaderOf(cluster, "t");
      const to = cluster.nodes.values().find((n) => n !== from && n !== coordinatorOf(cluster));
      const partition = { topic: idOf(from, "t"), partition: partitionIndex(0) };
      const leader = to?.settings.nodeId ?? from.settings.nodeId;
      cluster.commit({ kind: "transfer", partitions: [{ ...partition, leader }] });
      cluster.tick(500, 50);
      expect(leaderOf(cluster, "t") === to).toBe(true);
    };
    move();
    const repeats = { [QueueConfig.repeatsAfterCrash]: "false", [QueueConfig.backoffMs]: "0" };
    declareWith(cluster, { ...configs, ...repeats });
    enqueue(cluster, buildBatch([0, 1, 2].map(() => record("job", undefined, null))));
    const take = () => new Worker(cluster, "b").take();
    /** What another worker gets now and after the locks have expired, and the number of dead jobs. */
    const outcome = () => {
      const early = take();
      cluster.tick(31_000, 500);
      return [early, take(), progressOf(cluster)?.dead];
    };
    return { cluster, worker: new Worker(cluster, "a"), move, take, outcome };
  };

  test(`no repeats: a job without an outcome dies, and a returned one runs again (${kind})`, () => {
    const { cluster, worker, outcome } = start();
    const response = worker.fetch({ includeAbandoned: true });
    expect([acquiredIn(response), response.isLimited]).toEqual(["0-2", true]);
    expect(worker.settle(0, 0, "release")).toBe(NONE);
    const topics = worker.acknowledging(1, 1, putBackType);
    worker.await(worker.start("ShareAcknowledge", { topics }));
    dropStates(worker.node);
    expect([worker.take(), worker.settle(0, 1)]).toEqual(["0-0#2 1-1", NONE]);
    worker.node.disconnect(worker.connection);
    expect(progressOf(cluster)?.inFlight).toBe(1);
    expect(outcome()).toEqual(["", "", 1]);
    const late = new Worker(cluster, "a");
    expect([late.take(), late.settle(2, 2)]).toEqual(["", INVALID_RECORD_STATE]);
  });

  test(`no repeats: the end of a session makes dead letters at once (${kind})`, () => {
    const { cluster, worker, take } = start();
    expect(worker.take()).toBe("0-2");
    worker.await(worker.start("ShareAcknowledge", { shareSessionEpoch: ShareSessionEpoch.close }));
    cluster.tick(1000, 50);
    expect([take(), progressOf(cluster)?.dead]).toEqual(["", 3]);
  });

  test.each(["killed", "stopped"])(`no repeats: locks outlast a %s leader (${kind})`, (how) => {
    const { cluster, worker, move, outcome } = start();
    expect(worker.take()).toBe("0-2");
    if (how === "killed") failOver(worker.node);
    else move();
    const again = new Worker(cluster, "a");
    expect([again.take(), again.settle(0, 0)]).toEqual(["", NONE]);
    expect(outcome()).toEqual(["", "", 2]);
  });

  test(`no repeats: a job is sent after its lock is stored, or else is free again (${kind})`, () => {
    const { cluster, worker, take } = start();
    expect([worker.take(1), worker.settle(0, 0)]).toEqual(["0-0", NONE]);
    const messages = holdMessages(worker.node);
    const poll = worker.startFetch();
    cluster.tick(500, 50);
    expect(poll()).toBeUndefined();
    worker.node.disconnect(worker.connection);
    messages.stop();
    messages.deliver();
    cluster.tick(500, 50);
    dropStates(worker.node);
    expect(take()).toBe("1-2");
  });

  test(`no repeats: a job whose lock ends before it was sent does not die (${kind})`, () => {
    const { cluster, worker, take } = start();
    expect([worker.take(1), worker.settle(0, 0)]).toEqual(["0-0", NONE]);
    const messages = holdMessages(worker.node);
    worker.startFetch();
    cluster.tick(500, 50);
    worker.startFetch({ maxRecords: 0 });
    worker.start("ShareAcknowledge", { shareSessionEpoch: ShareSessionEpoch.close });
    messages.stop();
    messages.deliver();
    cluster.tick(500, 50);
    expect([take(), progressOf(cluster)?.dead]).toEqual(["1-2", 0]);
  });

  test(`no repeats: a job with too little of its lock left after the save is locked again (${kind})`, () => {
    const { cluster, worker } = start();
    configure(cluster, { "share.record.lock.duration.ms": "15000" });
    expect([worker.take(1), worker.settle(0, 0)]).toEqual(["0-0", NONE]);
    const messages = holdMessages(worker.node);
    const poll = worker.startFetch();
    configure(cluster, { "share.record.lock.duration.ms": "60000" });
    cluster.tick(500, 50);
    messages.stop();
    messages.deliver();
    expect(acquiredIn(worker.await(poll))).toBe("1-2");
    cluster.tick(20_000, 500);
    expect([worker.settle(1, 2), progressOf(cluster)?.dead]).toEqual([NONE, 0]);
  });
}
