// Erases keys, and says how far that has come (ADR 420). An erasure has four steps:
//
// 1. It cancels the key's waiting records and schedules, and waits for those whose delivery has begun. Any
//    of them would otherwise follow the marker.
// 2. Unless the topic was always keyed, it appends a marker to every other partition than the key's own.
// 3. It appends the marker to the key's own partition, which makes the key's older versions conflict.
// 4. It waits until every marker is below the last stable offset, from when on reads start at the marker.
//
// A caller repeats a call that has failed. The cleaner removes the records later.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { elementAt } from "../base/arrays.ts";
import { exponentialBackoffMs } from "../base/backoff.ts";
import { ErrorCode } from "../base/error_code.ts";
import { noTopicId } from "../base/ids.ts";
import { type AclOperation, aclOperations } from "../contracts/access/acls.ts";
import {
  combineErasures,
  erasureKeysMax,
  type ErasureStatus,
  isMarkerVisible,
} from "../contracts/operations/erasures.ts";
import { keyErasureConfig } from "../contracts/operations/keys.ts";
import { codeOf } from "../wire/acls.ts";
import { partitionOfKey } from "../wire/murmur2.ts";
import { describeConfigsOfTopics } from "./configs.ts";
import { cancelDelayedByKey } from "./delay_listing.ts";
import { describeDelays, lookUpDelayed } from "./delays.ts";
import { checkResult, type Endpoint } from "./endpoint.ts";

type Use<T> = (node: Endpoint) => Promise<T>;

/** How an interface reaches one topic. */
export interface ErasureHost {
  readonly topic: string;
  /** How long an erasure waits for an open transaction that precedes its marker. */
  readonly waitMs: number;
  /** It may be outdated. */
  partitionCount(): Promise<number>;
  atAnyNode<T>(use: Use<T>): Promise<T>;
  atLeader<T>(partition: number, use: Use<T>): Promise<T>;
  atDelayLeader<T>(use: Use<T>): Promise<T>;
  /**
   * Appends a marker for each of the distinct keys, and returns their offsets. No retry may store a marker
   * again, because that would erase the records in between.
   */
  appendMarkers(partition: number, keys: readonly Uint8Array[]): Promise<readonly number[]>;
}

/** A marker of an export. Without a partition, it goes to every partition that can have its key. */
export interface CopiedMarker {
  readonly key: Uint8Array;
  readonly partition: number | undefined;
}

interface Layout {
  readonly partitionCount: number;
  readonly wasAlwaysKeyed: boolean;
}

/** By partition, and then by `textOf` the key. */
type ByPartition<T> = Map<number, Map<string, T>>;

const concurrentPartitions = 16;
const pollMs = { min: 5, max: 500 } as const;

/**
 * Erases up to `erasureKeysMax` keys, and returns how many waiting records it has canceled. It needs Write and
 * Delete. Fails with POLICY_VIOLATION, and changes nothing, unless the topic has `pyralog.key.erasure=true`.
 */
export async function eraseKeys(host: ErasureHost, keys: readonly Uint8Array[]): Promise<number> {
  if (keys.length === 0 || keys.length > erasureKeysMax)
    await fail(host, ErrorCode.INVALID_REQUEST, `an erasure needs 1 to ${erasureKeysMax} keys`);
  const distinct = [...new Map(keys.map((key) => [textOf(key), key])).values()];
  const layout = await findLayout(host, elementAt(distinct, 0));
  const isAllowed = await findPermissions(host);
  // Without the permissions, the leader rejects the first marker, and nothing may be canceled before that.
  const mayErase = isAllowed("Write") && isAllowed("Delete");
  const canceledCount = mayErase ? await cancelWaiting(host, distinct, isAllowed("Read")) : 0;
  const markers = distinct.map((key) => ({ key, partition: undefined }));
  await appendAll(host, layout, markers);
  return canceledCount;
}

/**
 * Stores the markers of an export, and returns where each one is. For a marker without a partition, that is
 * its key's own. It cancels nothing, because an export has the waiting records that its topic still had.
 */
export async function copyMarkers(host: ErasureHost, markers: readonly CopiedMarker[]) {
  const layout = await findLayout(host, elementAt(markers, 0).key);
  const offsets = await appendAll(host, layout, markers);
  return markers.map(({ key, partition = partitionOfKey(key, layout.partitionCount) }) => ({
    partition,
    offset: offsets.get(partition)?.get(textOf(key)) ?? -1,
  }));
}

/** Needs Read or Delete. Fails with POLICY_VIOLATION unless the topic has `pyralog.key.erasure=true`. */
export async function describeErasure(host: ErasureHost, key: Uint8Array): Promise<ErasureStatus> {
  const partitions = partitionsOf(await findLayout(host, key), key);
  const responses = await mapConcurrently(partitions, (each) => describe(host, each, [key]));
  return combineErasures(responses.flatMap(({ erasures }) => erasures));
}

/** False if the topic certainly has no marker. It needs neither a leader nor the permission to read configs. */
export function mayHaveErasures(host: ErasureHost): Promise<boolean> {
  return host.atAnyNode(async (node) => {
    if (node.newestVersion("DescribeErasures") < 0) return false;
    const { topic } = host;
    const configs = await describeConfigsOfTopics(node, [topic], [keyErasureConfig], () => {});
    if (configs.has(topic)) return configs.get(topic)?.[0]?.value === "true";
    const request = { topic, partition: 0, keys: [] };
    return (await node.call("DescribeErasures", request)).errorCode !== ErrorCode.POLICY_VIOLATION;
  });
}

