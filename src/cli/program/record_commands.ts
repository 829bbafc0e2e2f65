// The commands that produce and consume records.

import { type Command, Option } from "commander";
import { partitioners } from "../../contracts/operations/search.ts";
import {
  examples,
  format,
  globals,
  http,
  positionHelp,
  repeatable,
  single,
  yes,
} from "./options.ts";

export function addProduce(program: Command): void {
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
    .option("--delay <duration>", "append the records after this time, such as 1h30m or 3d")
    .option("--at <time>", "append the records at this time, such as 2030-01-31T10:00:00Z")
    .option("--id <id>", "ID of one delayed record, which replaces a waiting one with that ID")
    .option("--every <duration>", "repeat the record with this interval")
    .option("--cron <expression>", "repeat the record by this cron expression")
    .option("--time-zone <zone>", "IANA time zone of --cron (default: UTC)")
    .option("--acks <level>", "all, leader or none", "all")
    .option("-z, --compression <codec>", "none, gzip or zstd", "none")
    .option("--binary", "store each line of standard input byte for byte (default: as UTF-8 text)")
    .option("--schema <subject[:version]>", "encode JSON values with a registered schema")
    .option("--key-schema <subject[:version]>", "encode JSON keys with a registered schema")
    .option("--message <name>", "Protobuf message of the values (default: the first)")
    .option(...http)
    .option("--force", "also write to an internal topic, such as _schemas")
    .option("-q, --quiet", "do not print the offsets");
  command.action(async (name: string, values: readonly string[]) => {
    const { produce: send } = await import("../produce.ts");
    await send(globals(command), format(command), name, values, command.opts());
  });
  examples(
    command,
    "echo '{\"id\":1}' | pyralog produce orders -k c-42",
    "pyralog produce orders hello world",
    "pyralog produce orders -K : < lines-of-key:value",
  );
}

export function addDelayed(program: Command): void {
  const parent = program.command("delayed").description("inspect and cancel delayed records");
  examples(
    parent,
    "pyralog produce reminders call-back --delay 3d --id call-7",
    "pyralog delayed describe reminders",
    "pyralog delayed list reminders --key customer-7",
    "pyralog delayed cancel reminders call-7",
  );
  const load = () => import("../delayed.ts");
  const add = (name: string, description: string) =>
    parent.command(name).description(description).argument("<topic>");
  const describe = add("describe", "show how many records wait, the next time and the lateness");
  describe.action(async (topic: string) =>
    (await load()).describe(globals(describe), format(describe), topic),
  );
  const get = add("get", "show a waiting record or a schedule").argument("<id>");
  get.action(async (topic: string, id: string) =>
    (await load()).get(globals(get), format(get), topic, id),
  );
  const list = add("list", "list the waiting records by due time")
    .option("-k, --key <key>", "list only the records with this key")
    .option("-n, --number <count>", "list at most this many", "100");
  list.action(async (topic: string) =>
    (await load()).list(globals(list), format(list), topic, list.opts()),
  );
  const cancel = add("cancel", "cancel a waiting record or a schedule, or all of a key")
    .argument("[id]")
    .option("-k, --key <key>", "instead of one ID, cancel every record with this key")
    .option(...yes);
  cancel.action(async (topic: string, id: string | undefined) =>
    (await load()).cancel(globals(cancel), topic, id, cancel.opts()),
  );
  const schedules = add("schedules", "list the schedules");
  schedules.action(async (topic: string) =>
    (await load()).schedules(globals(schedules), format(schedules), topic),
  );
}

