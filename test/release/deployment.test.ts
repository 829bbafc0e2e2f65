// Follows the deployment guides from one page to the next, on machines that are namespaces. The data that
// is written after the first page must still be there after the last.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parse, stringify, type TomlTable } from "smol-toml";
import { version } from "../../package.json" with { type: "json" };
import { elementAt } from "../../src/base/arrays.ts";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { killNamespace, Sandbox } from "../harness/process/sandbox.ts";
import { raftTimeoutsEnv } from "../harness/servers/cluster.ts";
import { root, run } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";
import { stepsOf } from "./docs/markdown.ts";

const testMsMax = 300_000;
const folder = scratchDir("deployment");
const name = `pyralog-v${version}-linux-${process.arch}`;
const unpacked = join(folder, name);
const operator = 0;
const nodes = [1, 2, 3];

beforeAll(() => run(["tar", "xzf", join(root, "dist/release", `${name}.tar.gz`)], folder));
afterAll(() => removeScratchDir(folder));

/** There is no systemd here. This starts the unit's command as its user, in its state directory. */
const systemctl = `#!/bin/bash -e
unit() { sed -n "s/^$1=//p" /etc/systemd/system/pyralog.service; }
install -d -o "$(unit User)" "/var/lib/$(unit StateDirectory)"
cd "$(unit WorkingDirectory)"
setpriv --reuid "$(unit User)" --regid "$(unit User)" --clear-groups $(unit ExecStart) > /var/log/node 2>&1 &
`;

function stepsIn(page: string) {
  return stepsOf(readFileSync(join(root, page), "utf8"));
}

function blocksOf(page: string): string[] {
  return stepsIn(page).flatMap((step) =>
    step.kind === "tested-by" && step.detail.endsWith("deployment.test.ts") ? step.text : [],
  );
}

const [install = "", installNew = "", moveData = "", startUnit = ""] = blocksOf(
  "docs/getting_started/installing.md",
);

class Machines implements AsyncDisposable {
  readonly #sandbox: Sandbox;
  #scriptCount = 0;

  private constructor(sandbox: Sandbox) {
    this.#sandbox = sandbox;
  }

  static async create(scenario: string): Promise<Machines> {
    const shared = join(folder, scenario);
    mkdirSync(shared);
    writeFileSync(join(shared, "systemctl"), systemctl, { mode: 0o755 });
    const machines = new Machines(await Sandbox.open(shared));
    const created = await machines.#sandbox.run(`bash ${join(import.meta.dir, "machines.sh")}`);
    if (created.code !== 0) await machines[Symbol.asyncDispose]();
    expect(created).toEqual({ code: 0, text: "" });
    for (const machine of [operator, ...nodes])
      for (const file of ["pyralog", "share"])
        symlinkSync(join(unpacked, file), machines.path(machine, file));
    return machines;
  }

  /** Each machine's working directory is also its home, and looks like an unpacked archive. */
  path(machine: number, file = ""): string {
    return join(this.#sandbox.folder, `${machine}`, file);
  }

  /** Runs a block of a page, which is written for node 1, and returns its output. */
  async run(machine: number, block: string, user = "root"): Promise<string> {
    const id = machine || 1;
    const own = block.replaceAll("node-1", `node-${id}`).replace("check 1", `check ${id}`);
    this.#scriptCount += 1;
    const script = join(this.#sandbox.folder, `${this.#scriptCount}.sh`);
    writeFileSync(script, own);
    const variables = { ...raftTimeoutsEnv, HOME: user === "root" ? this.path(machine) : "/" };
    const result = await this.#sandbox.run(
      [
        `nsenter --target=$(cat ${machine}/pid) --net --mount env -C ${user === "root" ? this.path(machine) : "/"}`,
        `-u XDG_CONFIG_HOME PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:${unpacked}`,
        ...Object.entries(variables).map((entry) => entry.join("=")),
        `setpriv --reuid ${user} --regid ${user} --clear-groups timeout --foreground 60 bash -ec "$(cat ${script})"`,
      ].join(" "),
    );
    expect({ machine, own, ...result }).toMatchObject({ code: 0 });
    return result.text;
  }

  async runOnNodes(block: string, user?: string): Promise<string> {
    return (await Promise.all(nodes.map((node) => this.run(node, block, user)))).join("");
  }

  async awaitHealth(flags = ""): Promise<void> {
    const poll = `pyralog health ${flags} > /dev/null 2>&1 && echo healthy; true`;
    await until(
      "the cluster is healthy",
      async () => (await this.run(operator, poll)) !== "",
      90_000,
    );
  }

  editConfig(node: number, edit: (sections: Record<string, TomlTable>) => void): void {
    const file = this.path(node, "node.toml");
    const sections = parse(readFileSync(file, "utf8")) as Record<string, TomlTable>;
    edit(sections);
    writeFileSync(file, stringify(sections));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const file of [operator, ...nodes].map((machine) => this.path(machine, "pid")))
      if (existsSync(file)) await killNamespace(Number(readFileSync(file, "utf8")));
    await this.#sandbox.killAll();
  }
}

