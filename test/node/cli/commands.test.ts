// Runs each command against a real node. Data must go to standard output and messages to standard
// error.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { Client } from "../../../src/client/client.ts";
import { type CliOptions, cleanEnvironment, cli, type CliRun } from "../../harness/process/cli.ts";
import { kcat, kcatCommand } from "../../harness/tools/kcat.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

const folder = scratchDir("cli");
let server: Server;

beforeAll(async () => {
  server = await Server.start();
});

afterAll(async () => {
  await server.dispose();
  removeScratchDir(folder);
});

function runCli(args: readonly string[], options: CliOptions = {}): Promise<CliRun> {
  return cli([...args, "-b", server.address], options);
}

async function runOk(args: readonly string[], options: CliOptions = {}): Promise<CliRun> {
  const run = await runCli(args, options);
  expect({ args, code: run.code, err: run.code === 0 ? "" : run.err }).toEqual({
    args,
    code: 0,
    err: "",
  });
  return run;
}

test("[system] cli: kcat reads what produce sent from standard input", async () => {
  const created = await runOk([
    "topic",
    "create",
    "orders",
    "-p",
    "3",
    "-c",
    "retention.ms=86400000",
  ]);
  expect(created.out).toBe(
    "TOPIC   PARTITIONS  REPLICAS  STATUS\norders           3         1  created\n",
  );
  expect(created.err).toBe("");
  const line = '{"id":12345678901234567890,"x":1.0}';
  const produced = await runOk(["produce", "orders", "-k", "c-42", "-H", "trace=1"], {
    input: `${line}\n`,
  });
  expect(produced.out).toMatch(/^orders\/[0-2] @ 0 {3}35 B {3}[\d.]+ ms\n$/);
  const format = ["-t", "orders", "-C", "-e", "-q", "-f", "%k %s %h\\n"];
  expect((await kcat(server.address, format)).toString()).toBe(`c-42 ${line} trace=1\n`);
});

