// The command tree with its options and examples. Each action imports its implementation lazily, so
// `--help` loads only this file.

import { Command, Option } from "commander";
import type { RecoveryOptions, RecoveryResult } from "../base/recovery_report.ts";
import type { ConfigService } from "./config.ts";
import type { Target } from "./connect.ts";
import { devDirectory } from "./dev_socket.ts";
import { type Format, parseFormat } from "./terminal.ts";
import { addSchemaCommands } from "./schema/program.ts";

/** What the CLI needs from the rest of the executable. Supplied by main.ts. */
export interface CliDependencies {
  readonly version: string;
  /** Runs a node, and exits the process when it stops. */
  serve(options: {
    readonly configFile: string | null;
    readonly set: readonly string[];
  }): Promise<void>;
  configuration(): Promise<ConfigService>;
  readonly recover: (options: RecoveryOptions) => Promise<RecoveryResult>;
  /** The command line that runs this program, for spawning child processes. */
  readonly command: readonly string[];
}

interface Global extends Target {
  readonly output?: string;
}

function collect(value: string, before: readonly string[]): readonly string[] {
  return [...before, value];
}

function repeatable(flags: string, description: string): Option {
  return new Option(flags, description).default([], "none").argParser(collect);
}

function examples(command: Command, ...lines: readonly string[]): Command {
  return command.addHelpText("before", `Examples:\n${lines.map((line) => `  ${line}\n`).join("")}`);
}

function globals(command: Command): Global {
  return command.optsWithGlobals<Global>();
}

function format(command: Command): Format {
  return parseFormat(globals(command).output);
}

const http = [
  "--http <url>",
  "HTTP address of any node (PYRALOG_HTTP; default: port 8080 of the bootstrap host)",
] as const;
const yes = ["-y, --yes", "skip the confirmation prompt"] as const;
const positionHelp = "earliest, latest, offset:N, last:N, -5m or 2026-01-31T10:00:00Z";

/**
 * A program with only the `serve` command, because building the full tree would slow node startup.
 */
export function createServeProgram(dependencies: CliDependencies): Command {
  const program = new Command("pyralog")
    .description("A Kafka-compatible distributed log in a single executable.")
    .version(`pyralog ${dependencies.version}`, "-v, --version", "print the version")
    .option("-b, --bootstrap <addresses>", "bootstrap servers as host:port,... (PYRALOG_BOOTSTRAP)")
    .option("--profile <name>", "connection profile to use (PYRALOG_PROFILE)")
    .option("--tls", "connect with TLS, trusting the system's CAs")
    .option("--tls-ca <file>", "connect with TLS, trusting the CAs in this file")
    .option("--tls-cert <file>", "client certificate for mTLS")
    .option("--tls-key <file>", "private key of the client certificate")
    .option("--username <name>", "log in as this user (PYRALOG_USER)")
    .option("--password-file <file>", "file with the user's password (PYRALOG_PASSWORD)")
    .option("--sasl-mechanism <name>", "SCRAM-SHA-256 (default), SCRAM-SHA-512 or PLAIN")
    .option("--token-file <file>", "log in with the OIDC access token in this file (PYRALOG_TOKEN)")
    .option("-o, --output <format>", "table, wide, json or yaml")
    .configureHelp({ showGlobalOptions: true, sortSubcommands: false })
    .helpOption("-h, --help", "show help");
  examples(
    program,
    "pyralog                                    start a node on loopback, data in ./pyralog-data",
    "pyralog --config node.toml                 start a node from a configuration file",
    "pyralog topic create orders -p 3",
    "echo '{\"id\":1}' | pyralog produce orders -k c-42",
    "pyralog tail orders",
  );
  program.commandsGroup("Running nodes:");
  serve(program, dependencies);
  return program;
}

export function createProgram(dependencies: CliDependencies): Command {
  const program = createServeProgram(dependencies);
  dev(program, dependencies);
  initCluster(program);
  config(program, dependencies);
  recover(program, dependencies);
  program.commandsGroup("Records:");
  produce(program);
  consume(program);
  transfer(program);
  program.commandsGroup("Administration:");
  topic(program);
  group(program);
  txn(program);
  schema(program);
  acl(program);
  quota(program);
  user(program);
  cluster(program);
  health(program);
  bench(program);
  program.commandsGroup("Other:");
  profile(program);
  program
    .command("completion")
    .description("print a shell completion script")
    .argument("<shell>", "bash, zsh or fish")
    .action(async (shell: string) => (await import("./completion.ts")).printScript(shell));
  program.command("version").description("print the version");
  const help = program.createCommand("help").argument("[command]").helpGroup("Other:");
  program.addHelpCommand(help.description("show help for a command"));
  return program;
}

