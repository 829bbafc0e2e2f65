// The commands that manage topics, consumer groups and transactions.

import { type Command, Option } from "commander";
import {
  configOptions,
  examples,
  format,
  globals,
  http,
  positionHelp,
  repeatable,
  yes,
} from "./options.ts";

export function addTopic(program: Command): void {
  const parent = program
    .command("topic")
    .description("manage topics, partitions and topic configs");
  examples(
    parent,
    "pyralog topic create orders -p 3 -c retention.ms=1d",
    "pyralog topic describe orders",
    "pyralog topic config orders --set cleanup.policy=compact",
  );
  const list = parent
    .command("list")
    .alias("ls")
    .description("list topics")
    .option("--internal", "include internal topics");
  list.action(async () =>
    (await import("../topic.ts")).list(globals(list), format(list), list.opts()),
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
    (await import("../topic.ts")).create(globals(create), format(create), names, create.opts()),
  );
  const describe = parent
    .command("describe")
    .description("show a topic's partitions, leaders and offsets")
    .argument("<topic>");
  describe.action(async (name: string) =>
    (await import("../topic.ts")).describe(globals(describe), format(describe), name),
  );
  const settings = parent
    .command("config")
    .description("show or alter a topic's configs")
    .argument("<topic>");
  configOptions(settings).option("--force", "also start the compaction of a keyed topic");
  settings.action(async (name: string) =>
    (await import("../configs.ts")).topicConfigs(
      globals(settings),
      format(settings),
      name,
      settings.opts(),
    ),
  );
  addTopicDataCommands(parent);
}

/** The subcommands that add, move or delete data. */
function addTopicDataCommands(parent: Command): void {
  const grow = parent
    .command("add-partitions")
    .description("increase a topic's partition count")
    .argument("<topic>")
    .argument("<count>", "new total number of partitions");
  grow.action(async (name: string, count: string) =>
    (await import("../topic.ts")).addPartitions(globals(grow), name, count),
  );
  const move = parent
    .command("move")
    .description("reassign a partition to other nodes")
    .argument("<topic/partition>")
    .requiredOption("--to <nodes>", "comma-separated replica node ids, preferred leader first")
    .option(...yes);
  move.action(async (target: string) =>
    (await import("../topic.ts")).move(globals(move), target, move.opts()),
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
    (await import("../rebalance.ts")).setReplicas(globals(replicas), name, count, replicas.opts()),
  );
  const elect = parent
    .command("elect-unclean")
    .description("resume a partition without its offline replicas, which can lose records")
    .argument("<topic/partition>")
    .option("--dry-run", "only show what may be lost")
    .option(...http)
    .option(...yes);
  elect.action(async (name: string) =>
    (await import("../unclean_election.ts")).electUnclean(
      globals(elect),
      format(elect),
      name,
      elect.opts(),
    ),
  );
  const trim = parent
    .command("trim")
    .description("delete records before an offset")
    .argument("<topic>")
    .option("-p, --partition <number>", "trim only this partition")
    .requiredOption("--before <offset>", 'first offset to keep, or "end"')
    .option("--dry-run", "only count what would be lost and what would stay")
    .option(...yes);
  trim.action(async (name: string) =>
    (await import("../topic.ts")).trim(globals(trim), format(trim), name, trim.opts()),
  );
  addErasure(parent);
  const remove = parent
    .command("delete")
    .alias("rm")
    .description("delete topics and their records")
    .argument("<topics...>", "names, or quoted patterns such as 'test-*'")
    .option("--if-exists", "skip topics that do not exist")
    .option("--force", "also delete an internal topic, such as _schemas")
    .option("--dry-run", "only count what would be lost and what would stay")
    .option(...yes);
  remove.action(async (names: readonly string[]) =>
    (await import("../topic.ts")).remove(globals(remove), format(remove), names, remove.opts()),
  );
}

