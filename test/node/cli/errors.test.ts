// Each failing command must exit with its documented code, print the cause and a next step to
// standard error, and print nothing to standard output.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { Server } from "../../harness/servers/server.ts";

const folder = scratchDir("cli-wrong");
const web = Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: () => new Response() });
let server: Server;

beforeAll(async () => {
  server = await Server.start({ node: { "server.http_addr": "off" } });
  await cli(["topic", "create", "orders", "-p", "2", "-b", server.address]);
  await cli(["topic", "create", "small", "-c", "max.message.bytes=1000", "-b", server.address]);
  await Bun.write(join(folder, "bad.toml"), '[server]\nbind_addr = "127.0.0.1:0\n');
  await Bun.write(join(folder, "unknown.toml"), "[server]\nnode_id = 1\nbind_adr = 2\n");
  await Bun.write(join(folder, "open.toml"), '[server]\nbind_addr = "0.0.0.0:0"\n');
  await Bun.write(join(folder, "lines.ndjson"), '{"value":"one"}\n{"value":\n');
  await Bun.write(join(folder, "member.ndjson"), '{"valeu":"one"}\n');
});

afterAll(async () => {
  await Promise.all([server.dispose(), web.stop(true)]);
  removeScratchDir(folder);
});

interface FailureCase {
  readonly name: string;
  readonly args: () => readonly string[];
  readonly code: number;
  readonly messages: readonly (string | RegExp)[];
  readonly input?: string;
}

const bootstrap = (): readonly string[] => ["-b", server.address];
const file = (name: string): string => join(folder, name);

