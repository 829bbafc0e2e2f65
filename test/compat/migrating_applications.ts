// The applications that migration.test.ts moves. Each input is a sequence of numbers, which continues
// in whichever cluster has the topic.

import { expect } from "bun:test";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Client, ConsumedRecord } from "../../src/client/client.ts";
import { Child, waitUntil } from "../harness/process/child.ts";
import { olderPython } from "../harness/tools/tools.ts";
import { applications } from "./exactly_once/applications.ts";

/** A cluster, and the login of its user "admin". */
export interface Site {
  readonly client: Client;
  readonly bootstrap: string;
  readonly ca: string;
  readonly password: string;
}

const keyCount = 10;
const deadlineMs = 180_000;
const numberOf = ({ value }: ConsumedRecord) => Number(Buffer.from(value ?? "").toString());
const sumUpTo = (n: number): number => (n < 0 ? 0 : n + sumUpTo(n - keyCount));
const sorted = (numbers: Iterable<number>) => [...numbers].sort((a, b) => a - b);

export class Applications {
  readonly #folder: string;
  /** By topic. */
  readonly #inputs = new Map<string, number[]>();
  readonly #finishedJobs = new Set<number>();

  constructor(folder: string) {
    this.#folder = folder;
  }

  /** Adds 50 inputs to each topic. */
  async feed({ client }: Site, ...topics: string[]): Promise<void> {
    const producer = client.producer();
    for (const topic of topics) {
      const earlier = this.#inputs.get(topic) ?? [];
      const added = Array.from({ length: 50 }, (_, i) => earlier.length + i);
      this.#inputs.set(topic, [...earlier, ...added]);
      await Promise.all(
        added.map((n) => producer.send({ topic, key: `${n % keyCount}`, value: `${n}` })),
      );
    }
  }

  async runStreams(site: Site): Promise<void> {
    const properties = [
      "security.protocol=SASL_SSL",
      "sasl.mechanism=SCRAM-SHA-256",
      `sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="${site.password}";`,
      "ssl.truststore.type=PEM",
      `ssl.truststore.location=${site.ca}`,
      "session.timeout.ms=10000",
    ];
    writeFileSync(join(this.#folder, "streams.properties"), properties.join("\n"));
    const command = [
      ...(await applications.streams.command()),
      site.bootstrap,
      "streams-state",
      "streams.properties",
    ];
    await this.#run(site, command, "input", "output");
  }

  /** It always starts without local state, so it must read its changelog to the end. */
  async runQuix(site: Site): Promise<void> {
    this.deleteState("quix");
    const config = JSON.stringify({
      "bootstrap.servers": site.bootstrap,
      "security.protocol": "sasl_ssl",
      "sasl.mechanism": "SCRAM-SHA-256",
      "sasl.username": "admin",
      "sasl.password": site.password,
      "ssl.ca.location": site.ca,
    });
    const script = join(import.meta.dir, "exactly_once/apps/quix_app.py");
    const python = olderPython("3.14", ["quixstreams==3.28.2"]);
    await this.#run(site, [...python, script, config], "numbers", "sums");
  }

  deleteState(name: "streams" | "quix"): void {
    rmSync(join(this.#folder, `${name}-state`), { recursive: true, force: true });
  }

  /** Runs until every input has a running sum in the output, and checks that it has exactly one. */
  async #run({ client }: Site, command: string[], input: string, topic: string): Promise<void> {
    const expected = sorted((this.#inputs.get(input) ?? []).map(sumUpTo));
    const read = async () => {
      const consumer = client.consumer([{ topic }], {
        untilEnd: true,
        isolation: "read_committed",
      });
      return sorted(
        (await Array.fromAsync(consumer)).flatMap(({ records }) => records.map(numberOf)),
      );
    };
    const logPath = join(this.#folder, `${topic}-${expected.length}.log`);
    const child = new Child({ command, logPath, cwd: this.#folder });
    const isDone = async () =>
      (await read()).length >= expected.length || void (await Bun.sleep(500));
    try {
      await waitUntil(`${topic} is complete`, child, deadlineMs, isDone);
    } finally {
      await child.stop(deadlineMs);
    }
    expect(await read()).toEqual(expected);
  }

  /** Runs a member of the share group until every job has been accepted at least once. */
  async runWorker({ client }: Site): Promise<void> {
    const expected = this.#inputs.get("jobs") ?? [];
    const stopping = new AbortController();
    const signal = AbortSignal.any([stopping.signal, AbortSignal.timeout(deadlineMs)]);
    await client.workInGroup(
      "workers",
      ["jobs"],
      ({ raw }) => {
        if (this.#finishedJobs.add(numberOf(raw)).size === expected.length) stopping.abort();
      },
      { signal },
    );
    expect(sorted(this.#finishedJobs)).toEqual(expected);
  }
}
