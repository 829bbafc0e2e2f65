// Every command against a real node: what it prints is data on standard output, what it says is on
// standard error, and other programs read what it wrote.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Client } from "../../src/client/client.ts";
import { type CliOptions, cli, type CliRun } from "../harness/process/cli.ts";
import { kcat, kcatCommand } from "../harness/tools/kcat.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

const folder = scratchDir("cli");
let server: Server;

beforeAll(async () => {
  server = await Server.start();
});

afterAll(async () => {
  await server.dispose();
  removeScratchDir(folder);
});

function at(args: readonly string[], options: CliOptions = {}): Promise<CliRun> {
  return cli([...args, "-b", server.address], options);
}

async function good(args: readonly string[], options: CliOptions = {}): Promise<CliRun> {
  const run = await at(args, options);
  expect({ args, code: run.code, err: run.code === 0 ? "" : run.err }).toEqual({
    args,
    code: 0,
    err: "",
  });
  return run;
}

test("[system] cli: a topic is made, filled from standard input, and read by kcat", async () => {
  const made = await good(["topic", "create", "orders", "-p", "3", "-c", "retention.ms=86400000"]);
  expect(made.out).toBe(
    "TOPIC   PARTITIONS  REPLICAS  STATUS\norders           3         1  created\n",
  );
  expect(made.err).toBe("");
  const line = '{"id":12345678901234567890,"x":1.0}';
  const produced = await good(["produce", "orders", "-k", "c-42", "-H", "trace=1"], {
    input: `${line}\n`,
  });
  expect(produced.out).toMatch(/^orders\/[0-2] @ 0 {3}35 B {3}[\d.]+ ms\n$/);
  const format = ["-t", "orders", "-C", "-e", "-q", "-f", "%k %s %h\\n"];
  expect((await kcat(server.address, format)).toString()).toBe(`c-42 ${line} trace=1\n`);
});

test("cli: records are shown for people, as JSON, as YAML, by a format, and raw", async () => {
  await good(["topic", "create", "shown", "-p", "1"]);
  const sent = await good(["produce", "shown", "-K", ":", "-o", "json", "--timestamp", "1000"], {
    input: "a:one\nb:zwölf\n",
  });
  expect(
    sent.out
      .trim()
      .split("\n")
      .map((each) => JSON.parse(each)),
  ).toEqual([
    { topic: "shown", partition: 0, offset: 0, timestamp: 1000 },
    { topic: "shown", partition: 0, offset: 1, timestamp: 1000 },
  ]);
  expect((await good(["consume", "shown"])).out).toMatch(
    /^\d\d:\d\d:01\.000 {2}0@0 {2}a {2}one\n\d\d:\d\d:01\.000 {2}0@1 {2}b {2}zwölf\n$/,
  );
  for (const from of ["1", "offset:1", "-1", "0:1"])
    expect((await good(["consume", "shown", "--raw", "--from", from])).out).toBe("zwölf\n");
  expect(
    (await good(["consume", "shown", "--format", "%t/%p@%o %k=%s %T%%\\n", "-n", "1"])).out,
  ).toBe("shown/0@0 a=one 1000%\n");
  const json = (await good(["consume", "shown", "-o", "json", "-n", "1"])).out;
  expect(JSON.parse(json)).toEqual({
    topic: "shown",
    partition: 0,
    offset: 0,
    timestamp: 1000,
    key: "a",
    value: "one",
  });
  const yaml = (await good(["consume", "shown", "-o", "yaml", "-n", "1"])).out;
  expect(Bun.YAML.parse(yaml.replace("---\n", ""))).toMatchObject({ key: "a", offset: 0 });
});

