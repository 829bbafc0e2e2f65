// Starts `pyralog test-cluster` and speaks its line protocol.

const { spawn } = require("node:child_process");
const { createInterface } = require("node:readline");

function executable() {
  const isMusl =
    process.platform === "linux" && !process.report?.getReport().header.glibcVersionRuntime;
  const name = `pyralog-${process.platform}-${process.arch}`;
  // The package manager installs only one of the two, unless it ignores the C library.
  for (const each of isMusl ? [`${name}-musl`, name] : [name, `${name}-musl`]) {
    try {
      return require.resolve(`${each}/pyralog`);
    } catch (error) {
      if (error.code !== "MODULE_NOT_FOUND") throw error;
    }
  }
  throw new Error(
    `the package ${name} is not installed. Pyralog runs on Linux and macOS; ` +
      "install it without --omit=optional",
  );
}

async function start({ nodes = 1, topics = {}, settings = {}, ...others } = {}) {
  const [unknown] = Object.keys(others);
  if (unknown !== undefined)
    throw new Error(`pyralog: unknown option "${unknown}"; use nodes, topics or settings`);
  const args = Object.entries(settings).flatMap(([name, value]) => ["--set", `${name}=${value}`]);
  // In its own process group, the cluster outlives a SIGKILL of ours and can clean up.
  const child = spawn(executable(), ["test-cluster", "--nodes", String(nodes), ...args], {
    stdio: ["pipe", "pipe", "inherit"],
    detached: true,
  });
  const exited = new Promise((resolve) => child.once("close", resolve));
  let failure = "the cluster has stopped";
  child.once("error", (error) => (failure = error.message));
  child.stdin.on("error", () => {});
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();

  // A cluster that a test forgets to stop keeps the process alive only during a call. That uses no
  // timer, because tests can replace timers. Bun counts the calls of ref and unref.
  for (const handle of [child, child.stdin, child.stdout]) handle.unref?.();
  let waitCount = 0;
  const wait = (promise) => {
    waitCount += 1;
    if (waitCount === 1) for (const handle of [child, child.stdout]) handle.ref?.();
    return promise.finally(() => {
      waitCount -= 1;
      if (waitCount === 0) for (const handle of [child, child.stdout]) handle.unref?.();
    });
  };
  const receive = async () => {
    const { value = `error\t${failure}` } = await wait(lines.next());
    const [status, ...fields] = value.split("\t");
    if (status !== "ok") throw new Error(`pyralog: ${fields.join(" ")}`);
    return fields;
  };
  const send = async (...words) => {
    if (words.some((word) => /[\t\r\n]/.test(word)))
      throw new Error("pyralog: a name or value contains a tab or a line break");
    child.stdin.write(`${words.join("\t")}\n`);
    await receive();
  };
  const stop = async () => {
    child.stdin.end();
    await wait(exited);
  };
  const createTopic = (name, partitions = 1, configs = {}) =>
    send("create-topic", name, partitions, ...Object.entries(configs).map((each) => each.join("=")));

  try {
    const [bootstrapServers, httpUrls, registryUrls, directory] = await receive();
    for (const [name, partitions] of Object.entries(topics)) await createTopic(name, partitions);
    return {
      bootstrapServers,
      brokers: bootstrapServers.split(","),
      httpUrl: httpUrls.split(",")[0],
      httpUrls: httpUrls.split(","),
      registryUrl: registryUrls.split(",")[0],
      registryUrls: registryUrls.split(","),
      directory,
      createTopic,
      kill: (node) => send("kill", node),
      restart: (node) => send("start", node),
      pause: (node) => send("pause", node),
      resume: (node) => send("resume", node),
      stop,
      [Symbol.asyncDispose ?? Symbol.for("Symbol.asyncDispose")]: stop,
    };
  } catch (error) {
    await stop();
    throw error;
  }
}

exports.executable = executable;
exports.start = start;
