// The commands that inspect and operate a running cluster.

import type { Command } from "commander";
import { configOptions, examples, format, globals, http, yes } from "./options.ts";

const machine = ["--machine", "apply to all nodes on the node's machine"] as const;

export function addCluster(program: Command): void {
  const parent = program
    .command("cluster")
    .description("list, configure, rebalance, stop, drain and remove nodes")
    .option(...http);
  examples(parent, "pyralog cluster", "pyralog cluster links", "pyralog cluster drain 3");
  parent.addHelpText(
    "after",
    "\nColumns:\n" +
      "  LEADERS   partitions that the node leads\n" +
      "  ASSIGNED  partitions whose new records are replicated to the node\n" +
      "  REPLICAS  partitions with any records on the node; at 0 it is safe to remove",
  );
  parent.action(async () => (await import("../cluster.ts")).nodes(globals(parent), format(parent)));
  const links = parent
    .command("links")
    .description("show the round trip, rate and retransmissions between the nodes")
    .argument("[node]", "only the links from and to this node");
  links.action(async (node?: string) =>
    (await import("../links.ts")).links(globals(links), format(links), node),
  );
  for (const [kind, description] of [
    ["drain", "move all replicas off a node before removing it"],
    ["undrain", "allow partitions on a drained node again"],
  ] as const) {
    const command = parent
      .command(kind)
      .description(description)
      .argument("<node>", "node id")
      .option(...machine);
    command.action(async (node: string) =>
      (await import("../cluster.ts")).drain(
        globals(command),
        format(command),
        kind,
        node,
        command.opts(),
      ),
    );
  }
  const remove = parent
    .command("remove")
    .description("unregister a drained and permanently stopped node")
    .argument("<node>", "node id")
    .option(...machine)
    .option("--force", "remove it even if this loses the last replica of some records")
    .option(...yes);
  remove.action(async (node: string) =>
    (await import("../cluster.ts")).remove(globals(remove), format(remove), node, remove.opts()),
  );
  const configs = parent
    .command("config")
    .description("show or alter broker configs while the nodes run")
    .option("--node <id>", "only this node (default: change all nodes)");
  configOptions(configs).action(async () =>
    (await import("../configs.ts")).brokerConfigs(
      globals(configs),
      format(configs),
      configs.opts(),
    ),
  );
  examples(
    configs,
    "pyralog cluster config --set log.retention.ms=3d",
    "pyralog cluster config --node 2 --unset max.connections",
  );
  addUpgrade(parent);
  addRebalance(parent);
  addRestart(parent);
  const explain = program
    .command("explain")
    .description("show which nodes store a record, and why")
    .argument("<topic/partition@offset>")
    .option(...http);
  explain.action(async (target: string) =>
    (await import("../cluster.ts")).explain(globals(explain), format(explain), target),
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
    (await import("../restore.ts")).restore(globals(restore), format(restore), restore.opts()),
  );
  examples(restore, "pyralog restore --dry-run", "pyralog restore");
}

function addUpgrade(cluster: Command): void {
  const parent = cluster.command("upgrade").description("check and finalize a rolling upgrade");
  examples(parent, "pyralog cluster upgrade status", "pyralog cluster upgrade finalize");
  const status = parent.command("status").description("show versions and feature levels");
  status.action(async () =>
    (await import("../upgrade.ts")).status(globals(status), format(status)),
  );
  const finalize = parent
    .command("finalize")
    .description("enable the new version's formats, which rules out a rollback")
    .option("--dry-run", "only check that every node supports them")
    .option(...yes);
  finalize.action(async () =>
    (await import("../upgrade.ts")).finalize(globals(finalize), format(finalize), finalize.opts()),
  );
}

function addRebalance(cluster: Command): void {
  const parent = cluster
    .command("rebalance")
    .description("even out leaders and bytes across the nodes")
    .option("--dry-run", "show the plan without moving anything")
    .option("--no-wait", "return once the rebalance has started");
  parent.action(async () =>
    (await import("../rebalance.ts")).start(globals(parent), format(parent), parent.opts()),
  );
  for (const [name, description] of [
    ["status", "show the progress of the latest rebalance"],
    ["cancel", "stop the rebalance and revert unfinished moves"],
  ] as const) {
    const command = parent.command(name).description(description);
    command.action(async () =>
      (await import("../rebalance.ts"))[name](globals(command), format(command)),
    );
  }
}

function addRestart(cluster: Command): void {
  const check = cluster
    .command("restart-check")
    .description("check whether a node's machine can stop without breaking a quorum")
    .argument("<node>", "node id")
    .option("--wait <duration>", "wait this long for it to become safe");
  check.action(async (node: string) =>
    (await import("../restart.ts")).restartCheck(globals(check), format(check), node, check.opts()),
  );
  const shutdown = cluster
    .command("shutdown")
    .description("transfer the leaderships of a node's machine and stop it")
    .argument("<node>", "node id")
    .option("--force", "stop it even if partitions become unavailable");
  shutdown.action(async (node: string) =>
    (await import("../restart.ts")).shutdown(globals(shutdown), node, shutdown.opts()),
  );
}

export function addHealth(program: Command): void {
  const state = program
    .command("health")
    .alias("status")
    .description("check the controller, disks and replicas, and show repair progress");
  state.option("--node", "only check that the node responds (for liveness probes)");
  state.option("--memory", "show what each memory pool holds, and for whom");
  state.action(
    async ({ node, ...options }: { readonly node?: boolean; readonly memory?: boolean }) => {
      const { health, memory, nodeHealth } = await import("../health.ts");
      if (options.memory === true) return memory(globals(state), format(state));
      return node === true ? nodeHealth(globals(state)) : health(globals(state), format(state));
    },
  );
  const doctor = program
    .command("doctor")
    .description("diagnose connectivity, disk, file limit and bucket problems")
    .option("--data-dir <path>", "local data directory to check", ".");
  doctor.action(async () =>
    (await import("../doctor.ts")).doctor(globals(doctor), format(doctor), doctor.opts()),
  );
}
