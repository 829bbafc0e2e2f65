// Builds Confluent's Node add-on, and librdkafka's test suite, from one npm package into `.cache`.

import {
  appendFileSync,
  existsSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { dirname, extname, join } from "node:path";
import { needSystemTier } from "../tier.ts";
import { cached, installPackages, needTool, npmInstall, pipInstall, run } from "./tools.ts";

/** A release of the npm package, and the version whose sources it has. */
const addon = { npm: "1.11.1", librdkafka: "2.16.0" };
/** test/compat/librdkafka lists which tests of this version Apache Kafka passes. */
const suite = { npm: "1.10.1", librdkafka: "2.15.1" };
const nodeGypVersion = "13.2.0";

export interface ConfluentPackage {
  /** Folder from which Node resolves `@confluentinc/kafka-javascript`. */
  readonly home: string;
  /** librdkafka's tree. */
  readonly librdkafka: string;
  /** Value of LD_LIBRARY_PATH for everything that links librdkafka of this tree. */
  readonly libraryPath: string;
}

/**
 * The Node add-on. It links the librdkafka of Confluent's Python wheel, which needs no build. It is
 * built for the system's Node without optimization, or for a benchmark on the Node at `optimizedFor`.
 */
export function confluentPackage(optimizedFor?: string): ConfluentPackage {
  needSystemTier("a C compiler");
  const [level, variant] =
    optimizedFor === undefined ? ["-O0", ""] : ["-O2", `-${Bun.hash(optimizedFor).toString(36)}`];
  const home = cached(`confluent-addon-${addon.npm}${variant}`, (scratch) => {
    console.error(`building Confluent's Node add-on ${addon.npm}`);
    needCompiler();
    npmInstall(scratch, {
      "@confluentinc/kafka-javascript": addon.npm,
      "node-gyp": nodeGypVersion,
    });
    const paths = layout(scratch);
    // Python never loads this wheel, so it can be one for another version.
    const wheel = pipInstall([
      "--no-deps",
      "--python-version=3.14",
      `confluent-kafka==${addon.librdkafka}`,
    ]);
    const libraries = join(wheel, "confluent_kafka.libs");
    const source = join(paths.librdkafka, "src");
    const cpp = join(paths.librdkafka, "src-cpp");
    for (const name of readdirSync(libraries)) {
      symlinkSync(join(libraries, name), join(source, name));
      if (name.startsWith("librdkafka")) symlinkSync(name, join(source, "librdkafka.so"));
    }
    writeFileSync(join(paths.librdkafka, "config.h"), "");
    mergeSourcesInto(join(cpp, "ConfImpl.cpp"));
    const link = ["-L../src", "-lrdkafka", "-o", "librdkafka++.so"];
    run(["g++", level, "-shared", "-fPIC", "-I../src", "ConfImpl.cpp", ...link], cpp);
    buildAddon(paths, optimizedFor ?? needTool("node", "nodejs"), level);
    return scratch;
  });
  return layout(home);
}

/** Builds librdkafka and its `tests/test-runner`. The first call takes two CPU-minutes. */
export function librdkafkaTests(): ConfluentPackage {
  needSystemTier("a C compiler");
  const home = cached(`librdkafka-suite-${suite.librdkafka}`, (scratch) => {
    console.error(`building the tests of librdkafka ${suite.librdkafka}: minutes`);
    needCompiler();
    // Without the last two the build succeeds and silently leaves zstd and JSON tests out.
    needHeader("openssl/ssl.h", "libssl-dev");
    needHeader("zlib.h", "zlib1g-dev");
    needHeader("zstd.h", "libzstd-dev");
    needHeader("rapidjson/document.h", "rapidjson-dev");
    npmInstall(scratch, { "@confluentinc/kafka-javascript": suite.npm });
    const paths = layout(scratch);
    allowOneBroker(join(paths.librdkafka, "tests"));
    orderJoins(join(paths.librdkafka, "tests/0118-commit_rebalance.c"));
    // The tests do not need a fast library, and disabling optimization halves the build time.
    const without = ["curl", "gssapi", "optimization", "debug-symbols"].map(
      (name) => `--disable-${name}`,
    );
    // GCC rejects an unused template of RapidJSON 1.1.0, and the JSON tests would then be left out.
    run(["./configure", ...without, "--CXXFLAGS=-Wno-template-body"], paths.librdkafka);
    shortenBuild(paths.librdkafka);
    run(["make", "-j2", "libs"], paths.librdkafka);
    run(["make", "-j2", "-C", "tests", "build"], paths.librdkafka);
    return scratch;
  });
  return layout(home);
}

function layout(home: string): ConfluentPackage {
  const librdkafka = join(home, "node_modules/@confluentinc/kafka-javascript/deps/librdkafka");
  return {
    home,
    librdkafka,
    libraryPath: `${join(librdkafka, "src")}:${join(librdkafka, "src-cpp")}`,
  };
}

function needCompiler(): void {
  for (const program of ["gcc", "g++", "make"]) needTool(program, "build-essential");
  needTool("python3", "python3");
}

/** Installs the Debian package that provides `header` if it is missing. */
function needHeader(header: string, debianPackage: string): void {
  const triplet = process.arch === "arm64" ? "aarch64-linux-gnu" : "x86_64-linux-gnu";
  const folders = ["/usr/include", `/usr/include/${triplet}`, "/usr/local/include"];
  if (folders.some((folder) => existsSync(join(folder, header)))) return;
  installPackages(header, debianPackage);
}

/**
 * Six tests create topics with replication factor 3. Patches them to -1 (the broker default) so
 * that they run on one node instead of failing with INVALID_REPLICATION_FACTOR.
 */
function allowOneBroker(tests: string): void {
  const remaining = new Set(["0098", "0103", "0107", "0111", "0126", "0142"]);
  for (const name of readdirSync(tests)) {
    if (!remaining.has(name.slice(0, 4)) || !/\.c(pp)?$/.test(name)) continue;
    const path = join(tests, name);
    const before = readFileSync(path, "utf8");
    const after = before
      .split("\n")
      .map((line) =>
        /create_topic(_wait_exists)?\(/.test(line)
          ? line.replace(/, 3(, 5000)?\);/, ", -1$1);")
          : line,
      )
      .join("\n");
    if (after === before)
      throw new Error(`cannot patch ${name}: it no longer uses replication factor 3`);
    writeFileSync(path, after);
    remaining.delete(name.slice(0, 4));
  }
  if (remaining.size > 0) throw new Error(`librdkafka has no tests ${[...remaining].join(" ")}`);
}

/**
 * 0118 expects its second consumer to lose partitions only when it closes. KIP-848 has no initial
 * rebalance delay, so that holds only if the first consumer joins first.
 */
function orderJoins(path: string): void {
  const source = readFileSync(path, "utf8");
  const second = "test_consumer_subscribe(c2, topic);";
  if (!source.includes(second)) throw new Error(`cannot patch ${path}: it has no "${second}"`);
  const wait = `while (!test_consumer_group_protocol_classic() && rebalances == 0)
    exp_msg_cnt_c1_pre -= test_consumer_poll_once(c1, NULL, 100);`;
  writeFileSync(path, source.replace(second, `${wait}\n${second}`));
}

/** Most of the build would go into parsing the same headers for each file, and optimizing LZ4. */
function shortenBuild(librdkafka: string): void {
  appendFileSync(
    join(librdkafka, "src/Makefile"),
    `
$(SRCS_LZ4:.c=.o): CFLAGS += -O0
${precompile("rdkafka_int.h", "$(CC)", "CFLAGS", "$(filter rdkafka_%,$(OBJS))")}`,
  );
  const headers = ["iostream", "map", "testcpp.h"].map((name) => `#include "${name}"\n`);
  writeFileSync(join(librdkafka, "tests/shared.h"), headers.join(""));
  // 0078 must include the C API first.
  const objects = "$(filter-out 0078-%,$(TESTSRCS_CXX:.cpp=.o))";
  appendFileSync(
    join(librdkafka, "tests/Makefile"),
    precompile("shared.h", "$(CXX)", "CXXFLAGS", objects),
  );
  mergeSourcesInto(join(librdkafka, "src-cpp/ConfImpl.cpp"));
}

/** Returns make rules that compile `header` once for all `objects`. `flags` names a variable. */
function precompile(header: string, compiler: string, flags: string, objects: string): string {
  return `
${header}.gch: ; ${compiler} $(CPPFLAGS) $(${flags}) ${header} -o $@
${objects}: ${header}.gch
${objects}: private ${flags} += -include ${header}
`;
}

/** Appends the other sources of its folder to the file `target`, and leaves them empty. */
function mergeSourcesInto(target: string): void {
  const sources = new Bun.Glob(`*${extname(target)}`);
  for (const name of [...sources.scanSync(dirname(target))].sort()) {
    const path = join(dirname(target), name);
    if (path === target) continue;
    appendFileSync(target, `\n${readFileSync(path, "utf8")}`);
    writeFileSync(path, "");
  }
}

function buildAddon(paths: ConfluentPackage, node: string, level: string): void {
  const prefix = join(dirname(node), "..");
  const headers = existsSync(join(prefix, "include/node/node.h")) ? [`--nodedir=${prefix}`] : [];
  const { librdkafka } = paths;
  const environment = [
    "BUILD_LIBRDKAFKA=0",
    `CXXFLAGS=${level} -I${join(librdkafka, "src")} -I${join(librdkafka, "src-cpp")}`,
    `LDFLAGS=-L${join(librdkafka, "src")} -L${join(librdkafka, "src-cpp")}`,
  ];
  const gyp = join(paths.home, "node_modules/node-gyp/bin/node-gyp.js");
  const folder = join(paths.home, "node_modules/@confluentinc/kafka-javascript");
  // It specializes templates that the other files use.
  mergeSourcesInto(join(folder, "src/common.cc"));
  run(["env", ...environment, node, gyp, "rebuild", "-j", "2", ...headers], folder);
}