function addErasure(parent: Command): void {
  const erase = parent
    .command("erase")
    .description("erase the records of keys for good")
    .argument("<topic>")
    .addOption(repeatable("-k, --key <key>", "a key to erase (repeatable)"))
    .addOption(repeatable("--key-base64 <key>", "a binary key to erase (repeatable)"))
    .option(...yes);
  examples(
    erase,
    "pyralog topic config ledger --set pyralog.key.erasure=true",
    "pyralog topic erase ledger --key customer-42",
  );
  erase.action(async (name: string) =>
    (await import("../erase.ts")).erase(globals(erase), name, erase.opts()),
  );
  const erasure = parent
    .command("erasure")
    .description("show how far the erasure of a key has come")
    .argument("<topic>")
    .addOption(repeatable("-k, --key <key>", "the key"))
    .addOption(repeatable("--key-base64 <key>", "a binary key"));
  erasure.action(async (name: string) =>
    (await import("../erase.ts")).describe(globals(erasure), format(erasure), name, erasure.opts()),
  );
}

export function addGroup(program: Command): void {
  const parent = program.command("group").description("manage consumer groups and share groups");
  examples(parent, "pyralog group list", "pyralog group describe billing");
  const list = parent.command("list").alias("ls").description("list groups with their lag");
  list.action(async () => (await import("../group.ts")).list(globals(list), format(list)));
  const describe = parent
    .command("describe")
    .alias("lag")
    .description("show a group's members, offsets and lag, and why it lags")
    .argument("<group>");
  describe.action(async (name: string) =>
    (await import("../group.ts")).describe(globals(describe), format(describe), name),
  );
  const reset = parent
    .command("reset")
    .description("reset the committed offsets of an empty group")
    .argument("<group>")
    .addOption(repeatable("--topic <topic>", "TOPIC or TOPIC/PARTITION (repeatable)"))
    .option("--all-topics", "every topic for which the group has committed offsets")
    .requiredOption(
      "--to <position>",
      `${positionHelp}; shift:N; or copy from group:NAME or file:CSV`,
    )
    .option("--run-canceled", "reset a tracked queue even if jobs that it has canceled could run")
    .option("--dry-run", "only show what would change");
  reset.action(async (name: string) =>
    (await import("../group.ts")).reset(globals(reset), format(reset), name, reset.opts()),
  );
  examples(
    reset,
    "pyralog group reset billing --topic orders --to earliest --dry-run",
    "pyralog group reset billing --topic orders/0 --to offset:1234",
    "pyralog group reset billing --all-topics --to 2026-01-31",
  );
  const forget = parent
    .command("delete-offsets")
    .description("delete a group's offsets for topics that it no longer reads")
    .argument("<group>")
    .addOption(repeatable("--topic <topic>", "TOPIC or TOPIC/PARTITION (repeatable)"))
    .option(...yes);
  forget.action(async (name: string) =>
    (await import("../group.ts")).deleteOffsets(globals(forget), name, forget.opts()),
  );
  const settings = parent
    .command("config")
    .description("show or alter a group's configs")
    .argument("<group>");
  configOptions(settings).action(async (name: string) =>
    (await import("../configs.ts")).groupConfigs(
      globals(settings),
      format(settings),
      name,
      settings.opts(),
    ),
  );
  examples(settings, "pyralog group config emails --set share.record.lock.duration.ms=60s");
  const retry = parent
    .command("retry")
    .description("deliver a queue's jobs that wait for a retry now")
    .argument("<group>")
    .option("--topic <topic>", "only the jobs of this topic");
  retry.action(async (name: string) =>
    (await import("../queue.ts")).retry(globals(retry), name, retry.opts()),
  );
  const pauses = [
    ["pause", "stop delivering a queue's jobs; running jobs finish"],
    ["resume", "deliver the jobs of a paused queue again"],
  ] as const;
  for (const [verb, description] of pauses) {
    const command = parent.command(verb).description(description).argument("<group>");
    command.action(async (name: string) =>
      (await import("../queue.ts")).setPaused(globals(command), name, verb),
    );
  }
  const redrive = parent
    .command("redrive")
    .description("send a share group's dead letters back to their topic")
    .argument("<group>")
    .addOption(
      repeatable(
        "--topic <topic>",
        "a topic that may get records back; required if the group has several (repeatable)",
      ),
    )
    .option("-k, --key <key>", "send only the dead letters with this key")
    .option("--dead-letter <partition:offset>", "send only this record of the dead-letter topic")
    .option("-n, --number <count>", "examine at most this many dead letters, up to 10000", "10000")
    .option(...http)
    .option(...yes);
  redrive.action(async (name: string) =>
    (await import("../group.ts")).redrive(globals(redrive), name, redrive.opts()),
  );
  const remove = parent
    .command("delete")
    .alias("rm")
    .description("delete empty groups")
    .argument("<groups...>")
    .option(...yes);
  remove.action(async (names: readonly string[]) =>
    (await import("../group.ts")).remove(globals(remove), names, remove.opts()),
  );
}

