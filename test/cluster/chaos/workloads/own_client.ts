// A producer, a group member and a queue worker use our client with its defaults, on Bun or on Node, and
// retry nothing themselves. A send may time out, but no consumer may throw. Every acknowledged record must
// be stored at its offset and reach both consumers, and the log must have no duplicate and keep the order
// of the sends.

import { equal, ok } from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { bundleForNode } from "../../../../release/archive/node_bundle.ts";
import { elementAt } from "../../../../src/base/arrays.ts";
import type { Client } from "../../../../src/client/client.ts";
import { needTool } from "../../../harness/tools/tools.ts";
import { waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload, WorkloadKind } from "../workload.ts";
import { Application } from "./application.ts";
import { textOf } from "./topics.ts";

const partitions = 6;
const roles = ["producer", "group", "queue"] as const;

/** A record that one role has completed. A record's value is its number. */
interface Completion {
  readonly partition: number;
  readonly offset: number;
  readonly number: number;
  /** Unix time in milliseconds. */
  readonly at: number;
}

export function ownClientOn(runtime: "bun" | "node"): WorkloadKind {
  const install = () => (runtime === "bun" ? process.execPath : needTool("node", "nodejs"));
  const start = (fixture: Fixture) => startOwnClient(fixture, `${runtime}-client`, install());
  return { start, install, needs: ["plaintext"] };
}

async function startOwnClient(fixture: Fixture, topic: string, runtime: string): Promise<Workload> {
  const { access, members, logFolder } = fixture;
  await access.client("admin").queue(topic).declare({ partitions });
  await access.waitForMetadata();
  const program = join(logFolder, `${topic}.mjs`);
  await bundleForNode(join(import.meta.dir, "own_client_service.ts"), program);
  const command = [runtime, program, topic, `${partitions}`, ...members.addresses];
  const application = new Application(fixture, topic, command);

  const log = () => readFileSync(join(logFolder, `${topic}.log`), "utf8");
  const completedBy = (role: string): Completion[] =>
    Array.from(log().matchAll(new RegExp(`^${role} (.*)\\n`, "gm")), ([, fields = ""]) => {
      const [partition = -1, offset = -1, number = -1, at = -1] = fields.split(" ").map(Number);
      return { partition, offset, number, at };
    });
  const byPartition = (role: string): Completion[][] => {
    const all = completedBy(role);
    return Array.from({ length: partitions }, (_, i) => all.filter((each) => each.partition === i));
  };
  const counts = () => roles.flatMap(byPartition).map(({ length }) => length);
  const numbersOf = (role: string) => new Set(completedBy(role).map(({ number }) => number));

  return {
    topics: [topic],
    waitForProgress: () => waitForGrowth(`${topic} continues`, counts, 3),
    measureFault() {
      const since = Date.now();
      const pauseMs = (role: string) =>
        byPartition(role)
          .flatMap((all) => all.map(({ at }, i) => (at > since ? at - (all[i - 1]?.at ?? at) : 0)))
          .reduce((a, b) => Math.max(a, b), 0);
      return () => `pauses: ${roles.map((role) => `${role} ${pauseMs(role)} ms`).join(", ")}`;
    },
    async finish() {
      application.signal("SIGUSR2");
      const sentCount = () => /^sent (\d+)\n/m.exec(log())?.[1];
      await waitFor("the producer has closed", () => sentCount() !== undefined);
      await verify(access.client("admin"), topic, completedBy("producer"));
      for (const role of roles)
        await waitFor(`the ${role} has every acknowledged record`, () => {
          const missing = numbersOf("producer").difference(numbersOf(role));
          return missing.size === 0 || [...missing].slice(0, 9);
        });
      application.allowExit();
      equal(await application.stop(), 0, `${topic} did not exit after closing its clients`);
      const totals = roles.map((role) => `${role} ${completedBy(role).length}`);
      return `${sentCount()} sends, none stored twice; completed: ${totals.join(", ")}`;
    },
  };
}

async function verify(
  client: Client,
  topic: string,
  acknowledged: readonly Completion[],
): Promise<void> {
  const stored = new Map<number, number>();
  const last = new Array<number>(partitions).fill(-1);
  for await (const { partition, records } of client.consumer([{ topic }], { untilEnd: true }))
    for (const { offset, value } of records) {
      const before = elementAt(last, partition);
      const number = Number(textOf(value));
      ok(number > before, `${topic}/${partition}: record ${number} follows ${before}`);
      last[partition] = number;
      stored.set(number, offset);
    }
  for (const { number, offset } of acknowledged)
    equal(stored.get(number), offset, `record ${number} is not at its acknowledged offset`);
}
