// Round-trips a text file with kcat in every codec, with and without a consumer group, and across
// restarts. PYRALOG_E2E_MB sets the file size.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { createTopic, latest, listOffset } from "../../harness/kafka/apis.ts";
import { codecs, type Codec } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { offsetFetch } from "../../harness/kafka/groups.ts";
import { kcat, kcatCommand } from "../../harness/tools/kcat.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { lineFormat, LineFile, LineChecker } from "./line_checker.ts";

const mebibytes = Number(process.env["PYRALOG_E2E_MB"] ?? "8");
const partitions = 6;
const testMsMax = 120_000 + mebibytes * 10_000;

const folder = scratchDir("e2e");
const file = new LineFile(folder, mebibytes * 2 ** 20);
const secondFile = new LineFile(folder, (mebibytes * 2 ** 20) / 10, file.count);
let server: Server;

beforeAll(async () => {
  server = await Server.start({
    kafka: { "num.partitions": partitions, "auto.create.topics.enable": true },
  });
}, testMsMax);

afterAll(async () => {
  await server?.stop();
  await server?.dispose();
  removeScratchDir(folder);
}, testMsMax);

/** Disables sticky partitioning so that every partition gets records. */
async function write(topic: string, codec: Codec, lines: LineFile): Promise<void> {
  const settings = [`compression.codec=${codec}`, "sticky.partitioning.linger.ms=0"];
  const args = settings.flatMap((setting) => ["-X", setting]);
  await kcat(server.address, ["-P", "-t", topic, ...args, "-l", lines.path]);
}

/** Consumes the topic with kcat and compares it with the file. */
async function expectAllLines(topic: string): Promise<void> {
  const checker = new LineChecker(file);
  const args = ["-C", "-t", topic, "-o", "beginning", "-e", "-q", "-f", lineFormat];
  const child = Bun.spawn(kcatCommand(server.address, args), { stdout: "pipe", stderr: "inherit" });
  for await (const chunk of child.stdout) checker.feed(child, chunk);
  expect(await child.exited).toBe(0);
  expect(checker.violations()).toEqual([]);
  expect(checker.partitions).toBe(partitions);
}

for (const codec of codecs) {
  test(
    `e2e: a file round-trips through kcat (${codec}, ${mebibytes} MiB)`,
    async () => {
      const topic = `lines-${codec}`;
      await write(topic, codec, file);
      await expectAllLines(topic);
    },
    testMsMax,
  );
}

/** A kcat group member. It prints records to stdout and assignments to stderr. */
class Member {
  readonly #child: Bun.Subprocess<"ignore", "pipe", "pipe">;
  readonly #output: Promise<void>;
  #stderr = "";
  /** The number of partitions currently assigned. */
  assignedCount = 0;
  lines = 0;

  constructor(group: string, topic: string, checker: LineChecker) {
    const settings = ["auto.offset.reset=earliest", "auto.commit.interval.ms=100"];
    const args = [...settings.flatMap((setting) => ["-X", setting]), "-f", lineFormat, topic];
    this.#child = Bun.spawn(kcatCommand(server.address, ["-G", group, ...args]), {
      stdin: "ignore",
      stdout: "pipe",
      stderr: "pipe",
    });
    process.once("exit", () => this.#child.kill("SIGKILL"));
    this.#output = Promise.all([this.#read(checker), this.#trackAssignment()]).then(() => {});
  }

  async #read(checker: LineChecker): Promise<void> {
    for await (const chunk of this.#child.stdout) {
      const before = checker.count;
      checker.feed(this, chunk);
      this.lines += checker.count - before;
    }
  }

  async #trackAssignment(): Promise<void> {
    const decoder = new TextDecoder();
    for await (const chunk of this.#child.stderr) {
      const text = decoder.decode(chunk, { stream: true });
      this.#stderr += text; // A line can span several chunks.
      // "% Group g rebalanced (memberid m): assigned: t [0], t [1]"
      const list = [
        ...this.#stderr.matchAll(/rebalanced .*?: (?:assigned: (.*)|revoked: .*)\n/g),
      ].at(-1)?.[1];
      this.assignedCount = list?.split(", ").length ?? 0;
    }
  }

  assertRunning(): void {
    const exit = this.#child.exitCode;
    if (exit !== null) throw new Error(`a member exited with code ${exit}:\n${this.#stderr}`);
  }

  /** Commits its offsets and leaves the group. */
  async leave(): Promise<void> {
    this.#child.kill("SIGINT");
    await this.#output;
    const exit = await this.#child.exited;
    if (exit !== 0) throw new Error(`a member exited with code ${exit}:\n${this.#stderr}`);
  }
}

/** Waits until the group's committed offsets reach the end of every partition. */
async function whenCommitted(
  group: string,
  topic: string,
  assertMembersRunning: () => void,
): Promise<void> {
  const connection = await Connection.open(server.address);
  const indexes = Array.from({ length: partitions }, (_, index) => index);
  try {
    await until(
      "the group has committed everything",
      async () => {
        assertMembersRunning();
        const { commits } = await offsetFetch(connection, group, topic, indexes);
        for (const index of indexes) {
          const end = await listOffset(connection, topic, index, latest);
          if (commits.find((each) => each.partition === index)?.offset !== end.offset) return false;
        }
        return true;
      },
      testMsMax,
    );
  } finally {
    connection.close();
  }
}

/** Produces the file while two members consume, and checks that each line arrives once. */
async function expectShared(group: string, topic: string, lines: LineFile): Promise<void> {
  const checker = new LineChecker(lines);
  const members = [new Member(group, topic, checker), new Member(group, topic, checker)];
  const assertMembersRunning = (): void => members.forEach((member) => member.assertRunning());
  await until("each member has half of the partitions", () => {
    assertMembersRunning();
    return members.every((member) => member.assignedCount === partitions / 2);
  });
  await write(topic, "lz4", lines);
  await whenCommitted(group, topic, assertMembersRunning);
  await Promise.all(members.map((member) => member.leave()));
  expect(checker.violations()).toEqual([]);
  for (const member of members) expect(member.lines).toBeGreaterThan(0);
}

test(
  "e2e: a group of two consumes each line exactly once",
  async () => {
    const connection = await Connection.open(server.address);
    const { error } = await createTopic(connection, "shared", { partitions });
    connection.close();
    expect(error).toBe(0);
    await expectShared("readers", "shared", file);
  },
  testMsMax,
);

test(
  "e2e: records in every codec survive kill -9",
  async () => {
    await server.kill9();
    await server.start();
    for (const codec of codecs) await expectAllLines(`lines-${codec}`);
  },
  testMsMax,
);

test(
  "e2e: a group resumes from its committed offsets after kill -9",
  () => expectShared("readers", "shared", secondFile),
  testMsMax,
);

test(
  "e2e: records survive a clean restart",
  async () => {
    await server.stop();
    await server.start();
    await expectAllLines("lines-zstd");
  },
  testMsMax,
);
