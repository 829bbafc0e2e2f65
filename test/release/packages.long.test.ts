// Installs the packages into empty projects, and runs the examples of the pages about them.
// PACKAGES names packages that are already built.

import { afterAll, expect, test } from "bun:test";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { output, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { needTool, root } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";

const page = [
  "docs/getting_started/testing.md",
  "docs/getting_started/replacing_test_brokers.md",
  "docs/reference/test_cluster.md",
]
  .map((path) => readFileSync(join(root, path), "utf8"))
  .join("");
const files = new Map(
  page
    .matchAll(/^```\w+ title="(.*?)"\n(.*?)^```/gms)
    .map(([, name = "", text = ""]) => [name, text]),
);
const scratch = scratchDir("packages");
const temporary = join(scratch, "tmp");
mkdirSync(temporary);
const mavenRepository = join(root, ".cache/packages-maven");
const env = {
  PATH: `${join(scratch, `pyralog-v${version}-${process.platform}-${process.arch}`)}:${process.env["PATH"]}`,
  PACKAGES: process.env["PACKAGES"] ?? join(root, "dist/packages"),
  // In a workflow, the jar names a release that is not published yet.
  ...(process.env["GITHUB_REPOSITORY"] && { PYRALOG_URL: join(root, "dist/release") }),
  TMPDIR: temporary,
  XDG_CACHE_HOME: join(scratch, "cache"),
  MAVEN_OPTS: `-Dmaven.repo.local=${mavenRepository}`,
  JAVA_TOOL_OPTIONS: "-XX:TieredStopAtLevel=1",
};
/** It would stop the executable from starting. */
const withBunOptions = { ...env, BUN_OPTIONS: "--preload ./missing.ts" };
let built: Promise<unknown> | undefined;
afterAll(() => removeScratchDir(scratch));

async function build(): Promise<void> {
  // Maven would otherwise reuse the package of an earlier run, which has the same version.
  rmSync(join(mavenRepository, "io/pyralog"), { recursive: true, force: true });
  if (!process.env["PACKAGES"]) await output([process.execPath, "run", "packages"], { cwd: root });
}

/** Creates a project from files of the page, runs the first one, and returns its folder. */
async function project(script: string, ...names: string[]): Promise<string> {
  await (built ??= build());
  const cwd = join(scratch, script.replace(".sh", ""));
  for (const name of [script, ...names])
    await Bun.write(join(cwd, name), files.get(name) ?? "false");
  await output(["sh", "-e", script], { cwd, env: withBunOptions });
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

test("packages: npm, with Vitest, Jest, Node and Bun", async () => {
  const cwd = join(scratch, "node");
  await Bun.write(join(cwd, "package.json"), "{}");
  symlinkSync(root, join(scratch, "pyralog"));
  // The workflows run this file in a new clone that has only the archives.
  if (!existsSync(join(root, "dist/pyralog")))
    await output([process.execPath, "run", "build"], { cwd: root, timeoutMs: 600_000 });
  await output(["sh", "-ec", files.get("vendor.sh") ?? "false"], { cwd });
  await project("node.sh", "orders.test.js");
  // The rest of this test uses the packages of a release.
  const released = ["pyralog", `pyralog-${process.platform}-${process.arch}`].map((name) =>
    join(env.PACKAGES, "npm", `${name}-${version}.tgz`),
  );
  await output(["npm", "uninstall", "pyralog"], { cwd });
  await output(["npm", "install", "--save-dev", ...released], { cwd });
  const kafkaJs = `require("pyralog").start({ tls: true, users: { shop: "s" } }).then(async (cluster) => {
    const admin = new (require("kafkajs").Kafka)(await cluster.kafkaJsConfig()).admin();
    console.log(await admin.createTopics({ topics: [{ topic: "t" }] }).finally(admin.disconnect));
  })`;
  const withKafkaJs = { ...env, NODE_PATH: join(root, "node_modules") };
  expect(await output(["node", "-e", kafkaJs], { cwd, env: withKafkaJs })).toBe("true\n");
  expect(
    await output(["npx", "--no", "--", "pyralog", "--version"], { cwd, env: withBunOptions }),
  ).toContain("pyralog");
  const wrong = `for (const options of [{ user: {} }, { tls: "no" }, { topics: { t: { size: 1 } } }])
    require("pyralog").start(options).catch((error) => console.log(error.message))`;
  expect(await output(["node", "-e", wrong], { cwd, env })).toMatch(/"user".*tls must.*"size"/s);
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

test("packages: pip and pytest", async () => {
  const cwd = await project("python.sh", "test_orders.py");
  expect(await output([".venv/bin/pyralog", "--version"], { cwd, env: withBunOptions })).toContain(
    "pyralog",
  );
  const program = `import pyralog, time, concurrent.futures as f
clusters = list(f.ThreadPoolExecutor(20).map(lambda _: pyralog.start(), range(20)))
print(1, flush=True)
time.sleep(600)`;
  await killRunner(cwd, [".venv/bin/python", "-c", program]);
}, 900_000);

test("packages: Go, with the executable", async () => {
  needTool("go", "golang-go");
  const archive = `dist/release/pyralog-v${version}-${process.platform}-${process.arch}.tar.gz`;
  await output(["tar", "-xzf", archive, "-C", scratch], { cwd: root });
  await project("go.sh", "orders_test.go");
  await expectNothingLeft();
}, 900_000);

const javaTests = [
  "src/test/java/orders/OrdersTest.java",
  "src/test/java/contexts/ContextsTest.java",
] as const;
files.set(javaTests[1], readFileSync(join(import.meta.dir, "ContextsTest.java"), "utf8"));

function countJavaTests(cwd: string): number {
  const reports = [
    ...new Bun.Glob("target/surefire-reports/*.xml").scanSync({ cwd, absolute: true }),
  ];
  return reports.flatMap((path) => readFileSync(path, "utf8").match(/<testcase /g) ?? []).length;
}

/** Renders the Kafka classes of a release of JHipster, and applies a diff of the page to its test. */
async function addJHipster(cwd: string, release: string, name: string): Promise<void> {
  const folder = join(scratch, name);
  await Bun.write(join(folder, "package.json"), "{}");
  const script = `npm install ejs@3.1.10 && tar -xzf "$(npm pack -s generator-jhipster@${release})"`;
  await output(["sh", "-ec", script], { cwd: folder });
  const ejs = require(join(folder, "node_modules/ejs"));
  const values = {
    packageName: name,
    mainClass: "App",
    baseName: "shop",
    dasherizedBaseName: "shop",
    authenticationType: "jwt",
    reactive: false,
    KAFKA_VERSION: "5.5.3",
    upperFirstCamelCase: () => "",
  };
  const templates = join(folder, "package/generators/server/templates");
  for (const path of new Bun.Glob("src/**/Kafka*.java.ejs").scanSync(templates)) {
    const template = readFileSync(join(templates, path), "utf8");
    let text: string = ejs.render(template, values).replace(/^ +/gm, "");
    const hunks = path.includes("IT.java") ? files.get(`${name}.diff`)?.trim().split("\n\n") : [];
    for (const hunk of hunks ?? []) {
      const [before = "", after = ""] = hunk.replace(/^-/gm, "").split("\n+");
      expect(text).toContain(before);
      text = text.replaceAll(before, after);
    }
    await Bun.write(join(cwd, path.replace("package", name).replace(".ejs", "")), text);
  }
  await Bun.write(
    join(cwd, `src/main/java/${name}/App.java`),
    `package ${name}; @org.springframework.boot.autoconfigure.SpringBootApplication public class App {}`,
  );
}

test("packages: Spring Boot 3.3, and tests written for @EmbeddedKafka and Testcontainers", async () => {
  await (built ??= build());
  const cwd = join(scratch, "boot3");
  const dependencies = `spring-boot-starter-web</artifactId></dependency>
    <dependency><groupId>org.springframework.kafka</groupId><artifactId>spring-kafka`;
  const pom = files.get("pom.xml")?.replace(/<version>4[\d.]+/, "<version>3.3.5") ?? "";
  await Bun.write(join(cwd, "pom.xml"), pom.replace("spring-boot-starter-kafka", dependencies));
  for (const name of javaTests) await Bun.write(join(cwd, name), files.get(name) ?? "");
  await addJHipster(cwd, "6.3.1", "embedded");
  await addJHipster(cwd, "7.0.1", "testcontainers");
  const properties = ["-Dtest=*Test,*IT", "-Dkafka.version=3.9.1"];
  await output([needTool("mvn", "maven"), "-B", "-q", "test", ...properties], { cwd, env });
  expect(countJavaTests(cwd)).toBe(10);
}, 900_000);

test("packages: Maven, JUnit and Spring Boot 4", async () => {
  needTool("mvn", "maven");
  const cwd = await project("java.sh", "pom.xml", ...javaTests);
  expect(countJavaTests(cwd)).toBe(7);
  await Bun.write(
    join(cwd, "Runner.java"),
    `class Runner { public static void main(String[] args) throws Exception {
      var all = java.util.stream.IntStream.range(0, 20).parallel().mapToObj(i -> io.pyralog.Pyralog.start()).toList();
      System.out.println(all.size());
      Thread.sleep(600_000);
    } }`,
  );
  const jars = new Bun.Glob(`**/*-${version}.jar`).scanSync({
    cwd: `${env.PACKAGES}/maven`,
    absolute: true,
  });
  await killRunner(cwd, ["java", "-cp", [...jars].join(":"), "Runner.java"]);
}, 900_000);

test("packages: the jar fetches its executable once, and rejects one with another hash", async () => {
  await (built ??= build());
  const cwd = join(scratch, "fetch");
  const folder = `pyralog-v${version}-${process.platform}-${process.arch}`;
  await Bun.write(join(cwd, folder, "pyralog"), "#!/bin/sh\n");
  mkdirSync(join(cwd, "c:#1"));
  await output(["tar", "czf", `./c:#1/${folder}.tar.gz`, folder], { cwd });
  await Bun.write(
    join(cwd, "Start.java"),
    `class Start { public static void main(String[] args) {
      try (var cluster = io.pyralog.Pyralog.start()) { System.out.println("started"); }
      catch (Exception error) { System.out.println(error); }
    } }`,
  );
  const jar = `${env.PACKAGES}/maven/io/pyralog/pyralog/${version}/pyralog-${version}.jar`;
  const start = (PYRALOG_URL: string) =>
    output(["java", "-Xmx64m", "-cp", jar, "Start.java"], {
      cwd,
      env: { ...env, XDG_CACHE_HOME: join(cwd, "cache"), PYRALOG_URL },
    });
  expect(await start("missing")).toMatch(/missing.pyralog-v.*set PYRALOG_URL/);
  expect(await start("c:#1")).toContain("does not match the checksum");

  // As on GitHub, a download is redirected.
  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: ({ url }) =>
      url.endsWith(`/${folder}.tar.gz`)
        ? Response.redirect("/asset")
        : new Response(Bun.file(join(root, "dist/release", `${folder}.tar.gz`))),
  });
  const fetched = await start(server.url.origin).catch(String);
  await server.stop(true);
  expect(fetched).toBe("started\n");
  expect(await start("missing")).toBe("started\n");
}, 900_000);