const cases: readonly FailureCase[] = [
  {
    name: "TOML that does not parse",
    args: () => ["--config", file("bad.toml")],
    code: 2,
    messages: [/bad\.toml:2:\d+:/],
  },
  {
    name: "an unknown key, in a check",
    args: () => ["config", "check", file("unknown.toml")],
    code: 2,
    messages: [/unknown\.toml:3:1:/, 'did you mean "server.bind_addr"?'],
  },
  {
    name: "a missing configuration file",
    args: () => ["config", "check", file("none.toml")],
    code: 2,
    messages: ["there is no such file"],
  },
  {
    name: "a port that is taken",
    args: () => [
      ...["serve", "--set", `server.bind_addr=${server.address}`],
      ...["--set", `server.data_dir=${file("data")}`],
    ],
    code: 14,
    messages: [/port|address/i],
  },
  {
    name: "a data directory that is in use",
    args: () => [
      ...["--set", "server.bind_addr=127.0.0.1:0", "--set", "server.http_addr=off"],
      ...["--set", `server.data_dir=${server.dataDir}`],
    ],
    code: 10,
    messages: ["is in use by process"],
  },
  {
    name: "a node without an HTTP API",
    args: () => ["cluster", ...bootstrap()],
    code: 5,
    messages: ["no node advertises an HTTP address", "set PYRALOG_HTTP"],
  },
  {
    name: "a mirror source that is an HTTP port",
    args: () => ["mirror", "check", "--from", `127.0.0.1:${web.port}`, ...bootstrap()],
    code: 5,
    messages: [/^pyralog: --from 127\S+ .* it is an HTTP port\n  next: use the Kafka port/],
  },
  ...[["check", "orders"], ["verify", "orders"], ["orders"]].map((words) => ({
    name: `a topic as the argument of mirror ${words[0]}`,
    args: () => ["mirror", ...words, "--from", server.address],
    code: 2,
    messages: ["use --topics orders"],
  })),
  {
    name: "an address beyond loopback without TLS",
    args: () => ["serve", "--config", file("open.toml")],
    code: 2,
    messages: ["is open to anyone on the network", "insecure_listeners"],
  },
  {
    name: "producing to an unknown topic",
    args: () => ["produce", "order", "x", ...bootstrap()],
    code: 3,
    messages: ['unknown topic "order". Did you mean "orders"?', "pyralog topic create order"],
  },
  {
    name: "consuming an unknown topic",
    args: () => ["consume", "order", ...bootstrap()],
    code: 3,
    messages: ['Did you mean "orders"?', "next: list the topics: pyralog topic list"],
  },
  {
    name: "deleting an unknown topic",
    args: () => ["topic", "delete", "nope", "--yes", ...bootstrap()],
    code: 3,
    messages: ['unknown topic "nope"', "next: list the topics: pyralog topic list"],
  },
  {
    name: "an unknown partition",
    args: () => ["produce", "orders", "-p", "7", "x", ...bootstrap()],
    code: 3,
    messages: ["has partitions 0 to 1, not 7", "pyralog topic describe orders"],
  },
  {
    name: "a record that is too large",
    args: () => ["produce", "small", "y".repeat(3000), ...bootstrap()],
    code: 4,
    messages: ["MESSAGE_TOO_LARGE", "max.message.bytes"],
  },
  {
    name: "creating an existing topic",
    args: () => ["topic", "create", "orders", ...bootstrap()],
    code: 4,
    messages: ["TOPIC_ALREADY_EXISTS", "pyralog topic describe"],
  },
  {
    name: "an invalid topic name",
    args: () => ["topic", "create", "a/b", ...bootstrap()],
    code: 4,
    messages: ["INVALID_TOPIC_EXCEPTION", "at most 249"],
  },
  {
    name: "an unknown config",
    args: () => ["topic", "config", "orders", "--set", "retention.byte=1", ...bootstrap()],
    code: 4,
    messages: ["INVALID_CONFIG", 'did you mean "retention.bytes"?', "pyralog topic config"],
  },
  {
    name: "no node",
    args: () => ["topic", "list", "-b", "127.0.0.1:1"],
    code: 5,
    messages: ["127.0.0.1:1: connection refused", "pyralog doctor"],
  },
  {
    name: "TLS to a node without it",
    args: () => ["topic", "list", "--tls", ...bootstrap()],
    code: 5,
    messages: ["it may not use TLS", "remove --tls and --tls-ca"],
  },
  {
    name: "a missing CA file",
    args: () => ["topic", "list", "--tls-ca", file("none.pem"), ...bootstrap()],
    code: 1,
    messages: ["no such file", "none.pem"],
  },
  {
    name: "a malformed address",
    args: () => ["topic", "list", "-b", "a b"],
    code: 2,
    messages: ["host:port"],
  },
  {
    name: "an unknown command",
    args: () => ["topci", "list"],
    code: 2,
    messages: ['unknown command "topci"; did you mean "topic"?'],
  },
  {
    name: "an unknown argument",
    args: () => ["topic", "list", "--intern", ...bootstrap()],
    code: 2,
    messages: ['unknown argument "--intern"', "--internal", "pyralog topic list --help"],
  },
  {
    name: "a parent's option before a subcommand that ignores it",
    args: () => ["cluster", "rebalance", "--dry-run", "cancel", ...bootstrap()],
    code: 2,
    messages: ['--dry-run applies to "pyralog cluster rebalance", not to', "cancel --help"],
  },
  {
    name: "a parent's option after a subcommand that ignores it",
    args: () => ["dev", "start", "1", "--fresh", "--dir", file("dev")],
    code: 2,
    messages: ['--fresh applies to "pyralog dev", not to "pyralog dev start"'],
  },
  {
    name: "a missing argument",
    args: () => ["produce"],
    code: 2,
    messages: ["topic", "pyralog produce --help"],
  },
  {
    name: "a deletion without a terminal",
    args: () => ["topic", "delete", "orders", ...bootstrap()],
    code: 2,
    messages: ["[127.0.0.1:", "Cannot prompt without a terminal", "--yes"],
  },
  {
    name: "reducing the partition count",
    args: () => ["topic", "add-partitions", "orders", "1", ...bootstrap()],
    code: 2,
    messages: [
      "has 2 partitions; the new count must be higher",
      "pyralog topic add-partitions orders 3",
    ],
  },
  {
    name: "a move without a partition",
    args: () => ["topic", "move", "orders", "--to", "1", ...bootstrap()],
    code: 2,
    messages: ['expected TOPIC/PARTITION, got "orders"', "pyralog topic move orders/0"],
  },
  {
    name: "a move to an unknown node",
    args: () => ["topic", "move", "orders/0", "--to", "9", ...bootstrap()],
    code: 4,
    messages: ["INVALID_REPLICA_ASSIGNMENT", "pyralog cluster"],
  },
  {
    name: "a reset without a topic",
    args: () => ["group", "reset", "g", "--to", "earliest", ...bootstrap()],
    code: 2,
    messages: ["--topic TOPIC or TOPIC/PARTITION"],
  },
  {
    name: "a reset to an invalid position",
    args: () => ["group", "reset", "g", "--topic", "orders", "--to", "now", ...bootstrap()],
    code: 2,
    messages: ['invalid --to value "now"', "offset:1234"],
  },
  {
    name: "importing invalid JSON",
    args: () => ["import", "orders", file("lines.ndjson"), ...bootstrap()],
    code: 1,
    messages: [/lines\.ndjson:2: malformed JSON/],
  },
  {
    name: "importing an unknown field",
    args: () => ["import", "orders", file("member.ndjson"), ...bootstrap()],
    code: 1,
    messages: [/member\.ndjson:1: unknown field "valeu"/],
  },
  {
    name: "importing a missing file",
    args: () => ["import", "orders", file("none.ndjson"), ...bootstrap()],
    code: 3,
    messages: ["none.ndjson does not exist"],
  },
  {
    name: "a line without the delimiter",
    args: () => ["produce", "orders", "-K", ":", ...bootstrap()],
    input: "a:b\nc\n",
    code: 1,
    messages: ['line 2 has no ":"'],
  },
  {
    name: "an unknown output format",
    args: () => ["topic", "list", "-o", "xml", ...bootstrap()],
    code: 2,
    messages: ["table, wide, json, yaml"],
  },
  {
    name: "an invalid start position",
    args: () => ["consume", "orders", "--from", "yesterdy", ...bootstrap()],
    code: 2,
    messages: ["--from", "earliest"],
  },
  {
    name: "a start position that Date.parse would accept",
    args: () => ["export", "orders", "--from", "latest:10", ...bootstrap()],
    code: 2,
    messages: ['invalid --from value "latest:10"', "offset:1234, last:10"],
  },
  {
    name: "an unknown format specifier",
    args: () => ["consume", "orders", "--format", "%o %q\\n", ...bootstrap()],
    code: 2,
    messages: ['unknown --format specifier "%q"', "use one of %t, %p, %o, %k, %s, %T, %h, %%"],
  },
  {
    name: "a shell without completion",
    args: () => ["completion", "csh"],
    code: 2,
    messages: ["bash, zsh, fish"],
  },
];

for (const { name, args, code, messages, input } of cases) {
  test(`cli: a failure reports its cause and next step (${name})`, async () => {
    const run = await cli(args(), input === undefined ? {} : { input });
    for (const each of messages) {
      if (typeof each === "string") expect(run.err).toContain(each);
      else expect(run.err).toMatch(each);
    }
    expect(run.code).toBe(code);
    expect(run.err).not.toContain("    at ");
    const partial = name === "a line without the delimiter";
    expect(run.out).toMatch(partial ? /^(orders\/.*\n)?$/ : /^$/);
  });
}
