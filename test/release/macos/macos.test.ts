// Runs a part of the plain tier in the model of a Mac, and checks what a node does differently there.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { output, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { createMacModel, type MacModel } from "./model.ts";

const scratch = scratchDir("flushes");
let model: MacModel;

/** Runs a shell script in the model, with `pyralog` on the PATH. Returns all its output. */
function runScript(script: string, cwd: string, env: Record<string, string> = {}): Promise<string> {
  const PATH = `${model.folder}/dist:${process.env["PATH"]}`;
  const guarded = `exec 2>&1; trap 'kill $(jobs -p) 2> /dev/null || true; wait' EXIT\n${script}`;
  mkdirSync(cwd, { recursive: true });
  const options = { cwd, env: { ...env, PATH }, timeoutMs: 1_800_000 };
  return output([...model.prefix, "bash", "-ec", guarded], options);
}

beforeAll(async () => {
  model = createMacModel();
  await runScript(`${process.execPath} run build`, model.folder);
}, 900_000);

afterAll(() => removeScratchDir(scratch));

test("macOS: the tests that use the operating system pass, or are listed as left out", async () => {
  const suites = "unit server cli cluster-basics hostile kafka";
  const text = await runScript(`${process.execPath} run test --jobs 1 ${suites}`, model.folder);
  expect(text).toMatch(
    /Left out, because they need Linux.*\[Linux: \/proc\].*passed, 0 failed\n$/s,
  );
}, 1_800_000);

/** Starts a node, has it compact and upload a record, and returns the files that flushed the drive. */
async function flushesOf(name: string, start: string): Promise<string> {
  const cwd = join(scratch, name);
  const script = `mkdir bucket
    ${start} --set kafka.log_cleaner_backoff_ms=100 --set storage.remote.upload_interval_ms=1000 &
    until pyralog topic create table -c cleanup.policy=compact -c max.compaction.lag.ms=1; do sleep 0.2; done
    pyralog topic create tiered -c remote.storage.enable=true
    pyralog produce table -k key old new
    pyralog produce tiered value
    has() { find . -type f -path "$1" ! -name '*.tmp' | grep -q .; }
    until has '*bucket/chunks/*' && has '*/node-1/chunks/*'; do sleep 0.2; done`;
  const FLUSH_LOG = join(cwd, "flushes");
  await runScript(script, cwd, { FLUSH_LOG });
  return existsSync(FLUSH_LOG) ? readFileSync(FLUSH_LOG, "utf8") : "";
}

test("macOS: a node flushes the drive for its log, its chunks and a directory bucket", async () => {
  const start = "pyralog --set server.data_dir=node-1 --set storage.remote.url=file://$PWD/bucket";
  const flushes = await flushesOf("node", start);
  expect(flushes).toMatch(/node-1\/log\/\d+\.seg$/m);
  expect(flushes).toMatch(/node-1\/chunks\/.+$/m);
  expect(flushes).toMatch(/bucket\/chunks\/.+$/m);
}, 120_000);

test("macOS: a dev cluster and a test cluster never flush the drive", async () => {
  expect(await flushesOf("dev", "pyralog dev")).toBe("");
  const FLUSH_LOG = join(scratch, "test-cluster-flushes");
  const script = "coproc pyralog test-cluster --topic orders; head -n 1 <&$COPROC";
  expect(await runScript(script, scratch, { FLUSH_LOG })).toStartWith("ok\t");
  expect(existsSync(FLUSH_LOG)).toBe(false);
}, 120_000);

test("macOS: a node and a dev cluster notice a listener on all addresses", async () => {
  const script = `node -e 'require("http").createServer((_, r) => r.end("other")).listen(8080, "0.0.0.0")' &
    until curl -s 127.0.0.1:8080; do sleep 0.2; done
    timeout 60 pyralog || echo "exit code $?"
    pyralog dev > dev.log 2>&1 &
    until grep -q Ctrl-C dev.log; do sleep 0.2; done
    cat dev.log`;
  const text = await runScript(script, join(scratch, "ports"), { SHARE_PORTS: "1" });
  expect(text).toContain("cannot listen on 127.0.0.1:8080: another process uses the port");
  expect(text).toContain("port 8080 is in use; using 8081");
}, 120_000);