function serve(program: Command, dependencies: CliDependencies): void {
  const command = program
    .command("serve", { isDefault: true })
    .description("start a node (the default command)")
    .option("--config <file>", "read the configuration from FILE (TOML)")
    .addOption(
      repeatable("--set <section.key=value>", "override a setting from the file or environment"),
    )
    .option("--check-config", "validate the configuration and exit");
  command.action(async () => {
    const {
      config: file = null,
      set,
      checkConfig,
    } = command.opts<{
      config?: string;
      set: readonly string[];
      checkConfig?: boolean;
    }>();
    if (checkConfig !== true) return dependencies.serve({ configFile: file, set });
    (await import("./config.ts")).check(await dependencies.configuration(), file, { set });
  });
  examples(command, "pyralog serve --config node.toml --set server.bind_addr=127.0.0.1:9093");
}

function dev(program: Command, dependencies: CliDependencies): void {
  const parent = program
    .command("dev")
    .description("run a local development cluster")
    .option("--nodes <count>", "number of nodes (default: the existing cluster's size, or 1)")
    .option("--dir <path>", "data directory", devDirectory)
    .option("--fresh", "delete existing data first")
    .option("--demo", "run sample producers and consumers; a new cluster gets 3 nodes");
  examples(
    parent,
    "pyralog dev                 run one node until Ctrl-C",
    "pyralog dev --demo          watch sample traffic and a failover in the web console",
    "pyralog dev kill 1          from another terminal; then: pyralog dev start 1",
  );
  parent.action(async () =>
    (await import("./dev.ts")).dev(dependencies.command, dependencies.version, parent.opts()),
  );
  const dir = (): string => parent.opts<{ readonly dir: string }>().dir;
  const state = parent.command("status").description("show the state of each node");
  state.action(async () => (await import("./dev_control.ts")).status(dir(), format(state)));
  for (const [name, description] of [
    ["kill", "crash a node (SIGKILL)"],
    ["start", "restart a stopped or killed node"],
    ["pause", "suspend a node (SIGSTOP)"],
    ["resume", "resume a paused node"],
    ["stop", "gracefully stop a node, or the whole cluster"],
  ] as const) {
    const argument = name === "stop" ? "[node]" : "<node>";
    const command = parent.command(name).description(description).argument(argument, "node id");
    command.action(async (node: string | undefined) =>
      (await import("./dev_control.ts")).runAction(dir(), name, node),
    );
  }
  const isolate = parent
    .command("partition")
    .description("isolate a node with a simulated network partition")
    .argument("<node>", "node id")
    .option("--from <nodes>", "comma-separated node ids (default: all other nodes)");
  isolate.action(async (node: string) => {
    const { partition } = await import("./dev_control.ts");
    await partition(dir(), node, isolate.opts<{ from?: string }>().from);
  });
  const heal = parent.command("heal").description("remove all simulated network partitions");
  heal.action(async () => (await import("./dev_control.ts")).heal(dir()));
  const wipe = parent
    .command("clean")
    .description("delete the dev cluster's data")
    .option(...yes);
  wipe.action(async () => (await import("./dev.ts")).wipe(dir(), wipe.opts()));
}

function initCluster(program: Command): void {
  const command = program
    .command("init")
    .description("write the files for a new cluster; --tls adds certificates and an admin")
    .argument("[folder]", "where to write them", "pyralog-cluster")
    .option("--nodes <count>", "number of nodes on this machine's loopback (default: 1)")
    .option("--hosts <names>", "comma-separated host name or IP address of each node")
    .option("--san <names>", "further comma-separated names for every certificate")
    .option("--renew", "reissue the certificates with the folder's CA, and add any new nodes");
  command.action(async (folder: string) =>
    (await import("./init/init.ts")).init(folder, command.optsWithGlobals()),
  );
  examples(
    command,
    "pyralog init --tls --nodes 3",
    "pyralog init /opt/pyralog --tls --hosts a.example.com,b.example.com,c.example.com",
  );
}