/** For an import, which must not fail after its first records. */
export async function checkMayErase(host: ErasureHost): Promise<void> {
  if ((await findPermissions(host))("Delete")) return;
  const message = `the records include erasures, which need the permission Delete on topic ${host.topic}`;
  await fail(host, ErrorCode.TOPIC_AUTHORIZATION_FAILED, message);
}

function describe(host: ErasureHost, partition: number, keys: readonly Uint8Array[]) {
  const { topic } = host;
  return host.atLeader(partition, async (leader) => {
    const response = await leader.call("DescribeErasures", { topic, partition, keys });
    // That message names the topic itself.
    const isUnerasable = response.errorCode === ErrorCode.POLICY_VIOLATION;
    return checkResult(leader, response, isUnerasable ? "" : `topic ${topic}`);
  });
}

/** Asks the leader of the key's partition, because other partitions may be unavailable and not needed. */
async function findLayout(host: ErasureHost, key: Uint8Array): Promise<Layout> {
  return describe(host, partitionOfKey(key, await host.partitionCount()), []);
}

/** The partitions that can have records of the key. */
function partitionsOf({ partitionCount, wasAlwaysKeyed }: Layout, key: Uint8Array): number[] {
  if (wasAlwaysKeyed) return [partitionOfKey(key, partitionCount)];
  return Array.from({ length: partitionCount }, (_, partition) => partition);
}

/** Source: KIP-430. */
async function findPermissions(host: ErasureHost): Promise<(operation: AclOperation) => boolean> {
  const { topicAuthorizedOperations: bits } = await host.atAnyNode(async (node) => {
    const { topics } = await node.call("Metadata", {
      topics: [{ topicId: noTopicId, name: host.topic }],
      allowAutoTopicCreation: false,
      includeClusterAuthorizedOperations: false,
      includeTopicAuthorizedOperations: true,
      includeOffsetHistory: false,
      skipsLeaderPings: false,
    });
    return checkResult(node, topics[0], `topic ${host.topic}`);
  });
  return (operation) => (bits & (1 << codeOf(aclOperations, operation))) !== 0;
}

async function cancelWaiting(host: ErasureHost, keys: readonly Uint8Array[], mayRead: boolean) {
  const { topic } = host;
  const { count } = await host.atDelayLeader((leader) => describeDelays(leader, topic));
  const cancel = (leader: Endpoint) =>
    cancelDelayedByKey(leader, topic, elementAt(keys, 0), { otherKeys: keys.slice(1) });
  const canceledCount = count === 0 ? 0 : await host.atDelayLeader(cancel);
  // The lookup of an ID that no record has returns once the deliveries that have begun are complete.
  if (mayRead)
    await host.atDelayLeader((leader) => lookUpDelayed(leader, topic, randomUUID(), true));
  return canceledCount;
}

/** Steps 2 to 4. Returns the offsets of the markers. */
async function appendAll(host: ErasureHost, layout: Layout, markers: readonly CopiedMarker[]) {
  const others: ByPartition<Uint8Array> = new Map();
  const own: ByPartition<Uint8Array> = new Map();
  for (const { key, partition } of markers) {
    const home = partitionOfKey(key, layout.partitionCount);
    const text = textOf(key);
    for (const each of partition === undefined ? partitionsOf(layout, key) : [partition])
      (each === home ? own : others).getOrInsertComputed(each, () => new Map()).set(text, key);
  }
  const offsets: ByPartition<number> = new Map();
  const lastMarkers = new Map<number, { readonly key: Uint8Array; readonly offset: number }>();
  for (const step of [others, own])
    await mapConcurrently([...step], async ([partition, keys]) => {
      const stored = await host.appendMarkers(partition, [...keys.values()]);
      for (const [i, [text, key]] of [...keys].entries()) {
        const offset = elementAt(stored, i);
        offsets.getOrInsertComputed(partition, () => new Map()).set(text, offset);
        if (offset > (lastMarkers.get(partition)?.offset ?? -1))
          lastMarkers.set(partition, { key, offset });
      }
    });
  const deadline = performance.now() + host.waitMs;
  await mapConcurrently([...lastMarkers], async ([partition, { key, offset }]) => {
    for (let count = 0; ; count += 1) {
      const { erasures } = await describe(host, partition, [key]);
      if (isMarkerVisible(elementAt(erasures, 0), offset)) return;
      if (performance.now() > deadline)
        await fail(host, ErrorCode.REQUEST_TIMED_OUT, describeBlocked(host.topic, partition));
      await sleep(exponentialBackoffMs(pollMs.min, count, pollMs.max));
    }
  });
  return offsets;
}

function describeBlocked(topic: string, partition: number): string {
  return `the erasure is stored, and takes effect when an open transaction in ${topic}/${partition} has ended; see "pyralog txn list"`;
}

/** Throws the error of the host's interface. */
async function fail(host: ErasureHost, code: number, message: string): Promise<never> {
  throw await host.atAnyNode(async (node) => node.errorOf(code, "", message));
}

/** After a failure, it starts no further call, and waits for those that are running. */
async function mapConcurrently<T, R>(all: readonly T[], use: (each: T) => Promise<R>) {
  const results: R[] = [];
  for (let from = 0; from < all.length; from += concurrentPartitions) {
    const calls = all.slice(from, from + concurrentPartitions).map(use);
    await Promise.allSettled(calls);
    results.push(...(await Promise.all(calls)));
  }
  return results;
}

function textOf(key: Uint8Array): string {
  return Buffer.from(key).toString("latin1");
}
