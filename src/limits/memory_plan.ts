// Divides server.memory_limit among the pools. Every buffer, queue and table that clients can fill is
// charged to one of them, so that their sum is bounded.
//
// Each pool has a size of its own. Most nodes hold little state, so `state` lends what it does not use
// to the others, but never more than half of it: state can always grow while a loan is repaid.
// Connections and stalled batches cannot wait, so their loans come before those of the other pools.

import { anonymous, internalPrincipal } from "../base/principals.ts";
import { AddressBudget } from "./address_budget.ts";
import { Budget } from "./budget.ts";
import {
  decompressedBatchBytesMax,
  messageBytesMax,
  requestElementBytes,
  responseEntriesMax,
  stagingBytes,
  stagingBytesMin,
  trackedKeysMax,
} from "./limits.ts";

const mebibyte = 1024 * 1024;

export const memoryLimitMin = 512_000_000;

/** Percentages of what remains of the limit after the runtime and the staging ring. */
const percentages = {
  /** Requests of all listeners, from their first byte to their response. A request waits for room. */
  requests: 14,
  /** Responses that their clients have not read. A read returns less. */
  responses: 14,
  /** Producers, groups, transactional IDs, schemas and sessions. A new entry is rejected. */
  state: 36,
  /** Frames between nodes, and the coordinators' uncommitted batches and markers. The work waits. */
  replication: 8,
  /** Compaction, uploads and searches. The work waits, or takes more steps. */
  background: 8,
  /** Client sockets and streams. A new one is closed. */
  connections: 3,
  /** Everything of clients that have not logged in. The address with the most loses a connection. */
  logins: 3,
  /** The batches and schemas that worker threads decompress and parse. */
  workers: 10,
  /** The page cache of tiered storage. */
  remoteCache: 4,
} as const;

export type PoolName = keyof typeof percentages;

/** Sizes in bytes. */
export interface MemoryPlan {
  readonly limit: number;
  readonly staging: number;
  /** The number of 1 MiB buffers for reads from disk. They are part of what the runtime keeps. */
  readonly readSlots: number;
  /** The in-memory index of the newest segments, which is also part of what the runtime keeps. */
  readonly activeIndex: number;
  readonly pools: Readonly<Record<PoolName, number>>;
  /** The sizes that the operator has set, which stay the same with another limit. */
  readonly fixed: Readonly<Partial<Record<PoolName | "staging", number | null>>>;
}

function mapPools<T>(valueOf: (name: PoolName) => T): Record<PoolName, T> {
  const names = Object.keys(percentages) as PoolName[]; // proof: the keys of that object
  return Object.fromEntries(names.map((name) => [name, valueOf(name)])) as Record<PoolName, T>; // proof: one entry per key
}

/** The pools that are not in `fixed` share the rest. */
export function planMemory(limit: number, fixed: MemoryPlan["fixed"] = {}): MemoryPlan {
  // The lowest limits need most of their memory for the runtime.
  const isSmall = limit < 768 * mebibyte;
  // Code, worker threads and metadata, and garbage that has not been collected yet.
  const runtime = (isSmall ? 216 : 200) * mebibyte + limit / 8;
  const fullStaging = limit < 1024 * mebibyte ? stagingBytes / 2 : stagingBytes;
  const staging = fixed.staging ?? (isSmall ? stagingBytesMin : fullStaging);
  const sum = (valueOf: (name: PoolName) => number): number =>
    Object.values(mapPools(valueOf)).reduce((total, value) => total + value, 0);
  const rest = Math.max(0, limit - runtime - staging - sum((name) => fixed[name] ?? 0));
  const percent = rest / sum((name) => (typeof fixed[name] === "number" ? 0 : percentages[name]));
  const pools = mapPools(
    (name) => fixed[name] ?? Math.floor((percent * percentages[name]) / 4096) * 4096,
  );
  const readSlots = Math.min(64, Math.ceil(limit / (32 * mebibyte)));
  return { limit, staging, readSlots, activeIndex: Math.floor(limit / 36), pools, fixed };
}

export interface ListenerPools {
  readonly pools: Pick<MemoryPlan["pools"], "requests" | "responses">;
}

export function largestRequestOf({ pools }: ListenerPools): number {
  return Math.floor(Math.min(pools.requests, pools.responses) / 2);
}

/**
 * The largest new batch, whatever its topic allows. Writes, reads, compaction and tiered storage make
 * about 25 copies of one outside the pools, and a node at the lowest limits has little room for them
 * once all its threads run (ADR 78).
 */
export function largestBatchOf(memory: ListenerPools): number {
  const requestBytes = largestRequestOf(memory);
  return Math.floor(Math.max(requestBytes / 4, 0.4 * (requestBytes - 5 * mebibyte)));
}

/** The most record bytes of a response. The rest of the pool is for its other fields. */
export function servedBytesMaxOf(responsesBytes: number): number {
  return Math.floor((responsesBytes * 63) / 64);
}