function user(program: Command): void {
  const parent = program.command("user").description("manage users and their passwords");
  examples(
    parent,
    "pyralog user create alice > alice.password",
    "pyralog user set-password alice --password-stdin < new.password",
  );
  const list = parent.command("list").alias("ls").description("list users");
  list.action(async () => (await import("./user.ts")).list(globals(list), format(list)));
  for (const [kind, description] of [
    ["create", "create a user and print its generated password"],
    ["set-password", "replace a user's password and print the new one"],
  ] as const) {
    const command = parent
      .command(kind)
      .description(description)
      .argument("<name>")
      .option("--password-stdin", "read the password from standard input instead");
    command.action(async (name: string) =>
      (await import("./user.ts")).setPassword(
        globals(command),
        format(command),
        kind,
        name,
        command.opts(),
      ),
    );
  }
  const remove = parent
    .command("delete")
    .alias("rm")
    .description("delete a user and disconnect its clients")
    .argument("<name>")
    .option(...yes);
  remove.action(async (name: string) =>
    (await import("./user.ts")).remove(globals(remove), name, remove.opts()),
  );
}

function config(program: Command, dependencies: CliDependencies): void {
  const parent = program
    .command("config")
    .description("write, check and show a node's configuration");
  examples(
    parent,
    "pyralog config init node.toml",
    "pyralog config check node.toml",
    "pyralog config show node.toml --origin",
  );
  const init = parent
    .command("init")
    .description("write a documented configuration file")
    .argument("[file]", 'output file, or "-" for standard output', "node.toml")
    .option("--force", "overwrite an existing file");
  init.action(async (file: string) => {
    const { init: write } = await import("./config.ts");
    await write(await dependencies.configuration(), file, init.opts());
  });
  const check = parent
    .command("check")
    .description("validate a configuration")
    .argument("[file]", "TOML file (default: use only the environment and --set)")
    .addOption(repeatable("--set <section.key=value>", "override a setting"));
  check.action(async (file: string | undefined) => {
    const { check: validate } = await import("./config.ts");
    validate(
      await dependencies.configuration(),
      file ?? null,
      check.opts<{ set: readonly string[] }>(),
    );
  });
  parent
    .command("schema")
    .description("print the JSON schema of the file, for editors")
    .action(async () =>
      (await import("./config.ts")).showSchema(await dependencies.configuration()),
    );
  const show = parent
    .command("show")
    .description("show the effective configuration")
    .argument("[file]", "TOML file (default: use only the environment and --set)")
    .addOption(repeatable("--set <section.key=value>", "override a setting"))
    .option("--origin", "show the source of each value")
    .option("--changed", "show only values that are set explicitly");
  show.action(async (file: string | undefined) => {
    const { showConfig } = await import("./config.ts");
    const options = show.opts<{ set: readonly string[]; origin?: boolean; changed?: boolean }>();
    await showConfig(await dependencies.configuration(), format(show), file ?? null, options);
  });
}

function recover(program: Command, dependencies: CliDependencies): void {
  const command = program
    .command("recover")
    .description("form a new cluster from surviving data directories or a backup")
    .option("--config <file>", "the configuration of the new cluster's first node")
    .addOption(repeatable("--set <section.key=value>", "override a setting"))
    .addOption(repeatable("--from <directory>", "also read this data directory (repeatable)"))
    .option("--dry-run", "only show what would be lost")
    .option(...yes);
  command.action(async () =>
    (await import("./recover.ts")).recover(dependencies.recover, format(command), command.opts()),
  );
  examples(
    command,
    "pyralog recover --config node.toml --dry-run",
    "pyralog recover --config node.toml --from /backup/node-1",
  );
}