test("cli: consume prints text, JSON, YAML, a custom format and raw values", async () => {
  await runOk(["topic", "create", "shown", "-p", "1", "-c", "retention.ms=-1"]);
  const sent = await runOk(["produce", "shown", "-K", ":", "-o", "json", "--timestamp", "1000"], {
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
  expect((await runOk(["consume", "shown"])).out).toMatch(
    /^\d{4}-\d\d-\d\d \d\d:\d\d:01\.000 {2}0@0 {2}a {2}one\n[\d-]{10} \d\d:\d\d:01\.000 {2}0@1 {2}b {2}zwölf\n$/,
  );
  for (const from of ["1", "offset:1", "-1", "0:1"])
    expect((await runOk(["consume", "shown", "--raw", "--from", from])).out).toBe("zwölf\n");
  expect(
    (await runOk(["consume", "shown", "--format", "%t/%p@%o %k=%s %T%%\\n", "-n", "1"])).out,
  ).toBe("shown/0@0 a=one 1000%\n");
  const json = (await runOk(["consume", "shown", "-o", "json", "-n", "1"])).out;
  expect(JSON.parse(json)).toEqual({
    topic: "shown",
    partition: 0,
    offset: 0,
    timestamp: 1000,
    key: "a",
    value: "one",
  });
  const yaml = (await runOk(["consume", "shown", "-o", "yaml", "-n", "1"])).out;
  expect(Bun.YAML.parse(yaml.replace("---\n", ""))).toMatchObject({ key: "a", offset: 0 });
});

test("cli: consume keeps every digit of a number in YAML", async () => {
  const values = ["9007199254740993", "1234567890123456789.01", '{"id":9007199254740993}'];
  await runOk(["topic", "create", "digits", "-p", "1"]);
  await runOk(["produce", "digits", ...values]);
  const { out } = await runOk(["consume", "digits", "-o", "yaml"]);
  expect(Bun.YAML.parse(out)).toMatchObject(values.map((value) => ({ value })));
});

test("cli: topics are listed, described, configured, grown, trimmed and deleted", async () => {
  await runOk(["topic", "create", "demo", "-p", "2"]);
  await runOk(["produce", "demo", "-p", "1", "one", "two", "three"]);
  const [row] = JSON.parse((await runOk(["topic", "list", "-o", "json"])).out).filter(
    ({ name }: { name: string }) => name === "demo",
  );
  expect(row).toMatchObject({ partitions: 2, replicas: 1, records: 3, internal: false });
  expect((await runOk(["topic", "list"])).out).not.toContain("__consumer_offsets");

  const described = JSON.parse((await runOk(["topic", "describe", "demo", "-o", "json"])).out);
  expect(described.partitions[1]).toMatchObject({ partition: 1, leader: 1, start: 0, end: 3 });

  const set = await runOk(["topic", "config", "demo", "--set", "retention.ms=5m"]);
  expect(set.out).toBe("CONFIG        VALUE   SOURCE\nretention.ms  300000  topic\n");
  expect(set.err).toBe("demo: retention.ms = 5m\n");
  const unset = await runOk(["topic", "config", "demo", "--unset", "retention.ms"]);
  expect(unset.out).toContain("604800000  default");

  await runOk(["topic", "add-partitions", "demo", "4"]);
  const trimmed = await runOk(["topic", "trim", "demo", "-p", "1", "--before", "2", "--yes"]);
  expect(trimmed.out).toBe("TOPIC  PARTITION  START\ndemo           1      2\n");
  const rest = await runOk(["consume", "demo", "--raw", "-p", "1", "--from", "1"]);
  expect([rest.out, rest.err]).toEqual([
    "three\n",
    "demo/1 starts at offset 2; earlier records were deleted\n",
  ]);
  expect((await runOk(["topic", "delete", "demo", "--yes"])).err).toBe("deleted topic demo\n");
  expect((await runCli(["topic", "describe", "demo"])).code).toBe(3);
});

test("cli: topic create creates the valid topics and reports the rejected ones", async () => {
  await runOk(["topic", "create", "there"]);
  const run = await runCli([
    "topic",
    "create",
    "first",
    "there",
    "bad name",
    "second",
    "-o",
    "json",
  ]);
  expect(run.code).toBe(4);
  expect(JSON.parse(run.out).map(({ name }: { name: string }) => name)).toEqual([
    "first",
    "second",
  ]);
  expect(run.err).toContain("topic there");
  expect(run.err).toContain("topic bad name");
});

test("cli: --if-not-exists and --if-exists make create and delete idempotent", async () => {
  const create = ["topic", "create", "once", "--if-not-exists"];
  expect((await runOk([...create, "-p", "2"])).err).toBe("");
  const again = await runOk([...create, "-o", "json"]);
  expect(again.err).toBe("topic once already exists; left unchanged\n");
  expect(JSON.parse(again.out)).toMatchObject([{ name: "once", partitions: 2, status: "exists" }]);
  expect((await runOk([...create, "-p", "5"])).err).toBe(
    "topic once already exists with 2 partitions, not 5; left unchanged\n",
  );
  expect((await runCli([...create, "bad name"])).code).toBe(4);
  const removed = await runOk(["topic", "delete", "--if-exists", "never", "once", "--yes"]);
  expect(removed.err).toBe("topic never does not exist\ndeleted topic once\n");
});

test("cli: a config without effect is accepted with a warning", async () => {
  const strategy = "pyralog.copyset.strategy=per_record_coordinator";
  const message =
    "the leader stores all records: with replication factor 1 it needs at least 2 nodes";
  expect((await runOk(["topic", "create", "idle", "-c", strategy])).err).toContain(message);
  expect((await runOk(["topic", "config", "idle", "--set", strategy])).err).toContain(message);
  const ignored = await runOk(["topic", "config", "idle", "--set", "flush.ms=1"]);
  expect(ignored.err).toContain("flush.ms has no effect");
  const local = ["local.retention.ms=5", "local.retention.ms has no effect until"] as const;
  expect((await runOk(["topic", "config", "idle", "--set", local[0], "--yes"])).err).toContain(
    local[1],
  );
  expect((await runOk(["topic", "create", "untiered", "-c", local[0]])).err).toContain(local[1]);
  const other = await runOk(["topic", "config", "idle", "--set", "retention.ms=5"]);
  expect(other.err).toBe("idle: retention.ms = 5\n");
});

test("cli: an offset beyond the end prints a warning, and --follow shows new records", async () => {
  await runOk(["topic", "create", "short", "-p", "1"]);
  await runOk(["produce", "short", "a", "b"]);
  const beyond = await runOk(["consume", "short", "--raw", "--from", "99"]);
  expect([beyond.out, beyond.err]).toEqual(["", "short/0: offset 99 is beyond the end offset 2\n"]);
  expect((await runOk(["consume", "short", "--raw", "--from", "2"])).err).toBe("");
  const following = runCli(["consume", "short", "--raw", "--from", "99", "-f", "-n", "1"]);
  const { promise: seen, resolve } = Promise.withResolvers<void>();
  void following.then(() => resolve());
  for (let i = 0; i < 100; i += 1) {
    await runOk(["produce", "short", "new"]);
    if (await Promise.race([seen.then(() => true), Bun.sleep(50).then(() => false)])) break;
  }
  expect((await following).out).toBe("new\n");
});

test("cli: groups are listed with lag, described and deleted", async () => {
  await runOk(["topic", "create", "grouped", "-p", "1"]);
  await runOk(["produce", "grouped", "a", "b", "c"]);
  await using client = new Client({ bootstrap: [server.address] });
  await client.admin.groups.commit("billing", [{ topic: "grouped", partition: 0, offset: 1 }]);
  expect((await runOk(["group", "list"])).out).toMatch(/billing +Empty +2\n/);
  const described = await runOk(["group", "describe", "billing"]);
  expect(described.err).toMatch(
    /^billing · Empty · 0 members · lag 2\b.*\n\ncause: the group has no members/,
  );
  expect(described.out).toMatch(
    /^TOPIC {4}PARTITION {2}OFFSET {2}END {2}LAG {2}SECONDS {2}CLIENT {2}MEMBER\ngrouped +0 +1 +3 +2 +\d+\n$/,
  );
  await runOk(["group", "delete", "billing", "--yes"]);
  expect((await runCli(["group", "describe", "billing"])).code).toBe(3);
});

test("cli: group reset commits new offsets, and --dry-run previews them", async () => {
  await runOk(["topic", "create", "again", "-p", "2", "-c", "retention.ms=-1"]);
  await runOk(["produce", "again", "-p", "1", "--timestamp", "1000", "a", "b"]);
  await runOk(["produce", "again", "-p", "1", "--timestamp", "2000", "c"]);
  const reset = (...args: readonly string[]) => runOk(["group", "reset", "replayers", ...args]);
  const first = await reset("--topic", "again", "--to", "latest");
  expect(first.err).toBe("group replayers does not exist yet; it will start at these offsets\n");
  expect(first.out).toBe(
    "TOPIC  PARTITION  BEFORE  AFTER  LAG\n" +
      "again          0       -      0    0\n" +
      "again          1       -      3    0\n",
  );
  const one = ["--topic", "again/1", "-o", "json", "--to"];
  const rows = [{ topic: "again", partition: 1, before: 3, after: 0, lag: 3 }];
  const tried = await reset(...one, "earliest", "--dry-run");
  expect([JSON.parse(tried.out), tried.err]).toEqual([rows, "nothing was changed (--dry-run)\n"]);
  for (const [to, before, after] of [
    ["earliest", 3, 0],
    ["offset:1", 0, 1],
    ["1970-01-01T00:00:02Z", 1, 2],
    ["offset:99", 2, 3],
  ] as const)
    expect(JSON.parse((await reset(...one, to)).out)).toMatchObject([{ before, after }]);
  expect((await reset(...one, "offset:99")).err).toBe(
    "again/1: offset 99 is out of range; using 3\n",
  );
  await runOk(["topic", "trim", "again", "-p", "1", "--before", "2", "--yes"]);
  expect((await reset(...one, "offset:1")).err).toBe(
    "again/1: offset 1 is out of range; using 2\n",
  );
  expect((await reset(...one, "offset:3")).err).toBe("");
});

test("[system] cli: group describe shows a member's assignment, and unknown lag without commits", async () => {
  await runOk(["topic", "create", "joined", "-p", "2"]);
  await runOk(["produce", "joined", "-p", "1", "x"]);
  const member = Bun.spawn(
    kcatCommand(server.address, [
      // Starting at the end, it reads nothing and so commits nothing.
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
      const run = await runCli(["group", "describe", "joiners", "-o", "json"]);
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
    const described = await runOk(["group", "describe", "joiners"]);
    expect(described.err).toBe("joiners · Stable · 1 member · lag unknown\n");
    expect(described.out).toContain(
      `joined          1       -    1    -        -  reader-7  ${memberId}\n`,
    );
    expect((await runOk(["group", "list"])).out).toMatch(/joiners +Stable +unknown\n/);
    const set = await runCli([
      "group",
      "reset",
      "joiners",
      "--topic",
      "joined",
      "--to",
      "earliest",
    ]);
    expect([set.code, set.err]).toEqual([
      4,
      "pyralog: cannot reset offsets: group joiners has an active member\n" +
        "  next: stop its members first: pyralog group describe joiners\n",
    ]);
    const preview = [
      "group",
      "reset",
      "joiners",
      "--topic",
      "joined",
      "--to",
      "latest",
      "--dry-run",
    ];
    expect((await runCli(preview)).code).toBe(0);
    const rejected = await runCli(["group", "delete", "joiners", "--yes"]);
    expect(rejected.code).toBe(4);
    expect(rejected.err).toContain("NON_EMPTY_GROUP");
  } finally {
    member.kill("SIGKILL");
    await member.exited;
  }
});

test("cli: health and doctor pass on a healthy node", async () => {
  const health = JSON.parse((await runOk(["health", "-o", "json"])).out);
  expect(health).toMatchObject({ healthy: true, leaderless: [], underReplicated: [] });
  const doctor = await runOk(["doctor", "--data-dir", server.dataDir, "-o", "json"]);
  const findings: { check: string; status: string }[] = JSON.parse(doctor.out);
  expect(findings.filter(({ status }) => status === "bad")).toEqual([]);
  expect(findings.map(({ check }) => check)).toContain("node 1 as advertised");
});

test("cli: health and doctor report min.insync.replicas above the replication factor", async () => {
  const config = "min.insync.replicas=2";
  const message = "min.insync.replicas (2) exceeds the replication factor (1)";
  expect((await runOk(["topic", "create", "never", "-p", "1", "-c", config])).err).toContain(
    message,
  );
  expect((await runOk(["topic", "config", "never", "--set", config])).err).toContain(message);
  const health = await runCli(["health", "-o", "json"]);
  expect(health.code).toBe(1);
  expect(JSON.parse(health.out)).toMatchObject({ healthy: false, underMinIsr: ["never/0"] });
  expect(JSON.parse(health.out).reasons).toMatchObject([{ code: "min-isr-too-high" }]);
  expect(health.err).toContain("(never/0): every produce with acks=all is rejected");
  expect(health.err).toContain("next: pyralog topic config never --unset min.insync.replicas");
  const doctor = await runCli(["doctor", "--data-dir", server.dataDir]);
  expect([doctor.code, doctor.out]).toEqual([
    1,
    expect.stringContaining("min.insync.replicas exceeds the replication factor"),
  ]);
  await runOk(["topic", "config", "never", "--unset", "min.insync.replicas"]);
  await runOk(["health"]);
  expect((await runOk(["status", "-o", "json"])).out).toContain('"healthy"');
  await runOk(["topic", "delete", "never", "--yes"]);
});

test("cli: doctor suggests starting a node only if none responds", async () => {
  const mismatch = await runCli(["doctor", "--tls"]);
  expect(mismatch.out).toContain("remove --tls and --tls-ca");
  expect(mismatch.out).not.toContain("start a node");
  expect((await cli(["doctor", "-b", "127.0.0.1:1"])).out).toContain("start a node");
});

test("cli: bench counts its records and deletes its temporary topic", async () => {
  const args = ["bench", "--size", "1KiB", "-d", "300ms", "--rate", "500", "-o", "json"];
  const report = JSON.parse((await runOk(args)).out);
  expect(report).toMatchObject({ recordBytes: 1024, failed: 0 });
  expect(report.records).toBeGreaterThan(0);
  expect(report.latencyMs.p50).toBeGreaterThan(0);
  expect(report.latencyMs.max).toBeGreaterThanOrEqual(report.latencyMs.p99);
  expect((await runOk(["topic", "list"])).out).not.toContain("pyralog-bench");
  const text = await runOk(["bench", "kept", "-d", "200ms", "-p", "1", "--keep"]);
  expect(text.out).toMatch(/█+ +[\d.]+ %/);
  const kept = JSON.parse((await runOk(["topic", "describe", "kept", "-o", "json"])).out);
  expect(`${Number(/records +([\d,]+) of/.exec(text.out)?.[1]?.replaceAll(",", ""))}`).toBe(
    `${kept.partitions[0].end}`,
  );
});

test("cli: -b and the environment override the selected profile", async () => {
  const env = { XDG_CONFIG_HOME: folder };
  const dead = "127.0.0.1:1";
  const withProfiles = (args: readonly string[], more = {}): Promise<CliRun> =>
    cli(args, { env: { ...env, ...more } });
  expect((await withProfiles(["profile", "create", "here", "-b", server.address])).code).toBe(0);
  expect((await withProfiles(["profile", "create", "gone", "-b", dead])).code).toBe(0);
  expect((await withProfiles(["profile", "current"])).out).toBe("gone\n");
  expect((await withProfiles(["health"])).code).toBe(5);
  expect((await withProfiles(["health", "--profile", "here"])).code).toBe(0);
  expect((await withProfiles(["health", "-b", server.address])).code).toBe(0);
  expect((await withProfiles(["health"], { PYRALOG_BOOTSTRAP: server.address })).code).toBe(0);
  expect((await withProfiles(["health"], { PYRALOG_PROFILE: "here" })).code).toBe(0);
  expect((await withProfiles(["profile", "use", "here"])).code).toBe(0);
  expect((await withProfiles(["health"])).code).toBe(0);
  const wrong = await withProfiles(["profile", "use", "hore"]);
  expect(wrong.code).toBe(3);
  expect(wrong.err).toContain('Did you mean "here"?');
  expect((await withProfiles(["profile", "delete", "gone"])).code).toBe(0);
  const left = JSON.parse((await withProfiles(["profile", "list", "-o", "json"])).out);
  const here = { name: "here", bootstrap: [server.address], tls: false, ca: null };
  expect(left).toEqual([{ ...here, current: true }]);
  const secure = ["profile", "create", "secure", "-b", server.address, "--tls"];
  expect((await withProfiles(secure)).code).toBe(0);
  expect((await withProfiles(["health"])).code).toBe(5);
  await Bun.write(join(folder, "pyralog/profiles.toml"), "current = [");
  const broken = await withProfiles(["health"]);
  expect(broken.code).toBe(2);
  expect(broken.err).toContain("profiles.toml");
});

test("cli: color is off without a terminal, unless forced", async () => {
  expect((await runOk(["consume", "shown"])).out).not.toContain("\u001b");
  const forced = await runOk(["consume", "shown"], { env: { CLICOLOR_FORCE: "1" } });
  expect(forced.out).toContain("\u001b[36ma\u001b[0m");
});

test("cli: a name cannot send commands to the terminal, or forge a row", async () => {
  await runOk(["topic", "create", "escaped", "-p", "1"]);
  await using client = new Client({ bootstrap: [server.address] });
  const group = "a\u001b]0;title\u0007\nb";
  await client.admin.groups.commit(group, [{ topic: "escaped", partition: 0, offset: 0 }]);
  const { nodeCommand } = await import("../../harness/servers/pyralog.ts");
  for (const command of [["list"], ["describe", group]]) {
    let text = "";
    Bun.spawn([...nodeCommand(), "group", ...command, "-b", server.address], {
      env: cleanEnvironment(),
      terminal: { data: (_, bytes) => void (text += Buffer.from(bytes).toString()) },
    });
    await until("the name is printed", () => text.includes("title"));
    expect(text).toContain(`a\\x1b]0;title\\x07${command.length === 1 ? "\\x0ab" : ""}`);
  }
  await client.admin.groups.delete(group);
});

test("cli: a closed output pipe is not an error", async () => {
  await runOk(["topic", "create", "long", "-p", "1"]);
  const lines = Array.from({ length: 20_000 }, (_, i) => `line ${i} ${"x".repeat(50)}`);
  await runOk(["produce", "long", "-q"], { input: lines.join("\n") });
  const { nodeCommand } = await import("../../harness/servers/pyralog.ts");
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

test("cli: an output write error ends the command and reports the cause [Linux: /dev/full]", async () => {
  await runOk(["topic", "create", "unwritten", "-p", "1"]);
  const lines = Array.from({ length: 5000 }, (_, i) => `line ${i} ${"x".repeat(50)}`);
  await runOk(["produce", "unwritten", "-q"], { input: lines.join("\n") });
  const { nodeCommand } = await import("../../harness/servers/pyralog.ts");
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

test("cli: binary values are printed as base64 or hex", async () => {
  await runOk(["topic", "create", "bytes", "-p", "1"]);
  await using client = new Client({ bootstrap: [server.address] });
  await client.producer().send({ topic: "bytes", key: null, value: new Uint8Array([0xff, 0xfe]) });
  expect(JSON.parse((await runOk(["consume", "bytes", "-o", "json"])).out)).toMatchObject({
    key: null,
    valueBase64: "//4=",
  });
  expect((await runOk(["consume", "bytes", "--format", "%s"])).out).toBe("0xfffe");
});

test("cli: produce --binary and consume --raw preserve bytes exactly", async () => {
  await runOk(["topic", "create", "exact", "-p", "1"]);
  const input = Buffer.concat([
    Buffer.from("\ufeffwith a mark\r\n\n"),
    Buffer.from([0xff, 0xfe, 0x01, 0x0a, 0x00, 0x0a]),
    Buffer.from("zwölf\n"),
  ]);
  const sent = await runOk(["produce", "exact", "--binary", "-o", "json"], {
    input: new Blob([input]),
  });
  expect(sent.out.trimEnd().split("\n")).toHaveLength(5);
  const { nodeCommand } = await import("../../harness/servers/pyralog.ts");
  const raw = Bun.spawn([...nodeCommand(), "consume", "exact", "--raw", "-b", server.address], {
    stdout: "pipe",
  });
  expect(Buffer.from(await new Response(raw.stdout).arrayBuffer())).toEqual(input);
  const keyed = new Blob([new Uint8Array([0xff, 0x3a, 0xfe, 0x0a])]);
  await runOk(["produce", "exact", "--binary", "-K", ":"], { input: keyed });
  const last = await runOk(["consume", "exact", "--from", "last:1", "-o", "json"]);
  expect(JSON.parse(last.out)).toMatchObject({ keyBase64: "/w==", valueBase64: "/g==" });
});
