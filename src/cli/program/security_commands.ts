// The commands that manage users, ACLs, quotas and connection profiles.

import type { Command } from "commander";
import { examples, format, globals, repeatable, yes } from "./options.ts";

export function addUser(program: Command): void {
  const parent = program.command("user").description("manage users and their passwords");
  examples(
    parent,
    "pyralog user create alice > alice.password",
    "pyralog user set-password alice --password-stdin < new.password",
  );
  const list = parent.command("list").alias("ls").description("list users");
  list.action(async () => (await import("../user.ts")).list(globals(list), format(list)));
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
      (await import("../user.ts")).setPassword(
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
    .option("--force", "also if you are logged in as this user")
    .option(...yes);
  remove.action(async (name: string) =>
    (await import("../user.ts")).remove(globals(remove), name, remove.opts()),
  );
}

export function addAcl(program: Command): void {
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
    (await import("../acl.ts")).add(globals(add), format(add), user, add.opts()),
  );
  const list = subcommand(
    "list",
    "[user]",
    "list ACLs, including matching prefixes and wildcards",
  ).alias("ls");
  list.action(async (user?: string) =>
    (await import("../acl.ts")).list(globals(list), format(list), user, list.opts()),
  );
  const remove = subcommand("delete", "[user]", "delete the ACLs of a user or a resource")
    .alias("rm")
    .option("--force", "also if no ACL would allow Alter on the cluster afterward")
    .option(...yes);
  remove.action(async (user?: string) =>
    (await import("../acl.ts")).remove(globals(remove), format(remove), user, remove.opts()),
  );
}

export function addQuota(program: Command): void {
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
    .option("--connections <count>", "new connections per second (connection_creation_rate)")
    .option(
      "--mutations <count>",
      "partitions created or deleted per second (controller_mutation_rate)",
    );
  set.action(async (words: string[]) =>
    (await import("../quota.ts")).set(globals(set), words, set.opts()),
  );
  const list = parent.command("list").alias("ls").description("list quotas");
  list.action(async () => (await import("../quota.ts")).list(globals(list), format(list)));
  const remove = parent
    .command("delete")
    .alias("rm")
    .description("delete all quotas of an entity")
    .argument(...entity);
  remove.action(async (words: string[]) =>
    (await import("../quota.ts")).remove(globals(remove), words),
  );
}

export function addProfile(program: Command): void {
  const parent = program.command("profile").description("manage connection profiles");
  examples(
    parent,
    "pyralog profile create prod -b node1:9092,node2:9092",
    "pyralog profile use prod",
  );
  const list = parent.command("list").alias("ls").description("list profiles");
  list.action(async () => (await import("../profiles.ts")).list(format(list)));
  const create = parent
    .command("create")
    .description("save -b and the TLS and login options as a profile, and select it")
    .option("--http <urls>", "comma-separated addresses of the HTTP API")
    .argument("<name>");
  create.action(async (name: string) =>
    (await import("../profiles.ts")).create(name, globals(create)),
  );
  parent
    .command("use")
    .description("select a profile")
    .argument("<profile>")
    .action(async (name: string) => (await import("../profiles.ts")).use(name));
  parent
    .command("delete")
    .alias("rm")
    .description("delete a profile")
    .argument("<profile>")
    .action(async (name: string) => (await import("../profiles.ts")).remove(name));
  parent
    .command("current")
    .description("print the selected profile")
    .action(async () => (await import("../profiles.ts")).current());
}
