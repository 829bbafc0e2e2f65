// `pyralog bench` from several processes, and the merging of their results.

import { afterAll, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Latencies } from "../../../src/cli/bench/histogram.ts";
import { createPayloads } from "../../../src/cli/bench/payloads.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { Pki } from "../../harness/servers/pki.ts";
import { admin } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";

const cwd = scratchDir("bench");
afterAll(() => removeScratchDir(cwd));

const merge = (...files: string[]) => cli(["bench", "-o", "json", "--merge", ...files], { cwd });

function saveResult(name: string, records: number, latencyMs: number, overrides = {}): string {
  const latencies = new Latencies();
  for (let i = 0; i < records; i += 1) latencies.add(latencyMs);
  const run = { topic: "t", recordBytes: 10, records, failed: 1, startedAtMs: 0, seconds: 8 };
  writeFileSync(
    join(cwd, name),
    JSON.stringify({ ...run, histogram: latencies.encode(), ...overrides }),
  );
  return name;
}

test("cli: three bench processes share a start time and a topic over TLS and SCRAM", async () => {
  const pki = await Pki.create(cwd);
  const server = await Server.start({ node: pki.settings });
  const env = { PYRALOG_USER: admin.username, PYRALOG_PASSWORD: admin.password };
  const run = async (command: string): Promise<string> => {
    const connection = ["-b", server.address, "--tls-ca", pki.path("trust.crt")];
    const { code, out, err } = await cli([...command.split(" "), "-o", "json", ...connection], {
      env,
    });
    expect(code, err).toBe(0);
    return out;
  };
  try {
    const start = new Date(Date.now() + 3_000);
    const command = `bench shared -p 1 -d 1s --rate 500 --start-at ${start.toISOString()}`;
    const files = ["1.json", "2.json", "3.json"];
    await Promise.all(
      files.map(async (file) => writeFileSync(join(cwd, file), await run(command))),
    );
    const merged = JSON.parse((await merge(...files)).out);
    const { partitions } = JSON.parse(await run("topic describe shared"));
    expect(merged).toMatchObject({ topic: "shared", failed: 0, records: partitions[0].end });
    expect(merged.records).toBeGreaterThan(0);
    expect(merged.startedAtMs).toBeGreaterThanOrEqual(start.getTime());
  } finally {
    await server.dispose();
  }
});

test("cli: bench --merge weights percentiles by records, and warns about runs that are apart", async () => {
  const { out, err } = await merge(
    saveResult("fast", 950, 1),
    saveResult("slow", 50, 2, { startedAtMs: 2_000 }),
  );
  expect(JSON.parse(out)).toMatchObject({
    records: 1000,
    failed: 2,
    recordsPerSecond: 100,
    latencyMs: { p50: 1, p90: 1, p99: 2, max: 2 },
  });
  expect(err).toContain("overlap for only 60%");
  expect((await merge("fast", saveResult("empty", 0, 1))).err).toBe("");
});

test.each([10, 1024, 300_000])(
  "cli: a batch of bench's %d-byte values barely compresses",
  (size) => {
    const payloadOf = createPayloads(size);
    const values = Array.from({ length: 1_000_000 / size }, (_, i) => payloadOf(12_345 + i));
    expect(Bun.zstdCompressSync(Buffer.concat(values)).length).toBeGreaterThan(
      0.75 * size * values.length,
    );
  },
);

test.each([
  ["--merge good good", 2, "are the same run"],
  ["--merge good larger", 2, "different record sizes"],
  ["--merge corrupt", 2, "corrupt is not a benchmark result"],
  ["--merge missing", 3, "missing does not exist"],
  ["--merge good --rate 5", 2, "cannot be used with"],
  ["clicks --merge good", 2, "takes no topic"],
  ["--start-at noon", 2, '--start-at "noon" is not a timestamp'],
])("cli: bench rejects %s", async (args, code, message) => {
  saveResult("good", 1, 1);
  saveResult("larger", 1, 1, { recordBytes: 20 });
  saveResult("corrupt", 1, 1, { histogram: "HISTFAAA" });
  expect(await cli(["bench", ...args.split(" ")], { cwd })).toMatchObject({
    code,
    err: expect.stringContaining(message),
  });
});