test("cli: topics are listed, described, configured, grown, trimmed and deleted", async () => {
  await good(["topic", "create", "life", "-p", "2"]);
  await good(["produce", "life", "-p", "1", "one", "two", "three"]);
  const [row] = JSON.parse((await good(["topic", "list", "-o", "json"])).out).filter(
    ({ name }: { name: string }) => name === "life",
  );
  expect(row).toMatchObject({ partitions: 2, replicas: 1, records: 3, internal: false });
  expect((await good(["topic", "list"])).out).not.toContain("__consumer_offsets");

  const described = JSON.parse((await good(["topic", "describe", "life", "-o", "json"])).out);
  expect(described.partitions[1]).toMatchObject({ partition: 1, leader: 1, start: 0, end: 3 });

  const set = await good(["topic", "config", "life", "--set", "retention.ms=5000"]);
  expect(set.out).toBe("SETTING       VALUE  SOURCE\nretention.ms  5000   topic\n");
  expect(set.err).toBe("life: retention.ms = 5000\n");
  const unset = await good(["topic", "config", "life", "--unset", "retention.ms"]);
  expect(unset.out).toContain("604800000  default");

  await good(["topic", "add-partitions", "life", "4"]);
  const trimmed = await good(["topic", "trim", "life", "-p", "1", "--before", "2", "--yes"]);
  expect(trimmed.out).toBe("TOPIC  PARTITION  START\nlife           1      2\n");
  const rest = await good(["consume", "life", "--raw", "-p", "1", "--from", "1"]);
  expect([rest.out, rest.err]).toEqual([
    "three\n",
    "life/1 begins at 2: what was before is deleted\n",
  ]);
  expect((await good(["topic", "delete", "life", "--yes"])).err).toBe("topic life is deleted\n");
  expect((await at(["topic", "describe", "life"])).code).toBe(3);
});

test("cli: of several topics those that can be made are, and shown beside what is refused", async () => {
  await good(["topic", "create", "there"]);
  const run = await at(["topic", "create", "first", "there", "bad name", "second", "-o", "json"]);
  expect(run.code).toBe(4);
  expect(JSON.parse(run.out).map(({ name }: { name: string }) => name)).toEqual([
    "first",
    "second",
  ]);
  expect(run.err).toContain("topic there");
  expect(run.err).toContain("topic bad name");
});

test("cli: a topic that exists may be asked for, and one that does not may be deleted", async () => {
  const create = ["topic", "create", "once", "--if-not-exists"];
  expect((await good([...create, "-p", "2"])).err).toBe("");
  const again = await good([...create, "-o", "json"]);
  expect(again.err).toBe("topic once exists, and stays as it is\n");
  expect(JSON.parse(again.out)).toMatchObject([{ name: "once", partitions: 2, status: "exists" }]);
  expect((await good([...create, "-p", "5"])).err).toBe(
    "topic once exists with 2 partitions, not 5, and stays as it is\n",
  );
  expect((await at([...create, "bad name"])).code).toBe(4);
  const removed = await good(["topic", "delete", "--if-exists", "never", "once", "--yes"]);
  expect(removed.err).toBe("there is no topic never\ntopic once is deleted\n");
});

test("cli: a setting that does nothing here is taken, and said to do nothing", async () => {
  const strategy = "pyralog.copyset.strategy=per_record_coordinator";
  const words = "pyralog.copyset.strategy has no effect until there are more nodes (1)";
  expect((await good(["topic", "create", "idle", "-c", strategy])).err).toContain(words);
  expect((await good(["topic", "config", "idle", "--set", strategy])).err).toContain(words);
  const compacted = await good(["topic", "config", "idle", "--set", "cleanup.policy=compact"]);
  expect(compacted.err).toContain("compaction is not implemented");
  const other = await good(["topic", "config", "idle", "--set", "retention.ms=5"]);
  expect(other.err).toBe("idle: retention.ms = 5\n");
});

test("cli: an offset behind the end is said to be none yet, and following it shows what comes", async () => {
  await good(["topic", "create", "short", "-p", "1"]);
  await good(["produce", "short", "a", "b"]);
  const beyond = await good(["consume", "short", "--raw", "--from", "99"]);
  expect([beyond.out, beyond.err]).toEqual([
    "",
    "short/0 has no offset 99 yet: the next record gets 2\n",
  ]);
  expect((await good(["consume", "short", "--raw", "--from", "2"])).err).toBe("");
  const following = at(["consume", "short", "--raw", "--from", "99", "-f", "-n", "1"]);
  const { promise: seen, resolve } = Promise.withResolvers<void>();
  void following.then(() => resolve());
  for (let i = 0; i < 100; i += 1) {
    await good(["produce", "short", "new"]);
    if (await Promise.race([seen.then(() => true), Bun.sleep(50).then(() => false)])) break;
  }
  expect((await following).out).toBe("new\n");
});

test("cli: groups are listed with lag, described and deleted", async () => {
  await good(["topic", "create", "grouped", "-p", "1"]);
  await good(["produce", "grouped", "a", "b", "c"]);
  await using client = new Client({ bootstrap: [server.address] });
  await client.admin.groups.commit("billing", [{ topic: "grouped", partition: 0, offset: 1 }]);
  expect((await good(["group", "list"])).out).toMatch(/billing +Empty +2\n/);
  const described = await good(["group", "describe", "billing"]);
  expect(described.err).toBe("billing · Empty · 0 members · lag 2\n");
  expect(described.out).toBe(
    "TOPIC    PARTITION  OFFSET  END  LAG  CLIENT  MEMBER\n" +
      "grouped          0       1    3    2\n",
  );
  await good(["group", "delete", "billing", "--yes"]);
  expect((await at(["group", "describe", "billing"])).code).toBe(3);
});

