// Clients of several ages each write and read a topic of their own, with their defaults and acks=all.
// After every fault, each must write and read every partition again without being restarted. In the
// end, it must have read every record that was acknowledged.
//
// A client takes BOOTSTRAP TOPIC PARTITION_COUNT, and keeps writing the time to each partition. It
// prints "wrote" or "read", followed by PARTITION VALUE TIME. Times are Unix milliseconds.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { compileJava } from "../../../compat/clients/java_driver.ts";
import { jvm, libsOf } from "../../../compat/exactly_once/applications.ts";
import { cacheDir, needTool, olderPython, root, run } from "../../../harness/tools/tools.ts";
import { waitFor } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";
import { Application } from "./application.ts";

const partitionCount = 12;
/** By version of confluent-kafka. Python 3.10 is the last for which 1.9 has a wheel. */
const pythonVersions = { "1.9.2": "3.10", "2.2.0": "3.10", "2.5.3": "3.10", "2.17.0": "3.14" };
/** This client accepts a leader only with a higher epoch. A second one starts on a cut-off node. */
const strictClient = "confluent-kafka-2.5.3";
const lateClient = "confluent-kafka-2.5.3-late";

/** Returns the command of each client. */
export async function installClientVersions(): Promise<Record<string, string[]>> {
  const commands: Record<string, string[]> = {};
  for (const [version, pythonVersion] of Object.entries(pythonVersions)) {
    const python = olderPython(pythonVersion, [`confluent-kafka==${version}`]);
    commands[`confluent-kafka-${version}`] = [...python, join(import.meta.dir, "round_trip.py")];
  }
  for (const version of ["2.8.2", "3.9.1"]) {
    const libs = libsOf(["org.apache.kafka", "kafka-clients", version]);
    const classes = await compileJava(join(import.meta.dir, "RoundTrip.java"), libs);
    commands[`java-${version}`] = jvm(`${classes}:${libs}/*`, "RoundTrip");
  }
  const go = join(cacheDir, "round_trip");
  const build = [needTool("go", "golang-go"), "build", "-buildvcs=false", "-o", go, "./round_trip"];
  run(build, join(root, "test/compat/clients/go_readers"));
  for (const name of ["sarama", "kafka-go"]) commands[name] = [go, name];
  commands["kafkajs"] = [needTool("node", "nodejs"), join(import.meta.dir, "round_trip.cjs")];
  return commands;
}

interface Event {
  readonly value: number;
  readonly at: number;
}

class VersionedClient {
  readonly name: string;
  readonly application: Application;
  readonly #timeoutMs: number;
  readonly #logPath: string;

  constructor(fixture: Fixture, name: string, program: readonly string[], bootstrap: string) {
    this.name = name;
    this.#timeoutMs = fixture.plan.recoveryMsMax;
    this.application = new Application(fixture, name, [
      ...program,
      bootstrap,
      name,
      `${partitionCount}`,
    ]);
    this.#logPath = join(fixture.logFolder, `${name}.log`);
  }

  /** By partition. */
  #events(verb: "wrote" | "read"): Event[][] {
    const events = Array.from({ length: partitionCount }, (): Event[] => []);
    const lines = readFileSync(this.#logPath, "utf8").matchAll(
      new RegExp(`${verb} (\\d+) (\\d+) (\\d+)\n`, "g"),
    );
    for (const [, partition, value, at] of lines)
      events[Number(partition)]?.push({ value: Number(value), at: Number(at) });
    return events;
  }

  /** Waits for a record of each partition that was created after `since`. */
  waitForAll(verb: "wrote" | "read", since: number): Promise<void> {
    return waitFor(
      `${this.name} ${verb} every partition`,
      () => {
        const missing = this.#events(verb).flatMap((events, partition) =>
          events.some(({ value }) => value > since) ? [] : partition,
        );
        return missing.length === 0 || { missing };
      },
      this.#timeoutMs,
    );
  }

  /** The longest time after `since` between two records of a partition, in seconds. */
  longestPause(verb: "wrote" | "read", since: number): string {
    const pauses = this.#events(verb).flatMap((events) =>
      events.flatMap(({ at }, i) => (at > since ? at - (events[i - 1]?.at ?? at) : [])),
    );
    return (Math.max(0, ...pauses) / 1000).toFixed(1);
  }

  /** Waits until the client has read the records that are acknowledged now. Returns their number. */
  async verify(): Promise<number> {
    const keysOf = (verb: "wrote" | "read") =>
      new Set(
        this.#events(verb).flatMap((events, partition) =>
          events.map(({ value }) => `${partition} ${value}`),
        ),
      );
    const written = keysOf("wrote");
    const probe = () => {
      const missing = [...written.difference(keysOf("read"))];
      return missing.length === 0 || { missing };
    };
    await waitFor(`${this.name} has read its acknowledged records`, probe, this.#timeoutMs);
    return written.size;
  }
}

export async function startClientVersions(fixture: Fixture): Promise<Workload> {
  const { access, members } = fixture;
  const commands = await installClientVersions();
  for (const name of [...Object.keys(commands), lateClient])
    await access.admin.createTopic({ name, partitions: partitionCount, replicas: 3 });
  await access.waitForMetadata();
  const clients = Object.entries(commands).map(
    ([name, program]) => new VersionedClient(fixture, name, program, members.addresses.join()),
  );
  async function waitForProgress(): Promise<void> {
    const since = Date.now();
    for (const client of clients)
      for (const verb of ["wrote", "read"] as const) await client.waitForAll(verb, since);
  }
  return {
    waitForProgress,
    async duringFault(fault, [victim]) {
      if (fault !== "split" || !victim || clients.some(({ name }) => name === lateClient)) return;
      await waitFor("the cut-off node names no leader", async () => {
        const { topics } = await access.metadataAt(victim);
        return topics.every(({ partitions }) => partitions.every(({ leaderId }) => leaderId < 0));
      });
      clients.push(
        new VersionedClient(fixture, lateClient, commands[strictClient] ?? [], victim.address),
      );
    },
    // The next fault could free a client that the return of the leaderships has stopped.
    async afterFault() {
      await waitFor("the preferred replicas lead", async () => {
        const { topics } = await access.admin.cluster();
        return topics.every(({ partitions }) =>
          partitions.every(({ leader, replicas }) => leader === replicas[0]),
        );
      });
      await waitForProgress();
    },
    measureFault() {
      const since = Date.now();
      const pausesOf = (client: VersionedClient) =>
        `${client.name} ${client.longestPause("wrote", since)}/${client.longestPause("read", since)}`;
      return () => `longest write/read pauses in s: ${clients.map(pausesOf).join(", ")}`;
    },
    async finish() {
      let count = 0;
      for (const client of clients) count += await client.verify();
      return `${clients.length} clients read all ${count} acknowledged records`;
    },
  };
}