const copyFolder = "cp -a ../0/prod/node-1 .";
const write = "pyralog topic create orders -p 3; seq 100 | pyralog produce orders --quiet";

async function followChecklist(machines: Machines): Promise<void> {
  await machines.awaitHealth();
  const verify = elementAt(blocksOf("docs/operations/production.md"), 0);
  expect(await machines.runOnNodes(verify, "pyralog")).not.toContain("open to its network");
  expect(await machines.run(1, "pyralog consume orders --raw | wc -l")).toMatch(/^100$/m);
  const asStranger = await machines.run(1, "! pyralog health", "daemon");
  expect(asStranger).not.toContain("EACCES");
}

test(
  "deployment: a cluster from init passes the checklist without a change of its layout",
  async () => {
    await using machines = await Machines.create("new");
    const [init = "", health = ""] = blocksOf("docs/operations/securing.md");
    await machines.run(operator, init);
    await machines.runOnNodes([copyFolder, install, installNew, startUnit].join("\n"));
    await machines.awaitHealth();
    await machines.run(operator, health + write);
    await followChecklist(machines);
    const besideDev = `pyralog dev > dev.log 2>&1 &
      until grep -q "ready in" dev.log; do sleep 0.1; done; pyralog topic list`;
    expect(await machines.run(1, besideDev)).not.toContain("orders");
  },
  testMsMax,
);

test(
  "deployment: an open cluster keeps its data when it is secured and moved under systemd",
  async () => {
    await using machines = await Machines.create("open");
    const start = "pyralog --config node.toml > log 2>&1 & echo $! > node.pid";
    const stop =
      "kill $(< node.pid); while grep -qs ') [^Z] ' /proc/$(< node.pid)/task/*/stat; do sleep 0.1; done";
    const file = stepsIn("docs/operations/cluster.md").find(({ kind }) => kind === "file");
    for (const node of nodes) {
      const text = file?.text.replace("node_id = 1", `node_id = ${node}`) ?? "";
      writeFileSync(machines.path(node, "node.toml"), text);
    }
    await machines.runOnNodes(start);
    await machines.awaitHealth("-b 10.0.0.1:9092");
    await machines.run(1, `${write}; pyralog user create admin`);

    const [listUsers = "", init = "", copy = "", settings = "", check = "", grant = ""] = blocksOf(
      "docs/operations/securing.md",
    ).slice(2);
    expect(await machines.run(operator, listUsers)).toContain("admin");
    await machines.run(operator, `pyralog user delete admin --yes -b 10.0.0.1:9092\n${init}`);
    expect(await machines.run(1, check)).toContain("open to its network");
    for (const node of nodes)
      machines.editConfig(node, (sections) => {
        sections["security"] = {};
        for (const [section, added] of Object.entries(parse(settings)))
          sections[section] = Object.assign({}, sections[section], added);
      });
    expect(await machines.runOnNodes([copyFolder, copy, check].join("\n"))).not.toContain("warn");
    await machines.runOnNodes(stop);
    await machines.runOnNodes(start);
    await machines.awaitHealth();
    await machines.run(operator, grant);
    const login = "--username billing --password-file billing.password";
    const read = `pyralog consume orders --raw ${login} | wc -l; ! pyralog topic list -b 10.0.0.1:9092`;
    expect(await machines.run(operator, read)).toMatch(/^100$/m);

    await machines.runOnNodes(install + stop);
    for (const node of nodes)
      machines.editConfig(node, (sections) => {
        sections["server"] = { ...sections["server"], data_dir: "/var/lib/pyralog" };
      });
    await machines.runOnNodes(moveData + startUnit);
    await followChecklist(machines);
  },
  testMsMax,
);