export function addConsume(program: Command): void {
  const command = program
    .command("consume")
    .description("print records up to the end of a topic")
    .argument("<topics...>", "TOPIC or TOPIC/PARTITION")
    .option("--from <position>", positionHelp, "earliest")
    .option("--to <position>", "stop before this position")
    .option("-g, --group <name>", "join this consumer group and resume at its committed offsets")
    .option("--share", "with --group, take records from a share group and accept those printed")
    .option(
      "--allow-expiry",
      "with --share, run even if this user cannot keep retention from deleting jobs",
    )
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
      .addOption(single("-k, --key <key>", "only records with this key"))
      .addOption(
        new Option("--last <count>", "with --key, start at the key's last records").conflicts(
          "from",
        ),
      )
      .addOption(
        new Option(
          "--partitioner <name>",
          "read only the partitions that this partitioner chooses for --key (default: any)",
        ).choices(Object.keys(partitioners)),
      )
      .addOption(
        single("--grep <text>", "only records with this text in the key, value or a header"),
      )
      .addOption(
        repeatable("-H, --header <name[=value]>", "only records with this header (repeatable)"),
      )
      .addOption(
        single("--where <expression>", "only records for which this CEL expression is true"),
      )
      .option(
        "--format <text>",
        "%t topic, %p partition, %o offset, %k key, %s value, %T time, %h headers",
      )
      .addOption(
        new Option(
          "--isolation <level>",
          "read_uncommitted also shows open and aborted transactions",
        ).choices(["read_uncommitted", "read_committed"]),
      )
      .option("--decode", "decode keys and values that have a schema ID to JSON")
      .option(...http)
      .option("--raw", "print only the raw values, one per line");
    each.action(async (topics: readonly string[]) => {
      const { consume: read } = await import("../consume.ts");
      const follow = each === tail ? { follow: true } : {};
      await read(globals(each), format(each), topics, { ...each.opts(), ...follow });
    });
  }
  examples(
    command,
    "pyralog consume orders --from -1h -o json",
    "pyralog consume orders --raw -n 10",
    "pyralog consume orders -g billing -f",
    "pyralog consume jobs -g jobs --share",
    "pyralog consume orders --key c-42",
    "pyralog consume orders --key c-42 --last 1",
    "pyralog consume orders --where 'value.total > 100' --from -2h --to -1h",
  );
  examples(tail, "pyralog tail orders", "pyralog tail orders clicks --from latest");
}

export function addTransfer(program: Command): void {
  const exportCommand = program
    .command("export")
    .description("export a topic's committed records, waiting records and schedules as NDJSON")
    .argument("<topic>")
    .option("--from <position>", positionHelp, "earliest")
    .option("-p, --partition <number>", "export only this partition")
    .option("--file <path>", "output file (default: standard output)")
    .option("--no-waiting", "leave out the waiting records and schedules, as -p and --from do")
    .option("--wait <duration>", "how long to wait for open transactions and late records", "2m");
  exportCommand.action(async (name: string) => {
    const { exportTopic } = await import("../export.ts");
    await exportTopic(globals(exportCommand), name, exportCommand.opts());
  });
  examples(
    exportCommand,
    "pyralog export orders > orders.ndjson",
    'output: {"topic":"orders","partition":1,"partitionCount":3,"offset":0,"timestamp":1700000000123,"key":"k","value":"v"}',
  );
  const importCommand = program
    .command("import")
    .description("import NDJSON records written by export or the HTTP API")
    .argument("<topic>")
    .argument("[file]", "input file (default: standard input)")
    .option("-z, --compression <codec>", "none, gzip or zstd", "none")
    .option("--no-schema-check", "import records whose schemas the registry lacks")
    .option("--force", "also write to an internal topic, such as _schemas")
    .option("--keep-partitions", "keep each record's partition even if the counts differ")
    .addOption(new Option("--by-key", "partition the records by key").conflicts("keepPartitions"));
  importCommand.action(async (name: string, file: string | undefined) => {
    const { importTopic } = await import("../import.ts");
    await importTopic(globals(importCommand), name, file, importCommand.opts());
  });
  examples(
    importCommand,
    "pyralog import orders orders.ndjson",
    "zcat all.gz | pyralog import orders",
  );
}

export function addBench(program: Command): void {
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
    .option("--keep", "keep the created topic")
    .option("--start-at <time>", "wait until this RFC 3339 time; a named topic is kept");
  command.addOption(
    new Option("--merge <files...>", "combine the JSON results of simultaneous runs").conflicts(
      command.options.map((option) => option.attributeName()),
    ),
  );
  command.action(async (name: string | undefined, { merge }: { merge?: string[] }) => {
    if (merge === undefined)
      return (await import("../bench/bench.ts")).bench(
        globals(command),
        format(command),
        name,
        command.opts(),
      );
    if (name !== undefined) command.error(`error: --merge takes no topic, got "${name}"`);
    return (await import("../bench/merge.ts")).mergeResults(format(command), merge);
  });
  examples(
    command,
    "pyralog bench --size 1KiB --duration 10s",
    "pyralog bench clicks --rate 1000",
    "pyralog bench --merge a.json b.json",
  );
}
