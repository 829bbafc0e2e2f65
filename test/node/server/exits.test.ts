// Fatal errors: each has its own exit code and a message that names the directory and the remedy.
// The tests use real files, a real mount and injected disk failures.

import { afterAll, expect, test } from "bun:test";
import { chmodSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { allow } from "../access/probes.ts";
import { Child, removeScratchDir, scratchDir, waitUntil } from "../../harness/process/child.ts";
import { needRoot } from "../../harness/tier.ts";
import { needTool, root } from "../../harness/tools/tools.ts";
import { ExitCode } from "../../../src/server/process/exit.ts";
import { crc32c } from "../../../src/wire/crc32c.ts";
import { createTopic, fetchPartition, produce } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { compileBadSectors } from "../../harness/disks/bad_sectors.ts";
import { nodeCommand } from "../../harness/servers/pyralog.ts";

const testMsMax = 120_000;
const readyMsMax = 60_000;
const folder = scratchDir("exits");
const children: Child[] = [];
let logs = 0;

afterAll(async () => {
  await Promise.all(children.map((child) => child.stop()));
  removeScratchDir(folder);
});

interface SpawnOptions {
  readonly env?: Readonly<Record<string, string>>;
  /** A command prefix, such as `unshare -m ...`. */
  readonly before?: readonly string[];
  readonly command?: readonly string[];
}

function spawn(
  dataDir: string,
  { env = {}, before = [], command = nodeCommand() }: SpawnOptions = {},
): Child {
  logs += 1;
  const child = new Child({
    command: [
      ...[...before, ...command],
      ...["--set", "server.bind_addr=127.0.0.1:0", "--set", `server.data_dir=${dataDir}`],
      ...["--set", "server.http_addr=off", "--set", "storage.segment_max_size=16777216"],
    ],
    logPath: join(folder, `node-${logs}.log`),
    env,
  });
  children.push(child);
  return child;
}

async function ready(child: Child): Promise<string> {
  return waitUntil("a node", child, readyMsMax, () =>
    child.log().includes("ready in") ? /Kafka\s+(\S+:\d+)/.exec(child.log())?.[1] : undefined,
  );
}

/** Returns the exit code and error message of a node that fails to start. */
async function startupFailure(
  dataDir: string,
  options: SpawnOptions = {},
): Promise<readonly [number, string]> {
  const child = spawn(dataDir, options);
  const code = await child.exited;
  const line =
    child
      .log()
      .split("\n")
      .find((each) => /^pyralog: (?!warning)/.test(each)) ?? "";
  return [code, line];
}

/** Returns a data directory that a node has initialized and closed. */
async function initializedDir(name: string): Promise<string> {
  const path = join(folder, name);
  const child = spawn(path);
  await ready(child);
  expect(await child.stop()).toBe(ExitCode.ok);
  return path;
}

test(
  "server: a locked data directory is rejected with the owner's PID",
  async () => {
    const path = join(folder, "shared");
    const first = spawn(path);
    await ready(first);
    const [code, message] = await startupFailure(path);
    expect(code).toBe(ExitCode.locked);
    expect(message).toContain(`data directory ${path} is in use by process ${first.pid}.`);
    expect(message).toContain("another server.data_dir");
    expect(await first.stop()).toBe(ExitCode.ok);
  },
  testMsMax,
);

test(
  "[system] server: direct I/O on a file system without it is rejected, and buffered I/O then starts",
  async () => {
    needRoot("mount a ramfs");
    const path = join(folder, "ramfs");
    mkdirSync(path);
    const script = `mount -t ramfs none "$0" && PYRALOG_STORAGE_IO=direct "$@"; echo "exit code $?"; exec "$@"`;
    const child = spawn(path, { before: ["unshare", "-m", "sh", "-c", script, path] });
    await ready(child);
    expect(child.log()).toContain(`the file system of ${path} does not support direct I/O`);
    expect(child.log()).toContain(`exit code ${ExitCode.usage}`);
    expect(await child.stop()).toBe(ExitCode.ok);
  },
  testMsMax,
);

test(
  "[system] server: a read-only data directory is rejected and left unchanged",
  async () => {
    const path = await initializedDir("readonly");
    let options: SpawnOptions = {};
    if (process.getuid?.() === 0) {
      // Root ignores file modes, so use a read-only mount in a private namespace.
      const mount = 'mount --bind "$0" "$0" && mount -o remount,ro,bind "$0" && exec "$@"';
      options = { before: ["unshare", "-m", "sh", "-c", mount, path] };
    } else {
      chmodSync(path, 0o500);
      chmodSync(join(path, "LOCK"), 0o400);
    }
    const before = readFileSync(join(path, "boot"));
    const [code, message] = await startupFailure(path, options);
    chmodSync(path, 0o700);
    expect(code).toBe(ExitCode.readOnly);
    expect(message).toContain(`data directory ${path} cannot be written`);
    expect(message).toContain("write permission");
    expect(readFileSync(join(path, "boot"))).toEqual(before);
  },
  testMsMax,
);

/** Size of each file's record without its checksum. The file stores the record twice. */
const records = { identity: 60, boot: 76 } as const;

for (const [name, size] of Object.entries(records)) {
  test(
    `server: a directory of a newer format is rejected unchanged (${name})`,
    async () => {
      const path = await initializedDir(`newer-${name}`);
      const file = join(path, name);
      const bytes = readFileSync(file);
      for (const start of [0, 4096]) {
        bytes.writeUInt32LE(bytes.readUInt32LE(start + 8) + 1, start + 8);
        bytes.writeUInt32LE(crc32c(bytes, start, start + size), start + size);
      }
      writeFileSync(file, bytes);
      const [code, message] = await startupFailure(path);
      expect(code).toBe(ExitCode.format);
      expect(message).toContain(`data directory ${path} has an unsupported format version`);
      expect(message).toContain("Nothing was changed");
      expect(readFileSync(file)).toEqual(bytes);
    },
    testMsMax,
  );
}

/** Maps each path under `directory` to a hash of its content, or to null for a subdirectory. */
function hashTree(directory: string): Map<string, number | bigint | null> {
  return new Map(
    readdirSync(directory, { recursive: true, withFileTypes: true }).map((entry) => {
      const path = join(entry.parentPath, entry.name);
      return [path, entry.isFile() ? Bun.hash(readFileSync(path)) : null];
    }),
  );
}

test(
  "server: a format 1 directory is rejected untouched, with migration instructions",
  async () => {
    const path = await initializedDir("format-1");
    for (const [name, size] of Object.entries(records)) {
      const bytes = readFileSync(join(path, name));
      for (const start of [0, 4096]) {
        bytes.writeUInt32LE(1, start + 8);
        bytes.writeUInt32LE(crc32c(bytes, start, start + size), start + size);
      }
      writeFileSync(join(path, name), bytes);
    }
    for (const hasLockFile of [true, false]) {
      if (!hasLockFile) rmSync(join(path, "LOCK"));
      const before = hashTree(path);
      const [code, message] = await startupFailure(path);
      expect(code).toBe(ExitCode.format);
      expect(message).toContain(`data directory ${path} has format version 1`);
      expect(message).toMatch(/0\.1\.0 .* new server\.data_dir.*pyralog mirror --from /);
      expect(hashTree(path)).toEqual(before);
    }
  },
  testMsMax,
);

test(
  "server: a data directory path that is a file or is inside one gets a clear error",
  async () => {
    const file = join(folder, "file");
    writeFileSync(file, "mine");
    for (const path of [file, join(file, "below")]) {
      const [code, message] = await startupFailure(path);
      expect(code).toBe(ExitCode.usage);
      expect(message).toContain(`server.data_dir ${path}`);
      expect(message).toContain(path === file ? "is a file" : "has a file as a parent");
      expect(message).not.toContain("EEXIST");
    }
    expect(readFileSync(file, "utf8")).toBe("mine");
  },
  testMsMax,
);

test(
  "server: another node's data directory is a configuration error, not a disk failure",
  async () => {
    const path = await initializedDir("numbered");
    const [code, message] = await startupFailure(path, { env: { PYRALOG_NODE_ID: "2" } });
    expect(code).toBe(ExitCode.wrongDisk);
    expect(message).toContain("belongs to node 1, not to node 2: set server.node_id = 1");
  },
  testMsMax,
);

/**
 * Makes each thread's next write and next sync fail. Later calls succeed, as they do on Linux even
 * though the data is lost, so a successful retry proves nothing. The metadata log is spared, because
 * its mark after an idle period could fail first.
 */
async function failDisk(pid: number, dataDir: string): Promise<void> {
  const files = readdirSync(dataDir, { recursive: true, encoding: "utf8" })
    .filter((file) => !file.startsWith("meta"))
    .flatMap((file) => ["-P", join(dataDir, file)]);
  const calls = "pwritev2,fdatasync,fsync";
  const faults = ["-e", `trace=${calls}`, "-e", `inject=${calls}:error=EIO:when=1`];
  const command = [
    needTool("strace", "strace"),
    "-f",
    ...faults,
    ...files,
    "-o",
    "/dev/null",
    "-p",
    `${pid}`,
  ];
  const tracer = new Child({ command, logPath: join(folder, "strace.log") });
  children.push(tracer);
  await waitUntil("strace is attached", tracer, readyMsMax, () =>
    tracer.log().includes("attached") ? true : undefined,
  );
}

function record(text: string): Buffer {
  const timestamp = 1_700_000_000_000;
  return encodeBatch([{ key: null, value: Buffer.from(text), timestamp }]);
}

test(
  "[system] server: a failed sync exits without further acknowledgments and keeps earlier records",
  async () => {
    const path = join(folder, "failing");
    mkdirSync(path);
    const child = spawn(path);
    const connection = await Connection.open(await ready(child));
    expect((await createTopic(connection, "t")).error).toBe(0);
    expect(await produce(connection, "t", 0, record("kept"))).toMatchObject({ error: 0 });
    await failDisk(child.pid, path);
    // Send many, so that some arrive after the failure but before the data thread notices it.
    const outcomes = await Promise.all(
      Array.from({ length: 200 }, () =>
        produce(connection, "t", 0, record("lost")).then(
          ({ error }) => error,
          () => "no response",
        ),
      ),
    );
    expect(new Set(outcomes)).toEqual(new Set(["no response"]));
    expect(await child.exited).toBe(ExitCode.diskFailed);
    expect(child.log()).toContain(`a write or sync of the log in ${path} failed (error 5)`);
    expect(child.log()).toContain("Check the disk");
    const restarted = spawn(path);
    const reader = await Connection.open(await ready(restarted));
    const found = await fetchPartition(reader, "t", 0, 0);
    expect(found.error).toBe(0);
    expect(found.bytes.includes("kept")).toBe(true);
    expect(restarted.log()).toContain("failed-sync");
    reader.close();
    expect(await restarted.stop()).toBe(ExitCode.ok);
    const third = spawn(path);
    await ready(third);
    expect(await third.stop()).toBe(ExitCode.ok);
    expect(third.log()).toContain('"bootCount":3,"failedBoot":1');
  },
  testMsMax,
);

test(
  "[system] server: a read error that hides the last writes names the file, the position and the remedy",
  async () => {
    const path = join(folder, "unreadable");
    const pattern = "<a bad sector>";
    const child = spawn(path);
    const connection = await Connection.open(await ready(child));
    expect((await createTopic(connection, "t")).error).toBe(0);
    for (const text of ["x".repeat(20_000), pattern])
      expect(await produce(connection, "t", 0, record(text))).toMatchObject({ error: 0 });
    connection.close();
    child.kill("SIGKILL");
    await child.exited;
    const env = { LD_PRELOAD: await compileBadSectors(pattern) };
    const [code, message] = await startupFailure(path, { env });
    expect(code).toBe(ExitCode.diskFailed);
    const [, file = "", position] =
      /(log\/\d+\.seg) cannot be read at byte (\d+)/.exec(message) ?? [];
    expect(readFileSync(join(path, file)).indexOf(pattern) - Number(position)).toBeWithin(0, 4096);
    expect(message).toContain("replace the disk");
  },
  testMsMax,
);

test.each([
  ["an exception", 'setTimeout(() => { throw new Error("planted"); })'],
  ["a rejected promise", 'void Promise.reject(new Error("planted"))'],
])(
  "server: %s outside a step stops the node",
  async (name, fault) => {
    const preload = join(folder, "fault.ts");
    writeFileSync(preload, `process.on("SIGUSR2", () => ${fault});`);
    const child = spawn(join(folder, name), {
      command: [process.execPath, "--preload", preload, join(root, "src/main.ts")],
    });
    await ready(child);
    child.kill("SIGUSR2");
    expect(await child.exited).toBe(ExitCode.bug);
    expect(child.log()).toContain("bug in the data thread: Error: planted");
  },
  testMsMax,
);

test(
  "server: an exception during startup stops the node",
  async () => {
    const preload = join(folder, "startup_fault.ts");
    const script = `
      import { ControlThread } from "${join(root, "src/server/host/control/control_thread.ts")}";
      const { start } = ControlThread.prototype;
      ControlThread.prototype.start = function (message) {
        start.call(this, message);
        throw new Error("planted");
      };`;
    writeFileSync(preload, script);
    const child = spawn(join(folder, "startup-fault"), {
      command: [process.execPath, "--preload", preload, join(root, "src/main.ts")],
    });
    expect(await child.exited).toBe(ExitCode.bug);
    expect(child.log()).toContain("bug in the data thread: Error: planted");
  },
  testMsMax,
);

test(
  "server: a proposal that follows the stop of the control thread does not fail the shutdown",
  async () => {
    const preload = join(folder, "late_proposal.ts");
    const command = { kind: "create-acls", acls: [allow("late", ["Read", "Topic"], "t")] };
    // The exit waits, so that the control thread receives the proposal after the store is closed.
    const script = `
      import { ControlThread } from "${join(root, "src/server/host/control/control_thread.ts")}";
      const { stop } = ControlThread.prototype;
      const { exit } = process;
      process.exit = (code) => (code === 0 ? setTimeout(exit, 500, 0) : exit(code));
      ControlThread.prototype.stop = async function () {
        await stop.call(this);
        setImmediate(() => this.propose(1e6, ${JSON.stringify(command)}));
      };`;
    writeFileSync(preload, script);
    const child = spawn(join(folder, "late-proposal"), {
      command: [process.execPath, "--preload", preload, join(root, "src/main.ts")],
    });
    await ready(child);
    expect(await child.stop()).toBe(ExitCode.ok);
  },
  testMsMax,
);
