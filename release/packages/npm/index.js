// Starts `pyralog test-cluster` and speaks its line protocol.

const { spawn } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");

const isWindows = process.platform === "win32";

function executable() {
  const isMusl =
    process.platform === "linux" && !process.report?.getReport().header.glibcVersionRuntime;
  const name = `pyralog-${isWindows ? "windows" : process.platform}-${process.arch}`;
  // The package manager installs only one of the two, unless it ignores the C library.
  for (const each of isMusl ? [`${name}-musl`, name] : [name, `${name}-musl`]) {
    try {
      return require.resolve(`${each}/${isWindows ? "pyralog.exe" : "pyralog"}`);
    } catch (error) {
      if (error.code !== "MODULE_NOT_FOUND") throw error;
    }
  }
  throw new Error(
    `the package ${name} is not installed. Pyralog runs on Linux, macOS and Windows on x64; ` +
      "install it without --omit=optional",
  );
}

/** The executable contains Bun, which would obey a developer's BUN_OPTIONS. */
function environment() {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^BUN_/.test(name)));
}

function expectType(name, value, type) {
  const actual = Array.isArray(value) ? "array" : value === null ? "null" : typeof value;
  if (actual === type) return value;
  throw new Error(`pyralog: ${name} must be of type ${type}, not ${actual}`);
}

function rejectUnknown(subject, values, names) {
  const unknown = Object.keys(values).find((name) => !names.includes(name));
  if (unknown !== undefined)
    throw new Error(`pyralog: unknown ${subject} "${unknown}"; use ${names.join(", ")}`);
}

const entriesOf = (name, values) => Object.entries(expectType(name, values, "object"));
const pairsOf = (name, values) => entriesOf(name, values).map((each) => each.join("="));

function lineOf(...words) {
  if (words.some((word) => /[\t\r\n]/.test(word)))
    throw new Error("pyralog: a name or value contains a tab or a line break");
  return words.join("\t");
}

function topicLine([name, topic]) {
  if (typeof topic !== "object" || topic === null) return lineOf(name, topic);
  rejectUnknown(`option of topic ${name}`, topic, ["partitions", "configs"]);
  const { partitions = [], configs = {} } = topic;
  return lineOf(...[name, partitions, pairsOf("configs", configs)].flat());
}

const flagsByOption = {
  nodes: (count) => `--nodes=${count}`,
  topics: (topics) =>
    (Array.isArray(topics) ? topics : entriesOf("topics", topics).map(topicLine)).map(
      (line) => `--topic=${expectType("an element of topics", line, "string")}`,
    ),
  groups: (groups) =>
    entriesOf("groups", groups).map(
      ([name, configs]) => `--group=${lineOf(name, ...pairsOf(`groups.${name}`, configs))}`,
    ),
  settings: (settings) => pairsOf("settings", settings).map((pair) => `--set=${pair}`),
  users: (users) => pairsOf("users", users).map((pair) => `--user=${pair}`),
  tls: (tls) => (expectType("tls", tls, "boolean") ? "--tls" : []),
  acls: (acls) => expectType("acls", acls, "array").map((acl) => `--acl=${acl}`),
  port: (port) => `--port=${port}`,
  containerHost: (host) => `--container-host=${expectType("containerHost", host, "string")}`,
};

function toKafkaJs(properties) {
  const { "ssl.ca.location": ca, "sasl.username": username, "sasl.password": password } = properties;
  const mechanism = properties["sasl.mechanism"]?.toLowerCase();
  return {
    brokers: properties["bootstrap.servers"].split(","),
    ssl: ca ? { ca: readFileSync(ca, "utf8") } : properties["security.protocol"].endsWith("SSL"),
    ...(username && { sasl: { mechanism, username, password } }),
  };
}

function toClientOptions(properties, httpUrls) {
  const { brokers, ssl, sasl } = toKafkaJs(properties);
  const login = sasl && { sasl: { ...sasl, mechanism: properties["sasl.mechanism"] } };
  return { bootstrap: brokers, httpUrls: httpUrls.split(","), tls: ssl, ...login };
}

async function start(options = {}) {
  rejectUnknown("option", options, Object.keys(flagsByOption));
  const args = entriesOf("the options", options).flatMap(([name, value]) =>
    value === undefined ? [] : flagsByOption[name](value),
  );
  // In its own process group, the cluster outlives a SIGKILL of ours and can clean up.
  const child = spawn(executable(), ["test-cluster", ...args], {
    stdio: ["pipe", "pipe", "inherit"],
    detached: true,
    windowsHide: true,
    env: environment(),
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
  const query = (...words) => {
    child.stdin.write(`${lineOf(...words)}\n`);
    return receive();
  };
  const send = async (...words) => void (await query(...words));
  const stop = async () => {
    child.stdin.end();
    await wait(exited);
  };
  const clientProperties = async (user = "") => {
    const pairs = await query("client-properties", "librdkafka", user);
    return Object.fromEntries(pairs.map((pair) => pair.split(/=(.*)/, 2)));
  };

  try {
    const [bootstrapServers, httpUrls, registryUrls, directory, ...optional] = await receive();
    const [caFile, containerBootstrapServers, containerUrls] = optional.map((each) => each || null);
    return {
      bootstrapServers,
      brokers: bootstrapServers.split(","),
      httpUrl: httpUrls.split(",")[0],
      httpUrls: httpUrls.split(","),
      registryUrl: registryUrls.split(",")[0],
      registryUrls: registryUrls.split(","),
      directory,
      caFile,
      containerBootstrapServers,
      containerRegistryUrl: containerUrls?.split(",")[0] ?? null,
      clientProperties,
      clientOptions: async (user) => toClientOptions(await clientProperties(user), httpUrls),
      kafkaJsConfig: (user) => clientProperties(user).then(toKafkaJs),
      createTopic: async (name, partitions = 1, configs = {}) =>
        send("create-topic", name, partitions, ...pairsOf("configs", configs)),
      configureGroup: async (name, configs) =>
        send("configure-group", name, ...pairsOf("configs", configs)),
      reset: () => send("reset"),
      setUp: () => send("set-up"),
      failRequests: (api, error, count = 1) => send("fail-requests", api, error, count),
      delayRequests: (api, ms, count = 1) => send("delay-requests", api, ms, count),
      loseResponses: (api, count = 1) => send("lose-responses", api, count),
      pendingFailures: async () => Number(await query("pending-failures")),
      clearFailures: () => send("clear-failures"),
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

exports.environment = environment;
exports.executable = executable;
exports.start = start;