test("cli: a group without members is set back, after a look at what would change", async () => {
  await good(["topic", "create", "again", "-p", "2"]);
  await good(["produce", "again", "-p", "1", "--timestamp", "1000", "a", "b"]);
  await good(["produce", "again", "-p", "1", "--timestamp", "2000", "c"]);
  const reset = (...args: readonly string[]) => good(["group", "reset", "replayers", ...args]);
  const first = await reset("--topic", "again", "--to", "latest");
  expect(first.err).toBe("there is no group replayers yet: it will begin there\n");
  expect(first.out).toBe(
    "TOPIC  PARTITION  BEFORE  AFTER  LAG\n" +
      "again          0       -      0    0\n" +
      "again          1       -      3    0\n",
  );
  const one = ["--topic", "again/1", "-o", "json", "--to"];
  const rows = [{ topic: "again", partition: 1, before: 3, after: 0, lag: 3 }];
  const tried = await reset(...one, "earliest", "--dry-run");
  expect([JSON.parse(tried.out), tried.err]).toEqual([rows, "nothing is changed (--dry-run)\n"]);
  for (const [to, before, after] of [
    ["earliest", 3, 0],
    ["offset:1", 0, 1],
    ["1970-01-01T00:00:02Z", 1, 2],
    ["offset:99", 2, 3],
  ] as const)
    expect(JSON.parse((await reset(...one, to)).out)).toMatchObject([{ before, after }]);
  expect((await reset(...one, "offset:99")).err).toBe(
    "again/1 has no offset 99 yet: its end, 3, is taken\n",
  );
  await good(["topic", "trim", "again", "-p", "1", "--before", "2", "--yes"]);
  expect((await reset(...one, "offset:1")).err).toBe(
    "again/1 has no offset 1 any more: its first one, 2, is taken\n",
  );
  expect((await reset(...one, "offset:3")).err).toBe("");
});

test("[system] cli: a live member of a group is shown with what it reads, and no lag where it commits nothing", async () => {
  await good(["topic", "create", "joined", "-p", "2"]);
  await good(["produce", "joined", "-p", "1", "x"]);
  const member = Bun.spawn(
    kcatCommand(server.address, [
      // It commits what it has read: nothing, from the end on.
      ...["-X", "client.id=reader-7", "-X", "auto.offset.reset=latest"],
      ...["-G", "joiners", "joined"],
    ]),
    { stdout: "ignore", stderr: "ignore" },
  );
  try {
    let group: {
      state?: string;
      lag?: number | null;
      members: { clientId: string; memberId: string; assigned: unknown }[];
      partitions?: unknown;
    } = { members: [] };
    await until("the member has joined", async () => {
      const run = await at(["group", "describe", "joiners", "-o", "json"]);
      if (run.code === 0) group = JSON.parse(run.out);
      return group.state === "Stable";
    });
    expect(group.members.map(({ clientId }) => clientId)).toEqual(["reader-7"]);
    expect(group.members[0]?.assigned).toEqual([
      { topic: "joined", partition: 0 },
      { topic: "joined", partition: 1 },
    ]);
    const memberId = group.members[0]?.memberId ?? "";
    expect(memberId).not.toBe("");
    expect(group.lag).toBeNull();
    expect(group.partitions).toMatchObject([
      { partition: 0, offset: null, end: 0, lag: 0, memberId },
      { partition: 1, offset: null, end: 1, lag: null, memberId },
    ]);
    const described = await good(["group", "describe", "joiners"]);
    expect(described.err).toBe("joiners · Stable · 1 members · lag unknown\n");
    expect(described.out).toContain(`joined          1       -    1    -  reader-7  ${memberId}\n`);
    expect((await good(["group", "list"])).out).toMatch(/joiners +Stable +unknown\n/);
    const set = await at(["group", "reset", "joiners", "--topic", "joined", "--to", "earliest"]);
    expect([set.code, set.err]).toEqual([
      4,
      "pyralog: group joiners has a member, which would not notice\n" +
        "  next: stop its members first: pyralog group describe joiners\n",
    ]);
    const refused = await at(["group", "delete", "joiners", "--yes"]);
    expect(refused.code).toBe(4);
    expect(refused.err).toContain("NON_EMPTY_GROUP");
  } finally {
    member.kill("SIGKILL");
    await member.exited;
  }
});