function produce(program: Command): void {
  const command = program
    .command("produce")
    .description("produce one record per argument or line of standard input")
    .argument("<topic>")
    .argument("[values...]", "record values (default: read standard input)")
    .option("-k, --key <key>", "key for all records")
    .option("-K, --delimiter <text>", "split each line into key and value at this delimiter")
    .addOption(repeatable("-H, --header <name=value>", "add a header to all records (repeatable)"))
    .option("-p, --partition <number>", "target partition (default: chosen by key)")
    .option("--timestamp <ms>", "timestamp in epoch milliseconds (default: now)")
    .option("--acks <level>", "all, leader or none", "all")
    .option("-z, --compression <codec>", "none, gzip or zstd", "none")
    .option("--schema <subject[:version]>", "encode JSON values with a registered schema")
    .option("--key-schema <subject[:version]>", "encode JSON keys with a registered schema")
    .option("--message <name>", "Protobuf message of the values (default: the first)")
    .option(...http)
    .option("-q, --quiet", "do not print the offsets");
  command.action(async (name: string, values: readonly string[]) => {
    const { produce: send } = await import("./produce.ts");
    await send(globals(command), format(command), name, values, command.opts());
  });
  examples(
    command,
    "echo '{\"id\":1}' | pyralog produce orders -k c-42",
    "pyralog produce orders hello world",
    "pyralog produce orders -K : < lines-of-key:value",
  );
}

function consume(program: Command): void {
  const command = program
    .command("consume")
    .description("print records up to the end of a topic")
    .argument("<topics...>", "TOPIC or TOPIC/PARTITION")
    .option("--from <position>", positionHelp, "earliest")
    .option("-g, --group <name>", "join this consumer group and resume at its committed offsets")
    .option("-f, --follow", "keep waiting for new records");
  const tail = program
    .command("tail")
    .description("print the latest records and wait for new ones")
    .argument("<topics...>")
    .option("--from <position>", positionHelp, "last:10");
  for (const each of [command, tail]) {
    each
      .option("-p, --partition <number>", "read only this partition")
      .option("-n, --number <count>", "exit after this many records")
      .option(
        "--format <text>",
        "%t topic, %p partition, %o offset, %k key, %s value, %T time, %h headers",
      )
      .addOption(
        new Option(
          "--isolation <level>",
          "read_committed hides open and aborted transactions",
        ).choices(["read_uncommitted", "read_committed"]),
      )
      .option("--decode", "decode keys and values that have a schema ID to JSON")
      .option(...http)
      .option("--raw", "print only the raw values, one per line");
    each.action(async (topics: readonly string[]) => {
      const { consume: read } = await import("./consume.ts");
      const follow = each === tail ? { follow: true } : {};
      await read(globals(each), format(each), topics, { ...each.opts(), ...follow });
    });
  }
  examples(
    command,
    "pyralog consume orders --from -1h -o json",
    "pyralog consume orders --raw -n 10",
    "pyralog consume orders -g billing -f",
  );
  examples(tail, "pyralog tail orders", "pyralog tail orders clicks --from latest");
}

function transfer(program: Command): void {
  const exportCommand = program
    .command("export")
    .description("export a topic's committed records as NDJSON")
    .argument("<topic>")
    .option("--from <position>", positionHelp, "earliest")
    .option("-p, --partition <number>", "export only this partition")
    .option("--file <path>", "output file (default: standard output)");
  exportCommand.action(async (name: string) => {
    const { exportTopic } = await import("./transfer.ts");
    await exportTopic(globals(exportCommand), name, exportCommand.opts());
  });
  examples(
    exportCommand,
    "pyralog export orders > orders.ndjson",
    'output: {"topic":"orders","partition":1,"offset":0,"timestamp":1700000000123,"key":"k","value":"v"}',
  );
  const importCommand = program
    .command("import")
    .description("import NDJSON records written by export or the HTTP API")
    .argument("<topic>")
    .argument("[file]", "input file (default: standard input)")
    .option("-z, --compression <codec>", "none, gzip or zstd", "none")
    .option("--keep-partitions", "keep each record's partition instead of partitioning by key");
  importCommand.action(async (name: string, file: string | undefined) => {
    const { importTopic } = await import("./transfer.ts");
    await importTopic(globals(importCommand), name, file, importCommand.opts());
  });
  examples(
    importCommand,
    "pyralog import orders orders.ndjson",
    "zcat all.gz | pyralog import orders",
  );
}

