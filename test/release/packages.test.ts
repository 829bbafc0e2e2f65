// Installs the packages into empty projects, and runs the examples of docs/getting_started/testing.md.

import { afterAll, expect, test } from "bun:test";
import { mkdirSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { output, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { needTool, root } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";

const page = readFileSync(join(root, "docs/getting_started/testing.md"), "utf8");
const files = new Map(
  page
    .matchAll(/^```\w+ title="(.*?)"\n(.*?)^```/gms)
    .map(([, name = "", text = ""]) => [name, text]),
);
const scratch = scratchDir("packages");
const temporary = join(scratch, "tmp");
mkdirSync(temporary);
const env = {
  PACKAGES: join(root, "dist/packages"),
  TMPDIR: temporary,
  XDG_CACHE_HOME: join(scratch, "cache"),
  // Maven would otherwise reuse the package of an earlier run, which has the same version.
  MAVEN_OPTS: `-Dmaven.repo.local=${join(scratch, "maven")}`,
};
let built: Promise<unknown> | undefined;
afterAll(() => removeScratchDir(scratch));

/** Creates a project from files of the page, runs the first one, and returns its folder. */
async function project(script: string, ...names: string[]): Promise<string> {
  await (built ??= output([process.execPath, "run", "packages"], { cwd: root }));
  const cwd = join(scratch, script.replace(".sh", ""));
  for (const name of [script, ...names])
    await Bun.write(join(cwd, name), files.get(name) ?? "false");
  await output(["sh", "-e", script], { cwd, env });
  return cwd;
}

const clusters = () => readdirSync(temporary).filter((name) => name.startsWith("pyralog-test-"));

async function expectNothingLeft(): Promise<void> {
  const pgrep = [needTool("pgrep", "procps"), "-f", `${scratch}.*(serve|test-cluster)`];
  await until(
    "every process has ended",
    async () => (await output(pgrep, { codes: [0, 1] })) === "",
  );
  expect(clusters()).toEqual([]);
}

/** Runs a program that starts twenty clusters at once, prints a line and waits. */
async function killRunner(cwd: string, command: string[]): Promise<void> {
  await expectNothingLeft();
  const runner = Bun.spawn(command, { cwd, env: { ...process.env, ...env }, stderr: "inherit" });
  await runner.stdout.getReader().read();
  expect(clusters()).toHaveLength(20);
  runner.kill("SIGKILL");
  await expectNothingLeft();
}

test("[long] packages: npm, with Node and Bun", async () => {
  const cwd = await project("node.sh", "orders.test.mjs");
  expect(await output(["npx", "--no", "--", "pyralog", "--version"], { cwd })).toContain("pyralog");
  await Promise.all(Array.from({ length: 20 }, () => output(["node", "--test"], { cwd, env })));
  const start = `require("pyralog").start()`;
  const withoutTimers = `globalThis.setInterval = () => {}; ${start}.then(() => console.log("up"))`;
  expect(await output(["node", "-e", withoutTimers], { cwd, env })).toContain("up");
  for (const runtime of ["node", process.execPath]) {
    await output([runtime, "-e", `${start}.then((cluster) => cluster.createTopic("t"))`], {
      cwd,
      env,
    });
    const twenty = `Promise.all(Array.from({ length: 20 }, () => ${start}))`;
    await killRunner(cwd, [
      runtime,
      "-e",
      `${twenty}.then(() => (console.log(1), setInterval(() => {}, 1e6)))`,
    ]);
  }
}, 900_000);

test("[long] packages: pip and pytest", async () => {
  const cwd = await project("python.sh", "test_orders.py");
  expect(await output([".venv/bin/pyralog", "--version"], { cwd })).toContain("pyralog");
  const program = `import pyralog, time, concurrent.futures as f
clusters = list(f.ThreadPoolExecutor(20).map(lambda _: pyralog.start(), range(20)))
print(1, flush=True)
time.sleep(600)`;
  await killRunner(cwd, [".venv/bin/python", "-c", program]);
}, 900_000);

test("[long] packages: Maven, JUnit and Spring Boot", async () => {
  needTool("mvn", "maven");
  const cwd = await project("java.sh", "pom.xml", "src/test/java/orders/OrdersTest.java");
  const report = readFileSync(join(cwd, "target/surefire-reports/orders.OrdersTest.txt"), "utf8");
  expect(report).toContain("Tests run: 1, Failures: 0, Errors: 0, Skipped: 0");
  await Bun.write(
    join(cwd, "Runner.java"),
    `class Runner { public static void main(String[] args) throws Exception {
      var all = java.util.stream.IntStream.range(0, 20).parallel().mapToObj(i -> io.pyralog.Pyralog.start()).toList();
      System.out.println(all.size());
      Thread.sleep(600_000);
    } }`,
  );
  const jars = new Bun.Glob("**/*.jar").scanSync({ cwd: `${env.PACKAGES}/maven`, absolute: true });
  await killRunner(cwd, ["java", "-cp", [...jars].join(":"), "Runner.java"]);
}, 900_000);