test("cli: health and doctor find a good node good", async () => {
  const health = JSON.parse((await good(["health", "-o", "json"])).out);
  expect(health).toMatchObject({ healthy: true, leaderless: [], underReplicated: [] });
  const doctor = await good(["doctor", "--data-dir", server.dataDir, "-o", "json"]);
  const findings: { check: string; status: string }[] = JSON.parse(doctor.out);
  expect(findings.filter(({ status }) => status === "bad")).toEqual([]);
  expect(findings.map(({ check }) => check)).toContain("node 1 as advertised");
});

test("cli: a topic that wants more copies than it has is taken, and found by health and doctor", async () => {
  const wanted = "min.insync.replicas=2";
  const words = "min.insync.replicas (2) exceeds the replication factor (1)";
  expect((await good(["topic", "create", "never", "-p", "1", "-c", wanted])).err).toContain(words);
  expect((await good(["topic", "config", "never", "--set", wanted])).err).toContain(words);
  const health = await at(["health", "-o", "json"]);
  expect(health.code).toBe(1);
  expect(JSON.parse(health.out)).toMatchObject({ healthy: false, underMinIsr: ["never/0"] });
  expect(health.err).toContain("1 with fewer than min.insync.replicas");
  const doctor = await at(["doctor", "--data-dir", server.dataDir]);
  expect([doctor.code, doctor.out]).toEqual([1, expect.stringContaining("1 with fewer than")]);
  await good(["topic", "delete", "never", "--yes"]);
});

test("cli: bench counts what it sent, and takes its topic away", async () => {
  const args = ["bench", "--size", "1KiB", "-d", "300ms", "--rate", "500", "-o", "json"];
  const report = JSON.parse((await good(args)).out);
  expect(report).toMatchObject({ recordBytes: 1024, failed: 0 });
  expect(report.records).toBeGreaterThan(0);
  expect(report.latencyMs.p50).toBeGreaterThan(0);
  expect(report.latencyMs.max).toBeGreaterThanOrEqual(report.latencyMs.p99);
  expect((await good(["topic", "list"])).out).not.toContain("pyralog-bench");
  const text = await good(["bench", "kept", "-d", "200ms", "-p", "1", "--keep"]);
  expect(text.out).toMatch(/█+ +[\d.]+ %/);
  const kept = JSON.parse((await good(["topic", "describe", "kept", "-o", "json"])).out);
  expect(`${Number(/records +([\d,]+) of/.exec(text.out)?.[1]?.replaceAll(",", ""))}`).toBe(
    `${kept.partitions[0].end}`,
  );
});

test("cli: a profile names a cluster, -b and the environment win over it", async () => {
  const env = { XDG_CONFIG_HOME: folder };
  const dead = "127.0.0.1:1";
  const mine = (args: readonly string[], more = {}): Promise<CliRun> =>
    cli(args, { env: { ...env, ...more } });
  expect((await mine(["profile", "create", "here", "-b", server.address])).code).toBe(0);
  expect((await mine(["profile", "create", "gone", "-b", dead])).code).toBe(0);
  expect((await mine(["profile", "current"])).out).toBe("gone\n");
  expect((await mine(["health"])).code).toBe(5);
  expect((await mine(["health", "--profile", "here"])).code).toBe(0);
  expect((await mine(["health", "-b", server.address])).code).toBe(0);
  expect((await mine(["health"], { PYRALOG_BOOTSTRAP: server.address })).code).toBe(0);
  expect((await mine(["health"], { PYRALOG_PROFILE: "here" })).code).toBe(0);
  expect((await mine(["profile", "use", "here"])).code).toBe(0);
  expect((await mine(["health"])).code).toBe(0);
  const wrong = await mine(["profile", "use", "hore"]);
  expect(wrong.code).toBe(3);
  expect(wrong.err).toContain('Did you mean "here"?');
  expect((await mine(["profile", "delete", "gone"])).code).toBe(0);
  const left = JSON.parse((await mine(["profile", "list", "-o", "json"])).out);
  const here = { name: "here", bootstrap: [server.address], tls: false, ca: null };
  expect(left).toEqual([{ ...here, current: true }]);
  const secure = ["profile", "create", "secure", "-b", server.address, "--tls"];
  expect((await mine(secure)).code).toBe(0);
  expect((await mine(["health"])).code).toBe(5);
  await Bun.write(join(folder, "pyralog/profiles.toml"), "current = [");
  const broken = await mine(["health"]);
  expect(broken.code).toBe(2);
  expect(broken.err).toContain("profiles.toml");
});

