// The commands that configure, start and recover nodes.

import type { Command } from "commander";
import { devDirectory } from "../dev/control_client.ts";
import { type CliDependencies, examples, format, repeatable, yes } from "./options.ts";

export function addServe(program: Command, dependencies: CliDependencies): void {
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
    (await import("../config.ts")).check(await dependencies.configuration(), file, { set });
  });
  examples(command, "pyralog serve --config node.toml --set server.bind_addr=127.0.0.1:9093");
}

/** The options of `dev` and `test-cluster`, which also give the global --tls their own meaning. */
function addClusterOptions(command: Command): void {
  command
    .option("--port <port>", "Kafka port of node 1; further nodes take the next ports")
    .option(
      "--container-host <name>",
      "also listen on all interfaces, and advertise this host there",
    )
    .option("--tls", "serve TLS, with a generated certificate authority")
    .addOption(repeatable("--user <name=password>", "require logins, and create this user"))
    .addOption(repeatable("--acl <arguments>", 'enforce ACLs, and add these as "acl add" does'))
    .addOption(repeatable("--topic <topic>", 'create "NAME [PARTITIONS] [CONFIG=VALUE]..."'))
    .addOption(repeatable("--group <group>", 'configure "NAME CONFIG=VALUE..."'))
    .addOption(repeatable("--set <name=value>", "override a setting or Kafka broker config"));
}

export function addDev(program: Command, dependencies: CliDependencies): void {
  const parent = program
    .command("dev")
    .description("run a local development cluster")
    .option("--nodes <count>", "number of nodes (default: the existing cluster's size, or 1)")
    .option("--dir <path>", "data directory", devDirectory)
    .option("--fresh", "delete existing data first")
    .option("--demo", "run sample producers and consumers; a new cluster gets 3 nodes");
  addClusterOptions(parent);
  examples(
    parent,
    "pyralog dev                 run one node until Ctrl-C",
    "pyralog dev --demo          watch sample traffic and a failover in the web console",
    "pyralog dev kill 1          from another terminal; then: pyralog dev start 1",
  );
  parent.action(async () =>
    (await import("../dev/dev.ts")).dev(
      dependencies.command,
      dependencies.version,
      parent.optsWithGlobals(),
    ),
  );
  const dir = (): string => parent.opts<{ readonly dir: string }>().dir;
  const state = parent.command("status").description("show the state of each node");
  state.action(async () => (await import("../dev/control.ts")).status(dir(), format(state)));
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
      (await import("../dev/control.ts")).runAction(dir(), name, node),
    );
  }
  const isolate = parent
    .command("partition")
    .description("isolate a node with a simulated network partition")
    .argument("<node>", "node id")
    .option("--from <nodes>", "comma-separated node ids (default: all other nodes)");
  isolate.action(async (node: string) => {
    const { partition } = await import("../dev/control.ts");
    await partition(dir(), node, isolate.opts<{ from?: string }>().from);
  });
  const heal = parent.command("heal").description("remove all simulated network partitions");
  heal.action(async () => (await import("../dev/control.ts")).heal(dir()));
  const wipe = parent
    .command("clean")
    .description("delete the dev cluster's data")
    .option(...yes);
  wipe.action(async () => (await import("../dev/dev.ts")).wipe(dir(), wipe.opts()));
}

export function addTestCluster(program: Command, dependencies: CliDependencies): void {
  const command = program
    .command("test-cluster")
    .description("run a temporary cluster for a test, until standard input closes")
    .option("--nodes <count>", "number of nodes", "1");
  addClusterOptions(command);
  command.action(async () =>
    (await import("../dev/test_cluster.ts")).testCluster(
      dependencies.command,
      command.optsWithGlobals(),
    ),
  );
  examples(
    command,
    "pyralog test-cluster --nodes 3    then type: create-topic orders 3, or: kill 2",
  );
}

export function addInit(program: Command): void {
  const command = program
    .command("init")
    .description("write the files for a new cluster; --tls adds certificates and an admin")
    .argument("[folder]", "where to write them", "pyralog-cluster")
    .option("--nodes <count>", "number of nodes on this machine's loopback (default: 1)")
    .option("--hosts <names>", "comma-separated host name or IP address of each node")
    .option("--san <names>", "further comma-separated names for every certificate")
    .option("--renew", "reissue the certificates with the folder's CA, and add any new nodes");
  command.action(async (folder: string) =>
    (await import("../init/init.ts")).init(folder, command.optsWithGlobals()),
  );
  examples(
    command,
    "pyralog init --tls --nodes 3",
    "pyralog init prod --tls --hosts a.example.com,b.example.com,c.example.com",
  );
}

export function addConfig(program: Command, dependencies: CliDependencies): void {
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
    const { init: write } = await import("../config.ts");
    await write(await dependencies.configuration(), file, init.opts());
  });
  parent
    .command("convert")
    .description("print a Kafka broker's server.properties as node.toml")
    .argument("<file>")
    .action(async (file: string) =>
      (await import("../config.ts")).convert(await dependencies.configuration(), file),
    );
  const check = parent
    .command("check")
    .description("validate a configuration")
    .argument("[file]", "TOML file (default: use only the environment and --set)")
    .addOption(repeatable("--set <section.key=value>", "override a setting"));
  check.action(async (file: string | undefined) => {
    const { check: validate } = await import("../config.ts");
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
      (await import("../config.ts")).showSchema(await dependencies.configuration()),
    );
  const show = parent
    .command("show")
    .description("show the effective configuration")
    .argument("[file]", "TOML file (default: use only the environment and --set)")
    .addOption(repeatable("--set <section.key=value>", "override a setting"))
    .option("--origin", "show the source of each value")
    .option("--changed", "show only values that are set explicitly");
  show.action(async (file: string | undefined) => {
    const { showConfig } = await import("../config.ts");
    const options = show.opts<{ set: readonly string[]; origin?: boolean; changed?: boolean }>();
    await showConfig(await dependencies.configuration(), format(show), file ?? null, options);
  });
}

export function addRecover(program: Command, dependencies: CliDependencies): void {
  const command = program
    .command("recover")
    .description("form a new cluster from surviving data directories or a backup")
    .option("--config <file>", "the configuration of the new cluster's first node")
    .addOption(repeatable("--set <section.key=value>", "override a setting"))
    .addOption(repeatable("--from <directory>", "also read this data directory (repeatable)"))
    .option("--dry-run", "only show what would be lost")
    .option("--pause-delays", "deliver no delayed record and fire no schedule, as for staging")
    .option(...yes);
  command.action(async () =>
    (await import("../recover.ts")).recover(dependencies.recover, format(command), command.opts()),
  );
  examples(
    command,
    "pyralog recover --config node.toml --dry-run",
    "pyralog recover --config node.toml --from /backup/node-1",
  );
}