function topic(program: Command): void {
  const parent = program
    .command("topic")
    .description("manage topics, partitions and topic configs");
  examples(
    parent,
    "pyralog topic create orders -p 3 -c retention.ms=86400000",
    "pyralog topic describe orders",
    "pyralog topic config orders --set cleanup.policy=compact",
  );
  const list = parent
    .command("list")
    .alias("ls")
    .description("list topics")
    .option("--internal", "include internal topics");
  list.action(async () =>
    (await import("./topic.ts")).list(globals(list), format(list), list.opts()),
  );
  const create = parent
    .command("create")
    .description("create topics")
    .argument("<names...>")
    .option("-p, --partitions <count>", "number of partitions (default: the cluster's)")
    .option("-r, --replicas <count>", "replication factor (default: the cluster's)")
    .addOption(repeatable("-c, --config <name=value>", "topic config (repeatable)"))
    .option("--if-not-exists", "skip topics that already exist")
    .option("--dry-run", "validate without creating");
  create.action(async (names: readonly string[]) =>
    (await import("./topic.ts")).create(globals(create), format(create), names, create.opts()),
  );
  const describe = parent
    .command("describe")
    .description("show a topic's partitions, leaders and offsets")
    .argument("<topic>");
  describe.action(async (name: string) =>
    (await import("./topic.ts")).describe(globals(describe), format(describe), name),
  );
  const settings = parent
    .command("config")
    .description("show or alter a topic's configs")
    .argument("<topic>")
    .addOption(repeatable("--set <name=value>", "set a config (repeatable)"))
    .addOption(repeatable("--unset <name>", "reset a config to its default (repeatable)"))
    .option("--all", "after a change, show all configs");
  settings.action(async (name: string) =>
    (await import("./topic.ts")).config(globals(settings), format(settings), name, settings.opts()),
  );
  topicDataCommands(parent);
}

/** The subcommands that add, move or delete data. */
function topicDataCommands(parent: Command): void {
  const grow = parent
    .command("add-partitions")
    .description("increase a topic's partition count")
    .argument("<topic>")
    .argument("<count>", "new total number of partitions");
  grow.action(async (name: string, count: string) =>
    (await import("./topic.ts")).addPartitions(globals(grow), name, count),
  );
  const move = parent
    .command("move")
    .description("reassign a partition to other nodes")
    .argument("<topic/partition>")
    .requiredOption("--to <nodes>", "comma-separated replica node ids, preferred leader first")
    .option(...yes);
  move.action(async (target: string) =>
    (await import("./topic.ts")).move(globals(move), target, move.opts()),
  );
  examples(move, "pyralog topic move orders/0 --to 1,2,3");
  const replicas = parent
    .command("set-replicas")
    .description("change a topic's replication factor")
    .argument("<topic>")
    .argument("<count>", "the new replication factor")
    .option("--no-wait", "return before the records are copied")
    .option(...http)
    .option(...yes);
  replicas.action(async (name: string, count: string) =>
    (await import("./rebalance.ts")).setReplicas(globals(replicas), name, count, replicas.opts()),
  );
  const trim = parent
    .command("trim")
    .description("delete records before an offset")
    .argument("<topic>")
    .option("-p, --partition <number>", "trim only this partition")
    .requiredOption("--before <offset>", 'first offset to keep, or "end"')
    .option(...yes);
  trim.action(async (name: string) =>
    (await import("./topic.ts")).trim(globals(trim), format(trim), name, trim.opts()),
  );
  const remove = parent
    .command("delete")
    .alias("rm")
    .description("delete topics and their records")
    .argument("<topics...>")
    .option("--if-exists", "skip topics that do not exist")
    .option(...yes);
  remove.action(async (names: readonly string[]) =>
    (await import("./topic.ts")).remove(globals(remove), names, remove.opts()),
  );
}

function group(program: Command): void {
  const parent = program.command("group").description("manage consumer groups");
  examples(parent, "pyralog group list", "pyralog group describe billing");
  const list = parent.command("list").alias("ls").description("list groups with their lag");
  list.action(async () => (await import("./group.ts")).list(globals(list), format(list)));
  const describe = parent
    .command("describe")
    .alias("lag")
    .description("show a group's members, offsets and lag")
    .argument("<group>");
  describe.action(async (name: string) =>
    (await import("./group.ts")).describe(globals(describe), format(describe), name),
  );
  const reset = parent
    .command("reset")
    .description("reset the committed offsets of an empty group")
    .argument("<group>")
    .addOption(repeatable("--topic <topic>", "TOPIC or TOPIC/PARTITION (repeatable)"))
    .requiredOption("--to <position>", positionHelp)
    .option("--dry-run", "only show what would change");
  reset.action(async (name: string) =>
    (await import("./group.ts")).reset(globals(reset), format(reset), name, reset.opts()),
  );
  examples(
    reset,
    "pyralog group reset billing --topic orders --to earliest --dry-run",
    "pyralog group reset billing --topic orders/0 --to offset:1234",
  );
  const remove = parent
    .command("delete")
    .alias("rm")
    .description("delete empty groups")
    .argument("<groups...>")
    .option(...yes);
  remove.action(async (names: readonly string[]) =>
    (await import("./group.ts")).remove(globals(remove), names, remove.opts()),
  );
}

