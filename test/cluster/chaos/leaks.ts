// `bun test/cluster/chaos/leaks.ts [--count N] [--only KIND,...]` lets N each of partitions, groups, producers
// and connections come and go on one node. It compares the heaps of the data and control threads after
// the first fifth with those at the end, and exits with 1 if either has grown by more than 10%.

import { parseArgs } from "node:util";
import { slotQuarantineMs } from "../../../src/limits/limits.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { Session } from "../../compat/differential/session.ts";
import { apiVersions } from "../../harness/kafka/apis.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { exitOnSignals } from "../../harness/process/child.ts";
import { until } from "../../harness/until.ts";
import { startHttp } from "../../node/http/http.ts";

const { values } = parseArgs({
  options: { count: { type: "string", default: "50000" }, only: { type: "string" } },
});
const rounds = 5;
const concurrency = 10;
const partitionsPerTopic = 10;
const expirationMs = 5000;
/** Each thread collects its whole heap once a minute. */
const collectionMs = 62_000;
/** The audit log remembers a group's committer for up to 70 s. */
const auditMemoryMs = 70_000;

// The heap includes optimized code, which keeps growing for minutes by a tenth of the control heap.
process.env["BUN_JSC_useDFGJIT"] = "0";
// Whether other code survives a collection depends on its age, which moves the data heap by up to 1 MB.
process.env["BUN_JSC_forceCodeBlockToJettisonDueToOldAge"] = "1";
exitOnSignals();
const { server, base } = await startHttp({
  kafka: {
    "producer.id.expiration.ms": expirationMs,
    "transactional.id.expiration.ms": expirationMs,
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
  },
});

/** `base` reads the whole log, which grows with every audited change. */
let url = "";
const session = new Session({ name: "pyralog", address: server.address });

function check(what: string, results: readonly { readonly errorCode: number }[]): void {
  if (results.length === 0 || results.some(({ errorCode }) => errorCode !== 0))
    throw new Error(`${what} failed: ${JSON.stringify(results)}`);
}

async function createTopic(name: string, numPartitions: number): Promise<void> {
  const request = { topics: [{ name, numPartitions, replicationFactor: -1 }], timeoutMs: 60_000 };
  check("CreateTopics", (await session.query("CreateTopics", 7, request)).topics);
}

async function deleteTopic(name: string): Promise<void> {
  const request = { topicNames: [name], timeoutMs: 60_000 };
  check("DeleteTopics", (await session.query("DeleteTopics", 5, request)).responses);
}

async function produce(name: string, partitionCount: number, producerId: number): Promise<void> {
  const record = { key: null, value: Uint8Array.of(1), timestamp: Date.now() };
  const records = buildBatch([record], { producerId, producerEpoch: 0, baseSequence: 0 });
  const partitions = Array.from({ length: partitionCount }, (_, index) => ({ index, records }));
  const request = { acks: -1, timeoutMs: 60_000, topics: [{ name, partitions }] };
  check("Produce", (await session.query("Produce", 9, request)).topics[0]?.partitions ?? []);
}

async function consume(topic: string, partitionCount: number) {
  const partitions = Array.from({ length: partitionCount }, (_, partition) => ({
    partition,
    partitionMaxBytes: 1000,
  }));
  const { responses } = await session.query("Fetch", 12, {
    maxBytes: 100_000,
    topics: [{ topic, partitions }],
  });
  return responses[0]?.partitions ?? [];
}

/** The heap counts each of the engine's read slots, 1 MB, from its first use. The churn uses two, but late. */
async function useReadSlots(): Promise<void> {
  await createTopic("cold", 2);
  await produce("cold", 2, 1);
  session.close();
  await server.stop();
  await server.start();
  await until("both partitions are read from disk", async () =>
    (await consume("cold", 2)).every(({ records }) => records?.length),
  );
}

