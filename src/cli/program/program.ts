// The command tree with its options and examples. Each action imports its implementation lazily, so
// `--help` loads only this folder.

import { Command } from "commander";
import { addCluster, addHealth } from "./cluster_commands.ts";
import { addMirror } from "./mirror_commands.ts";
import {
  addConfig,
  addDev,
  addInit,
  addRecover,
  addServe,
  addTestCluster,
} from "./node_commands.ts";
import { type CliDependencies, examples } from "./options.ts";
import { addBench, addConsume, addProduce, addTransfer, addDelayed } from "./record_commands.ts";
import { addSchema } from "./schema_commands.ts";
import { addAcl, addProfile, addQuota, addUser } from "./security_commands.ts";
import { addJob } from "./job_commands.ts";
import { addQueueActions } from "./queue_action_commands.ts";
import { addGroup, addQueue, addTopic, addTxn } from "./topic_commands.ts";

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
  addServe(program, dependencies);
  return program;
}

export function createProgram(dependencies: CliDependencies): Command {
  const program = createServeProgram(dependencies);
  addDev(program, dependencies);
  addTestCluster(program, dependencies);
  addInit(program);
  addConfig(program, dependencies);
  addRecover(program, dependencies);
  program.commandsGroup("Records:");
  addProduce(program);
  addConsume(program);
  addTransfer(program);
  addMirror(program);
  program.commandsGroup("Administration:");
  addTopic(program);
  addGroup(program);
  addQueue(program);
  addQueueActions(program);
  addJob(program);
  addDelayed(program);
  addTxn(program);
  addSchema(program);
  addAcl(program);
  addQuota(program);
  addUser(program);
  addCluster(program);
  addHealth(program);
  addBench(program);
  program.commandsGroup("Other:");
  addProfile(program);
  program
    .command("completion")
    .description("print a shell completion script")
    .argument("<shell>", "bash, zsh or fish")
    .action(async (shell: string) => (await import("../completion.ts")).printScript(shell));
  program.command("version").description("print the version, and that of the time zone rules");
  const help = program.createCommand("help").argument("[command]").helpGroup("Other:");
  program.addHelpCommand(help.description("show help for a command"));
  return program;
}