test("cli: colour is for terminals, unless it is asked for", async () => {
  expect((await good(["consume", "shown"])).out).not.toContain("\u001b");
  const forced = await good(["consume", "shown"], { env: { CLICOLOR_FORCE: "1" } });
  expect(forced.out).toContain("\u001b[36ma\u001b[0m");
});

test("cli: whoever has read enough of the output may go", async () => {
  await good(["topic", "create", "long", "-p", "1"]);
  const lines = Array.from({ length: 20_000 }, (_, i) => `line ${i} ${"x".repeat(50)}`);
  await good(["produce", "long", "-q"], { input: lines.join("\n") });
  const { nodeCommand } = await import("../harness/servers/pyralog.ts");
  const command = [...nodeCommand(), "consume", "long", "--raw", "-b", server.address]
    .map((each) => `'${each}'`)
    .join(" ");
  const child = Bun.spawn(["bash", "-c", `set -o pipefail; ${command} | head -n 1`], {
    stdout: "pipe",
    stderr: "pipe",
  });
  expect(await new Response(child.stdout).text()).toBe(`${lines[0]}\n`);
  expect(await new Response(child.stderr).text()).toBe("");
  expect(await child.exited).toBe(0);
});

test("cli: output that cannot be written ends the command at once, with the cause", async () => {
  await good(["topic", "create", "unwritten", "-p", "1"]);
  const lines = Array.from({ length: 5000 }, (_, i) => `line ${i} ${"x".repeat(50)}`);
  await good(["produce", "unwritten", "-q"], { input: lines.join("\n") });
  const { nodeCommand } = await import("../harness/servers/pyralog.ts");
  for (const args of [
    ["consume", "unwritten"],
    ["tail", "unwritten"],
    ["export", "unwritten"],
    ["topic", "list"],
  ]) {
    const child = Bun.spawn([...nodeCommand(), ...args, "-b", server.address], {
      stdin: "ignore",
      stdout: Bun.file("/dev/full"),
      stderr: "pipe",
      timeout: 20_000,
    });
    const err = await new Response(child.stderr).text();
    expect({ args, code: await child.exited, err }).toEqual({
      args,
      code: 1,
      err: expect.stringMatching(/^pyralog: .*no space left.*\n {2}next: .*\n$/),
    });
  }
});

test("cli: records in bytes that are no text come through as what they are", async () => {
  await good(["topic", "create", "bytes", "-p", "1"]);
  await using client = new Client({ bootstrap: [server.address] });
  await client.producer().send({ topic: "bytes", key: null, value: new Uint8Array([0xff, 0xfe]) });
  expect(JSON.parse((await good(["consume", "bytes", "-o", "json"])).out)).toMatchObject({
    key: null,
    valueBase64: "//4=",
  });
  expect((await good(["consume", "bytes", "--format", "%s"])).out).toBe("0xfffe");
});

test("cli: produce stores the bytes of each line, and consume --raw gives them back", async () => {
  await good(["topic", "create", "exact", "-p", "1"]);
  const input = Buffer.concat([
    Buffer.from("\ufeffwith a mark\r\n\n"),
    Buffer.from([0xff, 0xfe, 0x01, 0x0a, 0x00, 0x0a]),
    Buffer.from("zwölf\n"),
  ]);
  const sent = await good(["produce", "exact", "-o", "json"], { input: new Blob([input]) });
  expect(sent.out.trimEnd().split("\n")).toHaveLength(5);
  const { nodeCommand } = await import("../harness/servers/pyralog.ts");
  const raw = Bun.spawn([...nodeCommand(), "consume", "exact", "--raw", "-b", server.address], {
    stdout: "pipe",
  });
  expect(Buffer.from(await new Response(raw.stdout).arrayBuffer())).toEqual(input);
  const keyed = new Blob([new Uint8Array([0xff, 0x3a, 0xfe, 0x0a])]);
  await good(["produce", "exact", "-K", ":"], { input: keyed });
  const last = await good(["consume", "exact", "--from", "last:1", "-o", "json"]);
  expect(JSON.parse(last.out)).toMatchObject({ keyBase64: "/w==", valueBase64: "/g==" });
});