/**
 * Whether a mirrored batch may decompress only to as much as a new one. Any producer of the source
 * chooses that size. A larger node has room for what it reads, and does not decompress such batches.
 */
export function limitsMirroredBatches(memory: MemoryPlan | undefined): boolean {
  return memory !== undefined && memory.limit < 1024 * mebibyte;
}

/**
 * The most that a node decompresses of a stored batch. It covers every batch that Produce accepts
 * with the same plan, but a mirror or a node with more memory can store a larger one.
 */
export function storedRecordsBytesMaxOf(memory: MemoryPlan | undefined): number {
  if (memory === undefined) return decompressedBatchBytesMax;
  const acceptedBytesMax = Math.max(memory.pools.workers, largestRequestOf(memory));
  return Math.min(decompressedBatchBytesMax, acceptedBytesMax);
}

/** From this limit on, the buffers and tables outside the pools have their full size. */
const fullSizeLimitMin = 2e9;

/** The size of such a buffer or table, in any unit. It is about a quarter at the lowest limit. */
export function scaleToLimit(fullSize: number, memory: MemoryPlan | undefined): number {
  const limit = Math.min(fullSizeLimitMin, memory?.limit ?? Infinity);
  return Math.floor((fullSize * limit) / fullSizeLimitMin);
}

/**
 * The entries of a table outside the pools that has a number for each key, at about 70 bytes each. A
 * table of objects gets a tenth as many.
 */
export function trackedKeysMaxOf(memory: MemoryPlan | undefined): number {
  return scaleToLimit(trackedKeysMax, memory);
}

/** Entries that a handler may build for a response that is not bounded by what exists. */
export function responseEntriesMaxOf({ responses }: Budgets): number {
  return Math.min(responseEntriesMax, Math.floor(responses.capacity / requestElementBytes));
}

/** The largest response other than a fetch's. It can describe all metadata, or all state. */
export function responseBytesMaxOf({ responses, state }: Budgets): number {
  return Math.min(messageBytesMax, Math.max(responses.capacity, state.used));
}

/** The part of `state` that the outcomes of all tracked queues may take (ADR 405). */
export function outcomeBytesMaxOf({ state }: Budgets): number {
  return Math.floor(state.capacity / 6);
}

/** The owner of what the node holds for itself, or has inherited in a failover. */
export const nodeOwner = internalPrincipal;

/**
 * The owner that a client's use is charged to: its principal, or its address without a login. If the
 * node works for clients, it names the owner in place of an address, which also reaches other nodes.
 */
export function ownerOf(caller: {
  readonly principal: string;
  readonly clientAddress: string;
}): string {
  const { principal, clientAddress } = caller;
  if (principal === nodeOwner) return clientAddress || principal;
  return principal === anonymous ? clientAddress : principal;
}

/**
 * `descriptors` counts client connections, and the server sets its capacity. `stalled` has the batches
 * and markers that wait for a quorum. It can take over all of `requests`, and has no memory of its own.
 */
export type Budgets = Readonly<
  Record<PoolName | "descriptors" | "stalled", Budget> & { logins: AddressBudget }
>;

/** The node and the super users may use each pool's reserve. */
export function createBudgets({
  memory = planMemory(4096 * mebibyte),
  authorization,
}: {
  readonly memory?: MemoryPlan;
  readonly authorization?: { readonly superUsers: readonly string[] };
}): Budgets {
  const privileged = new Set([nodeOwner, ...(authorization?.superUsers ?? [])]);
  const isPrivileged = (owner: string): boolean => privileged.has(owner);
  const { pools } = memory;
  /** The pools that compete for what is left of the loan. */
  const borrowing: Budget[] = [];
  const lent = (): number => {
    let bytes = connections.borrowed;
    for (const pool of borrowing) bytes += pool.borrowed;
    return bytes;
  };
  const loanMax = (): number => Math.max(0, Math.floor((state.capacity - state.used) / 2));
  const create = (name: PoolName): Budget => new Budget(pools[name], isPrivileged);
  // A burst can take a pool over its limit for a moment, which must not get new state rejected.
  const state: Budget = new Budget(pools.state, isPrivileged, () => -Math.min(lent(), loanMax()));
  const connections = new Budget(pools.connections, isPrivileged, loanMax);
  const stalled = new Budget(pools.requests, isPrivileged, loanMax);
  const createBorrower = (name: PoolName): Budget => {
    const pool: Budget = new Budget(pools[name], isPrivileged, () =>
      Math.max(0, loanMax() - stalled.used - lent() + pool.borrowed),
    );
    borrowing.push(pool);
    return pool;
  };
  return {
    requests: createBorrower("requests"),
    responses: createBorrower("responses"),
    state,
    replication: createBorrower("replication"),
    background: createBorrower("background"),
    connections,
    logins: new AddressBudget(pools.logins),
    workers: create("workers"),
    remoteCache: create("remoteCache"),
    descriptors: new Budget(2 ** 20, isPrivileged),
    stalled,
  };
}
