// Startup, shutdown and startup errors of the server process.

import { afterAll, expect, test } from "bun:test";
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { root } from "../../harness/tools/tools.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { nodeCommand } from "../../harness/servers/pyralog.ts";

const folder = scratchDir("executable");
const testMsMax = 120_000;
/** Includes the time to build the storage library. */
const startMsMax = 600_000;
afterAll(() => removeScratchDir(folder));

interface RunningNode {
  readonly address: string;
  /** Sends SIGTERM and waits for the process to exit. */
  stop(): Promise<{ readonly exitCode: number; readonly stderr: string }>;
}

interface SpawnOptions {
  readonly cwd?: string;
  readonly env?: Readonly<Record<string, string>>;
  readonly command?: readonly string[];
}

const anyPort = "server.bind_addr=127.0.0.1:0";
const noHttp = "server.http_addr=off";

function spawn(
  args: readonly string[],
  { cwd = root, env = {}, command = nodeCommand() }: SpawnOptions,
) {
  return Bun.spawn([...command, ...args], {
    cwd,
    env: { ...process.env, ...env },
    stdin: "ignore",
    stdout: "ignore",
    stderr: "pipe",
  });
}

async function startNode(
  args: readonly string[],
  options: SpawnOptions = {},
): Promise<RunningNode> {
  const child = spawn(args, options);
  const reader = child.stderr.getReader();
  const decoder = new TextDecoder();
  let stderr = "";
  const readMore = async (): Promise<boolean> => {
    const { done, value } = await reader.read();
    if (!done) stderr += decoder.decode(value, { stream: true });
    return !done;
  };
  // Match the whole banner, because `bun run start` also reports when its toolchain is ready.
  while (!/Kafka\s+\S+:\d+[\s\S]*ready in/.test(stderr)) {
    if (!(await readMore())) throw new Error(`the node exited before it was ready:\n${stderr}`);
  }
  return {
    address: /Kafka\s+(\S+:\d+)/.exec(stderr)?.[1] ?? "",
    stop: async () => {
      child.kill("SIGTERM");
      while (await readMore());
      return { exitCode: await child.exited, stderr };
    },
  };
}

async function expectStartupError(
  args: readonly string[],
  exitCode = 2,
  options: SpawnOptions = {},
): Promise<string> {
  const child = spawn(args, options);
  const stderr = await new Response(child.stderr).text();
  expect(await child.exited).toBe(exitCode);
  return stderr;
}

async function roundTrip(address: string, topic: string): Promise<string> {
  await kcat(address, ["-P", "-t", topic], "one\ntwo\n");
  return (await kcat(address, ["-C", "-t", topic, "-e", "-q"])).toString();
}

test(
  "[system] e2e: a node starts from a minimal config file and keeps records across a restart",
  async () => {
    const file = join(folder, "node.toml");
    const data = join(folder, "from-file");
    writeFileSync(
      file,
      `[server]\nbind_addr = "127.0.0.1:0"\nhttp_addr = "127.0.0.1:0"\ndata_dir = "${data}"\n`,
    );
    const first = await startNode(["--config", file]);
    expect(await roundTrip(first.address, "t")).toBe("one\ntwo\n");
    expect((await first.stop()).exitCode).toBe(0);
    const second = await startNode(["--config", file]);
    const records = await kcat(second.address, ["-C", "-t", "t", "-e", "-q"]);
    expect(records.toString()).toBe("one\ntwo\n");
    expect((await second.stop()).exitCode).toBe(0);
  },
  testMsMax,
);

test(
  "[system] e2e: startup ignores .env and bunfig.toml, and needs no temporary directory",
  async () => {
    const cwd = join(folder, "hostile");
    mkdirSync(cwd, { recursive: true });
    writeFileSync(join(cwd, "bunfig.toml"), 'preload = ["./foreign.ts"]\n');
    writeFileSync(join(cwd, "foreign.ts"), 'console.error("foreign code ran");\n');
    writeFileSync(join(cwd, ".env"), "PYRALOG_SERVER_NODE_ID=77\n");
    const command = nodeCommand();
    // Only the compiled executable ignores these files. Bun itself reads them.
    const isCompiled = command.length === 1;
    const node = await startNode(["--set", anyPort, "--set", noHttp], {
      cwd: isCompiled ? cwd : root,
      env: { BUN_TMPDIR: join(folder, "absent"), PYRALOG_SERVER_DATA_DIR: join(cwd, "data") },
      command,
    });
    expect(await roundTrip(node.address, "t")).toBe("one\ntwo\n");
    const { exitCode, stderr } = await node.stop();
    expect(exitCode).toBe(0);
    expect(stderr).not.toContain("foreign code ran");
    expect(stderr).toContain("node 1 ");
  },
  testMsMax,
);

test(
  "e2e: configuration errors name the cause and the remedy",
  async () => {
    const file = join(folder, "wrong.toml");
    writeFileSync(file, "[server]\nbind_adr = 1\n");
    expect(await expectStartupError(["--config", file])).toContain(
      `${file}:2:1: unknown setting "server.bind_adr"; did you mean "server.bind_addr"?`,
    );
    expect(await expectStartupError(["--config", join(folder, "absent.toml")])).toContain(
      "there is no such file",
    );
    expect(await expectStartupError(["--set", "server.bind_addr=0.0.0.0:0"])).toContain(
      "insecure_listeners",
    );
    expect(await expectStartupError(["--verbos"])).toContain('unknown argument "--verbos"');
  },
  testMsMax,
);

test(
  "e2e: a port conflict is reported before the data directory is created",
  async () => {
    const kafkaBlocker = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data: () => {} } });
    const data = join(folder, "no-trace");
    const address = `127.0.0.1:${kafkaBlocker.port}`;
    const stderr = await expectStartupError(
      ["--set", `server.bind_addr=${address}`, "--set", `server.data_dir=${data}`],
      14,
    );
    kafkaBlocker.stop(true);
    const metricsBlocker = Bun.listen({
      hostname: "127.0.0.1",
      port: 0,
      socket: { data: () => {} },
    });
    expect(stderr).toContain(`cannot listen on ${address}: another process uses the port`);
    const metricsError = await expectStartupError(
      [
        ...["--set", "server.bind_addr=127.0.0.1:0", "--set", `server.data_dir=${data}`],
        ...["--set", noHttp, "--set", `observability.metrics_port=${metricsBlocker.port}`],
      ],
      14,
    );
    metricsBlocker.stop(true);
    expect(metricsError).toContain("observability.metrics_port");
    expect(existsSync(data)).toBe(false);
  },
  testMsMax,
);

test(
  "[system] e2e: `bun run start` runs a node in the foreground and forwards signals",
  async () => {
    const data = join(folder, "started");
    const node = await startNode(
      ["--set", anyPort, "--set", noHttp, "--set", `server.data_dir=${data}`],
      {
        command: [process.execPath, "release/start.ts"],
      },
    );
    expect(await roundTrip(node.address, "t")).toBe("one\ntwo\n");
    expect((await node.stop()).exitCode).toBe(0);
  },
  startMsMax,
);
