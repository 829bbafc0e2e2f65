// Writes, a crash and the return of the crashed node, on emulated links. Every system gets the same
// clients. The records that the node misses are written while the links have no delay and no limit.

import { ok } from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { elementAt } from "../../src/base/arrays.ts";
import { Client } from "../../src/client/client.ts";
import { metadata, produce } from "../../test/harness/kafka/apis.ts";
import { singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import { type Link, linkFor } from "../../test/harness/network/emulated_links.ts";
import { until } from "../../test/harness/until.ts";
import { findTarget, type Target } from "../cases/failover.ts";
import type { Figures } from "../harness/rounds.ts";
import { controllerOf, withTopic } from "../harness/servers.ts";
import { median } from "../harness/stats.ts";
import { steadyProducer } from "../load/steady.ts";
import type { Member } from "../systems/system.ts";
import { setLinks, type Site } from "./site.ts";
import { catchUp, distances } from "./workloads.ts";

const backlogPartitions = 12;
const recordBytes = 10_000;
const writingMs = 2000;
/** The clock starts once the node has received this much, which leaves out the start of its process. */
const startedBytes = 300_000;
const catchUpMsMax = 120_000;

interface Backlog {
  readonly megabits: number;
  readonly megabytes: number;
}

export function measureRepair(site: Site, topic: string, backlog: Backlog): Promise<Figures> {
  setLinks(site, {});
  return withTopic([site], topic, backlogPartitions, async () => {
    const { members } = site.system;
    // The node after the controller, whose ID counts from 1.
    const victim = elementAt(members, (await controllerOf(site.system)) % members.length);
    victim.kill("SIGKILL");
    return measureCatchUp(site, topic, victim, linkFor({ roundTripMs: distances["2ms"] }), backlog);
  });
}

export function measureDistance(site: Site, topic: string, roundTripMs: number): Promise<Figures> {
  const link = linkFor({ roundTripMs });
  const steadyTopic = `${topic}-steady`;
  setLinks(site, {});
  return withTopic([site], topic, backlogPartitions, async () => {
    const target = await findTarget(site.system, false, steadyTopic);
    const addresses = site.system.members.map(({ address }) => address);
    setLinks(site, link);
    const load = await steadyProducer(addresses, steadyTopic, target.partition);
    const pauseMs = await load.gapAfter(() => target.victim.kill("SIGKILL"));
    const { catch_up_s } = await measureCatchUp(site, topic, target.victim, link, catchUp);
    setLinks(site, {});
    const writeTopic = `${topic}-writes`;
    const writeTarget = await findTarget(site.system, false, writeTopic);
    setLinks(site, link);
    const p50Ms = await measureWrites(writeTopic, writeTarget);
    setLinks(site, {});
    return { p50_ms: p50Ms, pause_ms: pauseMs, catch_up_s };
  });
}

/** One record at a time, with acks=all. */
async function measureWrites(
  topic: string,
  { partition, victim: leader }: Target,
): Promise<number> {
  const connection = await Connection.open(leader.address);
  const times: number[] = [];
  for (const endMs = performance.now() + writingMs; performance.now() < endMs;) {
    const batch = singleRecordBatch(new Uint8Array(100), Date.now());
    const startMs = performance.now();
    const { error } = await produce(connection, topic, partition, batch);
    ok(error === 0, `a write to ${topic} returned error ${error}`);
    times.push(performance.now() - startMs);
  }
  connection.close();
  return median(times);
}

/** Writes the backlog while `victim` is down, and starts it on a link of the backlog's rate. */
async function measureCatchUp(
  site: Site,
  topic: string,
  victim: Member,
  link: Link,
  backlog: Backlog,
) {
  const { members } = site.system;
  const host = elementAt(site.hosts, members.indexOf(victim));
  const survivors = members.filter((member) => member !== victim).map(({ address }) => address);
  const missingBytes = 1e6 * backlog.megabytes;
  const bitsPerSecond = 1e6 * backlog.megabits;
  setLinks(site, {});
  await until("the node has exited", () => !victim.isRunning());
  await fill(survivors, topic, missingBytes / recordBytes);
  const connection = await Connection.open(elementAt(survivors, 0));
  for (const each of site.hosts) each.setLink(link);
  host.setLink({ ...link, bitsPerSecond });

  const bytesBefore = host.receivedBytes;
  const receivedBytes = () => host.receivedBytes - bytesBefore;
  const isInSync = async (): Promise<boolean> => {
    const { partitions } = elementAt(await metadata(connection, [topic]), 0);
    return partitions.every(({ isr }) => isr.length === members.length);
  };
  const measure = async () => {
    await until("records arrive", () => receivedBytes() > startedBytes, catchUpMsMax);
    const startMs = performance.now();
    const startBytes = receivedBytes();
    const startCpuSeconds = site.network.cpuSeconds();
    await until("enough has arrived", () => receivedBytes() >= missingBytes, catchUpMsMax);
    await until("every replica is in sync", isInSync, catchUpMsMax);
    const seconds = (performance.now() - startMs) / 1000;
    return {
      catch_up_s: seconds,
      link_share: (8 * (missingBytes - startBytes)) / seconds / bitsPerSecond,
      received_per_missing: receivedBytes() / missingBytes,
      emulator_share: (site.network.cpuSeconds() - startCpuSeconds) / seconds,
    };
  };
  const [figures] = await Promise.all([measure(), victim.restart()]);
  connection.close();
  setLinks(site, {});
  return figures;
}

async function fill(bootstrap: readonly string[], topic: string, count: number): Promise<void> {
  await using client = new Client({ bootstrap });
  const producer = client.producer({ batchBytes: 100_000 });
  const value = randomBytes(recordBytes);
  await Promise.all(
    Array.from({ length: count }, (_, i) =>
      producer.send({ topic, partition: i % backlogPartitions, value }),
    ),
  );
}