function acl(program: Command): void {
  const parent = program.command("acl").description("grant and revoke access");
  examples(
    parent,
    "pyralog acl add alice --consumer --topic orders --group billing",
    "pyralog acl add bob --operation read,write --topic 'logs.*'",
    "pyralog acl list --topic orders",
    "pyralog acl delete alice",
  );
  const subcommand = (name: string, user: string, description: string): Command =>
    parent
      .command(name)
      .description(description)
      .argument(user, "user name, or * for all users")
      .addOption(repeatable("--topic <name>", "a topic, PREFIX* or *"))
      .addOption(repeatable("--group <name>", "a group, PREFIX* or *"))
      .addOption(repeatable("--transactional-id <name>", "a transactional id, PREFIX* or *"))
      .option("--cluster", "the cluster")
      .addOption(
        repeatable(
          "--operation <names>",
          "read, write, create, delete, alter, describe, describe-configs, alter-configs or all",
        ),
      )
      .option("--producer", "the operations that a producer needs")
      .option("--consumer", "the operations that a consumer needs")
      .option("--host <address>", "the client's IP address or CIDR range")
      .option("--deny", "Deny ACLs, which override any Allow");
  const add = subcommand("add", "<user>", "allow or deny operations on resources").alias("create");
  add.action(async (user: string) =>
    (await import("./acl.ts")).add(globals(add), format(add), user, add.opts()),
  );
  const list = subcommand(
    "list",
    "[user]",
    "list ACLs, including matching prefixes and wildcards",
  ).alias("ls");
  list.action(async (user?: string) =>
    (await import("./acl.ts")).list(globals(list), format(list), user, list.opts()),
  );
  const remove = subcommand("delete", "[user]", "delete the ACLs of a user or a resource")
    .alias("rm")
    .option(...yes);
  remove.action(async (user?: string) =>
    (await import("./acl.ts")).remove(globals(remove), format(remove), user, remove.opts()),
  );
}

function quota(program: Command): void {
  const parent = program
    .command("quota")
    .description("limit the throughput of clients on each node");
  examples(
    parent,
    "pyralog quota set user=alice --produce 10MiB --fetch 50MiB",
    "pyralog quota set 'ip=*' --connections 20",
    "pyralog quota delete user=alice",
  );
  const entity = [
    "<entity...>",
    "user=NAME, client-id=NAME, both, or ip=ADDRESS; * is the default",
  ] as const;
  const set = parent
    .command("set")
    .description('set quotas, or remove one with the value "none"')
    .argument(...entity)
    .option("--produce <bytes>", "bytes per second (producer_byte_rate)")
    .option("--fetch <bytes>", "bytes per second (consumer_byte_rate)")
    .option("--request <percent>", "share of the data thread (request_percentage)")
    .option("--connections <count>", "new connections per second (connection_creation_rate)");
  set.action(async (words: string[]) =>
    (await import("./quota.ts")).set(globals(set), words, set.opts()),
  );
  const list = parent.command("list").alias("ls").description("list quotas");
  list.action(async () => (await import("./quota.ts")).list(globals(list), format(list)));
  const remove = parent
    .command("delete")
    .alias("rm")
    .description("delete all quotas of an entity")
    .argument(...entity);
  remove.action(async (words: string[]) =>
    (await import("./quota.ts")).remove(globals(remove), words),
  );
}

