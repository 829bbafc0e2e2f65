// The simulator of job IDs: three complete nodes, one tracked queue with a delay topic, and nothing else, so that
// a seed is cheap. Clients send, delay, schedule, cancel and look up a few IDs, also in transactions, while a
// worker runs and fails the jobs. Leaders move and crash, and the messages between them are late or repeated.
//
// I1. The history of each ID is that of a single row (checkers/id_history.ts).
// I2. After the faults, every call ends, and every job that is due finishes.

import { type NodeId, partitionIndex } from "../../src/base/ids.ts";
import { messageTables } from "../../src/core/partition/peers/peer_messages.ts";
import { checkErrorLogs } from "./checkers/error_logs.ts";
import { faults, injectFaults } from "./faults.ts";
import type { DataThread } from "./node/data_thread.ts";
import { drawParameters } from "./parameters.ts";
import { SimRandom } from "./random.ts";
import { Scenario, type Task } from "./scenario.ts";
import type { Overrides, Trace } from "./simulators.ts";
import { IdUsers, operationNames } from "./workloads/queues/job_ids.ts";

const nodeFaults = ["crash", "stop", "partition", "pause", "connectionReset"];
/** The first byte of a message is its type. */
const lateTypes: readonly number[] = (
  ["queue-request", "delay-request", "job-order-response", "due-batches", "share"] as const
).map((kind) => messageTables[kind].type);

function drawOwnParameters(random: SimRandom, overrides: Overrides) {
  const someOf = (names: readonly string[], perMille: number): string =>
    names.filter(() => random.chance(perMille)).join();
  const drawn = {
    idCount: random.pick([1, 2, 3]),
    /** Each run leaves out some, so that the others meet more often. */
    operations: someOf(operationNames, 650),
    faults: someOf(nodeFaults, random.pick([0, 400])),
    /** The mean time between two moves of a leader, or 0. */
    moveMs: random.pick([0, 150, 400]),
    /** The share of the messages between the leaders and the coordinator that are late. */
    latePerMille: random.pick([0, 50, 150, 300]),
    lateMsMax: random.pick([30, 100, 300]),
    /** The share of the late messages that also arrive on time. */
    repeatPerMille: 200,
    thinkMs: random.pick([15, 40]),
    durationMs: 1500,
  };
  for (const name of Object.keys(overrides))
    if (!(name in drawn))
      throw new Error(`unknown parameter ${name}; use ${Object.keys(drawn).join(", ")}`);
  return { ...drawn, ...overrides };
}

type OwnParameters = ReturnType<typeof drawOwnParameters>;

/** A late message also arrives if its sender has crashed, and is sometimes repeated. */
function delayMessages(scenario: Scenario, parameters: OwnParameters): void {
  const { latePerMille, lateMsMax, repeatPerMille } = parameters;
  const { cluster, random } = scenario;
  const patch = (thread: DataThread): void => {
    const transmit = thread.transmit.bind(thread);
    thread.transmit = (to: NodeId, parts) => {
      const mayBeLate = scenario.areFaultsInjected && lateTypes.includes(parts[0]?.[0] ?? -1);
      if (!mayBeLate || !random.chance(latePerMille)) return transmit(to, parts);
      const message = new Uint8Array(Bun.concatArrayBuffers([...parts]));
      if (random.chance(repeatPerMille)) transmit(to, parts);
      const receiver = cluster.node(to).process?.data;
      scenario.count("lateMessages");
      receiver?.loop.schedule(random.below(lateMsMax), () =>
        receiver.onMessage(thread.machine.id, message),
      );
    };
  };
  const createDataThread = cluster.options.createDataThread.bind(cluster.options);
  cluster.options.createDataThread = (node, settings) => {
    const thread = createDataThread(node, settings);
    patch(thread);
    return thread;
  };
}

function* moveLeaders(scenario: Scenario, names: readonly string[], moveMs: number): Task {
  const { cluster, random } = scenario;
  for (yield* scenario.sleep(moveMs); scenario.isActive;) {
    const topic = cluster.image.topicByName(random.pick(names))?.id;
    const leader = random.pick(cluster.nodes).id;
    const partitions = topic ? [{ topic, partition: partitionIndex(0), leader }] : [];
    cluster.controller?.process?.control.propose({ kind: "transfer", partitions }, () => {});
    scenario.count("moves");
    yield* scenario.sleep(random.below(2 * moveMs));
  }
}

/** Runs one seed and returns its counters. Throws on a violation. */
export function simulate(seed: number, overrides: Overrides = {}, trace: Trace = null) {
  const random = new SimRandom(seed);
  const own = drawOwnParameters(random, overrides);
  trace?.(JSON.stringify(own));
  const fixed = {
    nodes: 3,
    replicationFactor: 3,
    writeQuorum: 2,
    strategy: "per_partition",
    durability: "fsync",
    racks: 0,
    bucket: 0,
    workloads: "",
    faults: own.faults,
    faultIntervalMs: 400,
    durationMs: own.durationMs,
    thinkMs: own.thinkMs,
    networkMsMax: random.pick([1, 3]),
    diskMsMax: random.pick([1, 5]),
    ringBytes: 1 << 20,
    snapshotAfterBytes: 1 << 20,
    rebuildDelayMs: 600_000,
    autoRebalanceDelayMs: 600_000,
    pools: "full",
    portions: "full",
  };
  const names = { faults: Object.keys(faults), diskMistakes: [], outageFaults: [], workloads: [] };
  const scenario = new Scenario(drawParameters(random, fixed, names), random, trace);
  const { cluster } = scenario;
  cluster.observers.push(checkErrorLogs(scenario));
  delayMessages(scenario, own);
  for (const node of cluster.nodes) node.start();
  scenario.runUntil(20_000, () => (cluster.nodes.every((each) => each.isReady) ? null : "startup"));

  const users = new IdUsers(scenario, own.idCount, own.operations.split(",").filter(Boolean));
  scenario.spawn("setup", users.declare());
  scenario.finishTasks();
  users.start();
  if (own.moveMs > 0) scenario.spawn("moves", moveLeaders(scenario, users.topics, own.moveMs));
  injectFaults(scenario);
  scenario.isActive = false;
  try {
    scenario.finishTasks();
  } finally {
    // A wrong result explains more than the hang that it causes.
    users.verify();
  }
  const { traceHash, now } = cluster.clock;
  return { traceHash, virtualMs: Math.round(now), ...scenario.counters };
}
