// A group that keeps rebalancing, and producers that keep committing transactions. Their connections go
// to node 1, so they choose names that it coordinates. Each fails on an error that an idle cluster
// would not return.

import { ok, strictEqual } from "node:assert";
import { elementAt } from "../../../src/base/arrays.ts";
import { code, resultFor, sendProduce } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { BodyWriter, type Connection } from "../../harness/kafka/connection.ts";
import * as groups from "../../harness/kafka/groups.ts";
import { until } from "../../harness/until.ts";

/** Runs the clients until the signal fires. */
type Run = (signal: AbortSignal) => Promise<unknown>;

const concurrentTransactions = 51;

/** Returns the node ID. `type` is 0 for a group, and 1 for a transactional ID. */
export async function coordinatorOf(
  connection: Connection,
  key: string,
  type: 0 | 1,
): Promise<number> {
  let id = -1;
  await until("the coordinator is known", async () => {
    const response = await connection.request(10, 1, new BodyWriter().string(key).int8(type));
    response.int32();
    const error = response.int16();
    response.nullableString();
    id = response.int32();
    return error === code.none;
  });
  return id;
}

async function keyOnFirstNode(
  connection: Connection,
  prefix: string,
  type: 0 | 1,
): Promise<string> {
  for (let i = 0; ; i += 1)
    if ((await coordinatorOf(connection, `${prefix}-${i}`, type)) === 1) return `${prefix}-${i}`;
}

/** The first member leaves and joins again after every commit. The session timeout is Kafka's default. */
export async function rebalance(
  connections: readonly Connection[],
  topic: string,
  length: number,
): Promise<Run> {
  const group = await keyOnFirstNode(elementAt(connections, 0), "group", 0);
  const topics = Array.from({ length: 60 }, (_, i) => `shop.orders.region-${i}.v1`);
  const options = { topics, sessionTimeoutMs: 45_000, rebalanceTimeoutMs: 45_000 };
  const offsets = Array.from({ length }, (_, partition) => ({
    partition,
    offset: 1,
    metadata: "",
  }));
  const isStable = (error: number): boolean => {
    ok(error === code.none || error === code.rebalanceInProgress, `a member got error ${error}`);
    return error === code.none;
  };
  let generationMax = 0;
  let waitMsMax = 0;
  const runMember = async (connection: Connection, leaves: boolean, signal: AbortSignal) => {
    let memberId = "";
    while (!signal.aborted) {
      const joined = await groups.joinGroup(connection, group, { ...options, memberId });
      strictEqual(joined.error, code.none);
      const { generation } = joined;
      [memberId, generationMax] = [joined.memberId, generation];
      let { error } = await groups.syncGroup(connection, group, generation, memberId);
      while (isStable(error) && !signal.aborted) {
        await Bun.sleep(300);
        const start = performance.now();
        const committer = { group, generation, memberId };
        for (const each of (
          await groups.offsetCommit(connection, committer, topic, offsets)
        ).values())
          isStable(each);
        error = await groups.heartbeat(connection, group, generation, memberId);
        waitMsMax = Math.max(waitMsMax, performance.now() - start);
        if (leaves) break;
      }
      if (!leaves && !signal.aborted) continue;
      strictEqual(await groups.leaveGroup(connection, group, memberId), code.none);
      memberId = "";
    }
  };
  return async (signal) => {
    await Promise.all(connections.map((each, i) => runMember(each, i === 0, signal)));
    console.log(
      `  ${generationMax} rebalances; a commit and heartbeat took at most ${Math.round(waitMsMax)} ms`,
    );
  };
}

/** Each connection writes to its own partition. */
export async function transact(connections: readonly Connection[], topic: string): Promise<Run> {
  const producers = await Promise.all(connections.map((each, i) => initProducer(each, topic, i)));
  return async (signal) => {
    let count = 0;
    await Promise.all(
      producers.map(async (commit) => {
        for (; !signal.aborted; count += 1) await commit();
      }),
    );
    console.log(`  ${count} transactions`);
  };
}

/** Returns a function that commits a transaction of one record. */
async function initProducer(connection: Connection, topic: string, partition: number) {
  const name = await keyOnFirstNode(connection, `job-${partition}`, 1);
  const call = async (key: number, body: BodyWriter) => {
    const response = await connection.request(key, 0, body);
    response.int32();
    return response;
  };
  const init = await call(22, new BodyWriter().string(name).int32(60_000));
  strictEqual(init.int16(), code.none);
  const producer = { id: init.int64(), epoch: init.int16(), sequence: 0 };
  const header = () => new BodyWriter().string(name).int64(producer.id).int16(producer.epoch);
  const withPartition = (body: BodyWriter) => body.int32(1).string(topic).int32(1).int32(partition);
  const commit = async (): Promise<void> => {
    await until("the previous transaction completes", async () => {
      const response = await call(24, withPartition(header()));
      void [response.int32(), response.string(), response.int32(), response.int32()];
      const error = response.int16();
      ok(error === code.none || error === concurrentTransactions, `AddPartitionsToTxn: ${error}`);
      return error === code.none;
    });
    const record = { key: null, value: Buffer.alloc(2000), timestamp: Date.now() };
    const batch = encodeBatch([record], { producer, transactional: true });
    const body = withPartition(new BodyWriter().string(name).int16(-1).int32(60_000)).bytes(batch);
    strictEqual(resultFor(await sendProduce(connection, body), partition).error, code.none);
    producer.sequence += 1;
    strictEqual((await call(26, header().int8(1))).int16(), code.none);
  };
  await commit();
  return commit;
}
