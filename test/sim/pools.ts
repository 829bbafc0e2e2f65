// Tiny memory pools, so that waits, short reads and rejections meet crashes and partitions.
//
// P1. Nothing waits forever: once the faults have ended, a running node responds to every request.
// P2. Once the clients are idle and every topic is deleted, no pool holds anything but caches.

import { ErrorCode } from "../../src/base/error_code.ts";
import type { ControlThread } from "./node/control_thread.ts";
import type { DataThread } from "./node/data_thread.ts";
import { SimRandom } from "./random.ts";
import type { Scenario, Task } from "./scenario.ts";
import type { Overrides } from "./simulators.ts";

const tinyPoolNames = ["requests", "responses", "state", "replication", "background"] as const;

export interface PoolParameters {
  /** The clients are distributed over this many users. With 1, they have no login. */
  readonly principals: number;
  /** Bytes. Null if every pool has its full size. */
  readonly tinyPools: Readonly<Record<(typeof tinyPoolNames)[number], number>> | null;
}

/** Uses its own random stream, so that a seed with `pools=full` has the same other parameters. */
export function drawPools(seed: number, pools: Overrides[string] | undefined): PoolParameters {
  if (pools !== undefined && pools !== "tiny" && pools !== "full")
    throw new Error("pools must be one of tiny, full");
  const random = new SimRandom(~seed >>> 0);
  const isTiny = random.chance(750);
  const principals = random.pick([2, 3, 5]);
  const tinyPools = {
    requests: random.pick([300, 2000]),
    responses: random.pick([4000, 16_000]),
    state: random.pick([2000, 8000, 32_000]),
    replication: random.pick([2000, 8000, 32_000]),
    background: random.pick([500, 4000]),
  };
  if (pools === "full") return { principals: 1, tinyPools: null };
  return { principals, tinyPools: isTiny || pools === "tiny" ? tinyPools : null };
}

/**
 * Shrinks the pools of a new process. Its memory plan stays, so the largest batch does too. The run's
 * summary counts how often each pool had no room, as `requestsShort` and so on.
 */
export function shrinkPools(scenario: Scenario, thread: DataThread): void {
  const { tinyPools } = scenario.parameters;
  if (tinyPools === null) return;
  enlargeFullState(scenario, thread);
  thread.onShortRead = () => scenario.count("shortReads");
  Object.assign(thread.node.broker.partitions.writeWindow, { bytesMin: 500, capacity: 1 });
  for (const name of tinyPoolNames) {
    const pool = thread.node.broker.budgets[name];
    pool.capacity = tinyPools[name];
    const canCharge = pool.canCharge.bind(pool);
    pool.canCharge = (owner, amount) => {
      const hasRoom = canCharge(owner, amount);
      if (!hasRoom) scenario.count(`${name}Short`);
      return hasRoom;
    };
  }
}

/**
 * State does not drain by itself, so the workloads could never finish in a full pool. Like an operator
 * who sees the warning, this enlarges a pool that rejects entries: slowly at first, and at once after
 * the random faults.
 */
function enlargeFullState(scenario: Scenario, thread: DataThread): void {
  const { state } = thread.node.broker.budgets;
  let rejections = 0;
  thread.loop.repeat(100, () => {
    if (state.rejections === rejections) return;
    rejections = state.rejections;
    state.capacity = Math.ceil(state.capacity * (scenario.areOperatorsActive ? 1.25 : 2));
  });
}

/** Checks P1 and P2. It deletes all topics, so it must be the last step of a run. */
export function* checkIdlePools(scenario: Scenario): Task {
  const { cluster } = scenario;
  const threads = () => cluster.nodes.flatMap(({ process }) => process?.data ?? []);
  const findProblem = (describe: (thread: DataThread) => string | null): string | null =>
    threads()
      .map(describe)
      .find((problem) => problem !== null) ?? null;

  yield* scenario.waitFor(() =>
    findProblem(({ connections, machine }) =>
      connections.some(({ isWaiting }) => isWaiting)
        ? `P1: node ${machine.id} has not responded to a request`
        : null,
    ),
  );

  // A share session lasts as long as its connection.
  for (const thread of threads())
    for (const index of thread.connections.keys())
      thread.step({ kind: "closed", connection: index + 1 });

  while (cluster.image.partitionCount > 0) {
    const control = cluster.controller?.process?.control;
    if (control !== undefined) yield (resume) => deleteAllTopics(control, resume);
    yield* scenario.sleep(20);
  }
  yield* scenario.waitFor(() => findProblem(findHeldMemory));
}

/** Includes the internal topics, so that the coordinators unload all their state. */
function deleteAllTopics(control: ControlThread, done: () => void): void {
  const topics = [...control.core.image.topics()];
  for (const topic of topics) Object.assign(topic, { internal: false });
  control.propose({ kind: "delete-topics", topics: topics.map(({ id }) => id) }, done);
}

/** The errors of a Produce request whose producer does not fit in the `state` pool (ADR 78). */
export function fullStateErrorsOf({ parameters }: Scenario): number[] {
  return parameters.tinyPools === null ? [] : [ErrorCode.POLICY_VIOLATION];
}

function findHeldMemory({ node, machine }: DataThread): string | null {
  while (node.broker.fetches.sessions.evictUnused(Infinity));
  const { usedBytes } = node.broker.partitions.writeWindow;
  if (usedBytes !== 0) return `P2: the write window of node ${machine.id} holds ${usedBytes} bytes`;
  for (const [name, pool] of Object.entries(node.broker.budgets)) {
    if (pool.used > 0 || pool.waitingCount > 0)
      return `P2: the ${name} pool of node ${machine.id} holds ${JSON.stringify(pool.holders())}, and ${pool.waitingCount} reservations wait`;
  }
  return null;
}