/** Each kind creates, uses and drops `step` of its things per call. */
const kinds = {
  partitions: {
    step: partitionsPerTopic,
    async run(id: number) {
      const topic = `topic-${id}`;
      await createTopic(topic, partitionsPerTopic);
      await produce(topic, partitionsPerTopic, 1);
      await consume(topic, partitionsPerTopic);
      await deleteTopic(topic);
    },
  },
  groups: {
    step: 1,
    async run(id: number) {
      const groupId = `group-${id}`;
      const member = { groupId, memberId: "member" };
      const join = {
        rebalanceTimeoutMs: 60_000,
        subscribedTopicNames: ["kept"],
        topicPartitions: [],
      };
      if (id % 2 === 0)
        for (const fields of [{ memberEpoch: 0, ...join }, { memberEpoch: -1 }])
          check("Heartbeat", [
            await session.query("ConsumerGroupHeartbeat", 1, { ...member, ...fields }),
          ]);
      const { topics } = await session.query("OffsetCommit", 8, {
        groupId,
        generationIdOrMemberEpoch: -1,
        topics: [{ name: "kept", partitions: [{ partitionIndex: 0, committedOffset: 0 }] }],
      });
      check("OffsetCommit", topics[0]?.partitions ?? []);
      check(
        "DeleteGroups",
        (await session.query("DeleteGroups", 2, { groupsNames: [groupId] })).results,
      );
    },
  },
  producers: {
    step: 1,
    async run(id: number) {
      const response = await session.query("InitProducerId", 4, {
        transactionalId: id % 2 === 0 ? `transaction-${id}` : null,
        transactionTimeoutMs: 60_000,
      });
      check("InitProducerId", [response]);
      await produce("kept", 1, response.producerId);
    },
  },
  connections: {
    step: 1,
    async run(id: number) {
      if (id % 2 === 0)
        return void (await (
          await fetch(`${url}/v1/topics/kept/offsets`, { keepalive: false })
        ).text());
      const connection = await Connection.open(server.address);
      await apiVersions(connection);
      connection.close();
    },
  },
};

async function churn(from: number, to: number): Promise<void> {
  for (const [name, kind] of Object.entries(kinds)) {
    if (values.only?.split(",").includes(name) === false) continue;
    let next = Math.ceil(from / kind.step);
    const work = async (): Promise<void> => {
      while (next < to / kind.step) await kind.run(next++);
    };
    await Promise.all(Array.from({ length: concurrency }, work));
    console.error(`${to} ${name} after ${Math.round(performance.now() / 1000)} s`);
  }
}

/** The smallest heaps in a minute without load, which are those after a full collection. */
async function measureHeaps(): Promise<{ data: number; control: number }> {
  const heaps = { data: Infinity, control: Infinity };
  for (
    const end = performance.now() + collectionMs;
    performance.now() < end;
    await Bun.sleep(2000)
  ) {
    const text = await (await fetch(`${url}/metrics`)).text();
    for (const thread of ["data", "control"] as const) {
      const bytes = new RegExp(`heap_bytes{thread="${thread}"} (\\d+)`).exec(text)?.[1];
      heaps[thread] = Math.min(heaps[thread], Number(bytes));
    }
  }
  return heaps;
}

try {
  await useReadSlots();
  url = base();
  // The first scrape loads 1 MB of modules, but still reports the heap without them.
  await (await fetch(`${url}/metrics`)).text();
  await createTopic("kept", 1);
  for (const keyType of [0, 1])
    await until("the coordinator exists", async () => {
      const { errorCode } = await session.query("FindCoordinator", 3, { key: "k", keyType });
      return errorCode === 0;
    });
  const perRound = Number(values.count) / rounds;
  // Arrays keep room for the most slots that were in use at once. In a round, that depends on the
  // machine's speed, and is at most this many.
  await createTopic("peak", perRound);
  await deleteTopic("peak");
  await Bun.sleep(slotQuarantineMs + expirationMs);
  const samples = [];
  for (let round = 1; round <= rounds; round += 1) {
    await churn((round - 1) * perRound, round * perRound);
    await Bun.sleep(slotQuarantineMs + expirationMs);
    if (round > 1 && round < rounds) continue;
    await Bun.sleep(auditMemoryMs - slotQuarantineMs);
    samples.push(await measureHeaps());
    console.log(JSON.stringify({ count: round * perRound, ...samples.at(-1) }));
  }
  const [first, last] = samples;
  const isLevel =
    first && last && last.data <= 1.1 * first.data && last.control <= 1.1 * first.control;
  process.exitCode = isLevel ? 0 : 1;
} finally {
  session.close();
  await server.dispose();
}