export function addQueue(program: Command): void {
  const parent = program.command("queue").description("manage work queues");
  const list = parent.command("list").alias("ls").description("list queues with their jobs");
  list.action(async () => (await import("../queue.ts")).list(globals(list), format(list)));
  const describe = parent
    .command("describe")
    .description("show a queue's settings, hold and jobs")
    .argument("<name>", "topic or group")
    .option("-g, --group <group>", "share group, if the topic has several queues");
  describe.action(async (name: string) =>
    (await import("../queue.ts")).describe(
      globals(describe),
      format(describe),
      name,
      describe.opts(),
    ),
  );
  const declare = parent
    .command("declare")
    .description("create a queue with its dead-letter topic, or change its settings")
    .argument("<topic>")
    .option("-g, --group <group>", "share group of the workers (default: the topic's name)")
    .option("-p, --partitions <count>", "number of partitions (default: the cluster's)")
    .option("-r, --replicas <count>", "replication factor (default: the cluster's)")
    .addOption(repeatable("-c, --config <name=value>", "topic config (repeatable)"))
    .option("--attempts <count>", "how often a job may run (default: 5)")
    .option("--backoff <duration>", "delay before the second attempt, which doubles (default: 1s)")
    .option("--max-backoff <duration>", "longest delay (default: 15m, or --backoff if longer)")
    .option("--dead-letter-topic <topic>", "gets a job after its last attempt (default: dlq.GROUP)")
    .option("--drop-failed", "drop a job after its last attempt")
    .option("--allow-compaction", "accept that compaction deletes a job whose key has a newer one")
    .option("--allow-expiry", "succeed even if this user cannot keep retention from deleting jobs")
    .addOption(
      new Option(
        "--order-by <order>",
        "with key, each key's jobs run one at a time and in order",
      ).choices(["key", "none"]),
    )
    .option("--repeat-after-crash", "run a job again if it got no outcome (default)")
    .option("--no-repeat-after-crash", "make a dead letter of such a job instead")
    .option("--track-jobs", "let jobs have IDs, priorities and results; needs one partition")
    .option("--no-track-jobs", "turn that off")
    .addOption(
      new Option(
        "--fair-by <what>",
        "with key, the key with the fewest running jobs goes next",
      ).choices(["key", "none"]),
    )
    .option("--concurrency <count>", "most jobs that run at once, or none")
    .option("--concurrency-per-key <count>", "most jobs of one key that run at once, or none")
    .option(
      "--rate-limit <count/duration>",
      "most jobs that start in any such time, as in 10/s or 3000/30d, or none",
    );
  declare.action(async (name: string) =>
    (await import("../queue.ts")).declare(globals(declare), format(declare), name, declare.opts()),
  );
  examples(
    parent,
    "pyralog queue declare jobs --attempts 8 --backoff 5s",
    "pyralog queue describe jobs",
  );
}

export function addTxn(program: Command): void {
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
    (await import("../txn.ts")).list(globals(list), format(list), list.opts()),
  );
  const describe = parent
    .command("describe")
    .description("show a transaction's producer, start time and partitions")
    .argument("<id>", "transactional id");
  describe.action(async (id: string) =>
    (await import("../txn.ts")).describe(globals(describe), format(describe), id),
  );
  const abort = parent
    .command("abort")
    .description("abort an ongoing transaction and fence its producer")
    .argument("[id]", "transactional id")
    .option("--hanging <topic>", "abort the hanging transactions of TOPIC or TOPIC/PARTITION")
    .option(...yes);
  abort.action(async (id: string | undefined) =>
    (await import("../txn.ts")).abort(globals(abort), id, abort.opts()),
  );
  examples(abort, "pyralog txn abort billing-1", "pyralog txn abort --hanging orders/0");
}