function txn(program: Command): void {
  const parent = program.command("txn").description("inspect and abort transactions");
  examples(
    parent,
    "pyralog txn list",
    "pyralog txn describe billing-1",
    "pyralog txn list --hanging",
  );
  const list = parent
    .command("list")
    .alias("ls")
    .description("list transactional ids and their states")
    .option("--hanging [topic]", "list open transactions that no coordinator will end");
  list.action(async () =>
    (await import("./txn.ts")).list(globals(list), format(list), list.opts()),
  );
  const describe = parent
    .command("describe")
    .description("show a transaction's producer, start time and partitions")
    .argument("<id>", "transactional id");
  describe.action(async (id: string) =>
    (await import("./txn.ts")).describe(globals(describe), format(describe), id),
  );
  const abort = parent
    .command("abort")
    .description("abort an ongoing transaction and fence its producer")
    .argument("[id]", "transactional id")
    .option("--hanging <topic>", "abort the hanging transactions of TOPIC or TOPIC/PARTITION")
    .option(...yes);
  abort.action(async (id: string | undefined) =>
    (await import("./txn.ts")).abort(globals(abort), id, abort.opts()),
  );
  examples(abort, "pyralog txn abort billing-1", "pyralog txn abort --hanging orders/0");
}

function schema(program: Command): void {
  const parent = program
    .command("schema")
    .description("manage the schema registry")
    .option(...http);
  examples(
    parent,
    "pyralog schema create orders-value order.avsc",
    "pyralog schema level orders-value --set FULL",
    "pyralog schema import http://old-registry:8081",
  );
  addSchemaCommands(parent);
}

function cluster(program: Command): void {
  const parent = program
    .command("cluster")
    .description("list, rebalance, stop, drain and remove nodes")
    .option(...http);
  examples(parent, "pyralog cluster", "pyralog cluster drain 3");
  parent.addHelpText(
    "after",
    "\nColumns:\n" +
      "  LEADERS   partitions that the node leads\n" +
      "  ASSIGNED  partitions whose new records are replicated to the node\n" +
      "  REPLICAS  partitions with any records on the node; at 0 it is safe to remove",
  );
  parent.action(async () => (await import("./cluster.ts")).nodes(globals(parent), format(parent)));
  for (const [kind, description] of [
    ["drain", "move all replicas off a node before removing it"],
    ["undrain", "allow partitions on a drained node again"],
  ] as const) {
    const command = parent.command(kind).description(description).argument("<node>", "node id");
    command.action(async (node: string) =>
      (await import("./cluster.ts")).drain(globals(command), format(command), kind, node),
    );
  }
  const remove = parent
    .command("remove")
    .description("unregister a drained and permanently stopped node")
    .argument("<node>", "node id")
    .option("--force", "remove it even if this loses the last replica of some records")
    .option(...yes);
  remove.action(async (node: string) =>
    (await import("./cluster.ts")).remove(globals(remove), format(remove), node, remove.opts()),
  );
  upgrade(parent);
  rebalance(parent);
  restart(parent);
  const explain = program
    .command("explain")
    .description("show which nodes store a record, and why")
    .argument("<topic/partition@offset>")
    .option(...http);
  explain.action(async (target: string) =>
    (await import("./cluster.ts")).explain(globals(explain), format(explain), target),
  );
  examples(explain, "pyralog explain orders/0@42");
  const restore = program
    .command("restore")
    .description("fill a new cluster from the bucket of a lost one")
    .option("--from <cluster-id>", "the old cluster, if the bucket has several")
    .option("--snapshot <index>", "an older metadata snapshot")
    .option("--replication-factor <n>", "give topics at most N replicas")
    .option("--allow-missing", "continue if objects are missing")
    .option("--dry-run", "check the bucket and report, but change nothing")
    .option(...http);
  restore.action(async () =>
    (await import("./restore.ts")).restore(globals(restore), format(restore), restore.opts()),
  );
  examples(restore, "pyralog restore --dry-run", "pyralog restore");
}

function upgrade(cluster: Command): void {
  const parent = cluster.command("upgrade").description("check and finalize a rolling upgrade");
  examples(parent, "pyralog cluster upgrade status", "pyralog cluster upgrade finalize");
  const status = parent.command("status").description("show versions and feature levels");
  status.action(async () => (await import("./upgrade.ts")).status(globals(status), format(status)));
  const finalize = parent
    .command("finalize")
    .description("enable the new version's formats, which rules out a rollback")
    .option("--dry-run", "only check that every node supports them")
    .option(...yes);
  finalize.action(async () =>
    (await import("./upgrade.ts")).finalize(globals(finalize), format(finalize), finalize.opts()),
  );
}

function rebalance(cluster: Command): void {
  const parent = cluster
    .command("rebalance")
    .description("even out leaders and bytes across the nodes")
    .option("--dry-run", "show the plan without moving anything")
    .option("--no-wait", "return once the rebalance has started");
  parent.action(async () =>
    (await import("./rebalance.ts")).start(globals(parent), format(parent), parent.opts()),
  );
  for (const [name, method, description] of [
    ["status", "GET", "show the progress of the latest rebalance"],
    ["cancel", "DELETE", "stop the rebalance and revert unfinished moves"],
  ] as const) {
    const command = parent.command(name).description(description);
    command.action(async () =>
      (await import("./rebalance.ts")).status(globals(command), format(command), method),
    );
  }
}

function restart(cluster: Command): void {
  const check = cluster
    .command("restart-check")
    .description("check whether a node can stop without breaking a quorum")
    .argument("<node>", "node id")
    .option("--wait <duration>", "wait this long for it to become safe");
  check.action(async (node: string) =>
    (await import("./restart.ts")).restartCheck(globals(check), format(check), node, check.opts()),
  );
  const shutdown = cluster
    .command("shutdown")
    .description("transfer a node's leaderships and stop it")
    .argument("<node>", "node id")
    .option("--force", "stop it even if partitions become unavailable");
  shutdown.action(async (node: string) =>
    (await import("./restart.ts")).shutdown(globals(shutdown), node, shutdown.opts()),
  );
}

function health(program: Command): void {
  const state = program
    .command("health")
    .description("check the controller, disks and replicas, and show repair progress");
  state.option("--node", "only check that the node responds (for liveness probes)");
  state.action(async ({ node }: { readonly node?: boolean }) => {
    const { health, nodeHealth } = await import("./health.ts");
    return node === true ? nodeHealth(globals(state)) : health(globals(state), format(state));
  });
  const doctor = program
    .command("doctor")
    .description("diagnose connectivity, disk and file limit problems")
    .option("--data-dir <path>", "local data directory to check", ".");
  doctor.action(async () =>
    (await import("./health.ts")).doctor(globals(doctor), format(doctor), doctor.opts()),
  );
}

function bench(program: Command): void {
  const command = program
    .command("bench")
    .description("measure produce throughput and latency")
    .argument("[topic]", "topic to use (default: a temporary one)")
    .option("--size <bytes>", "record size", "100B")
    .option("-d, --duration <time>", "how long to run", "10s")
    .option("-p, --partitions <count>", "partition count if the topic is created", "6")
    .option("--acks <level>", "all, leader or none", "all")
    .option("-z, --compression <codec>", "none, gzip or zstd", "none")
    .option("--rate <count>", "records per second (default: unlimited)")
    .option("--in-flight <count>", "maximum unacknowledged records", "10000")
    .option("--keep", "keep the created topic");
  command.action(async (name: string | undefined) =>
    (await import("./bench.ts")).bench(globals(command), format(command), name, command.opts()),
  );
  examples(command, "pyralog bench --size 1KiB --duration 10s", "pyralog bench clicks --rate 1000");
}

function profile(program: Command): void {
  const parent = program.command("profile").description("manage connection profiles");
  examples(
    parent,
    "pyralog profile create prod -b node1:9092,node2:9092",
    "pyralog profile use prod",
  );
  const list = parent.command("list").alias("ls").description("list profiles");
  list.action(async () => (await import("./profiles.ts")).list(format(list)));
  const create = parent
    .command("create")
    .description("save -b and the TLS and login options as a profile, and select it")
    .option("--http <urls>", "comma-separated addresses of the HTTP API")
    .argument("<name>");
  create.action(async (name: string) =>
    (await import("./profiles.ts")).create(name, globals(create)),
  );
  parent
    .command("use")
    .description("select a profile")
    .argument("<profile>")
    .action(async (name: string) => (await import("./profiles.ts")).use(name));
  parent
    .command("delete")
    .alias("rm")
    .description("delete a profile")
    .argument("<profile>")
    .action(async (name: string) => (await import("./profiles.ts")).remove(name));
  parent
    .command("current")
    .description("print the selected profile")
    .action(async () => (await import("./profiles.ts")).current());
}
