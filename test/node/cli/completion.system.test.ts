// Tab completion of commands, options and topic names, in real shells on a real terminal.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { chmodSync, existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { installPackages, needTool } from "../../harness/tools/tools.ts";
import { cli } from "../../harness/process/cli.ts";
import { nodeCommand } from "../../harness/servers/pyralog.ts";
import { Screen } from "../../harness/process/screen.ts";
import { Server } from "../../harness/servers/server.ts";

const folder = scratchDir("completion");
const bin = join(folder, "bin");
const bashCompletion = "/usr/share/bash-completion/bash_completion";
let server: Server;

beforeAll(async () => {
  server = await Server.start();
  await cli(["topic", "create", "invoices", "-b", server.address]);
  mkdirSync(bin);
  const command = nodeCommand()
    .map((each) => `'${each}'`)
    .join(" ");
  writeFileSync(join(bin, "pyralog"), `#!/bin/sh\nexec ${command} "$@"\n`);
  chmodSync(join(bin, "pyralog"), 0o755);
});

afterAll(async () => {
  await server.dispose();
  removeScratchDir(folder);
});

interface Shell {
  readonly name: string;
  readonly debian: string;
  /** Files to create in the shell's home directory. */
  readonly files: Readonly<Record<string, string>>;
  readonly args: (home: string) => readonly string[];
}

const shells: readonly Shell[] = [
  {
    name: "bash",
    debian: "bash",
    files: {
      rc: `. ${bashCompletion}\n. <(pyralog completion bash)\nPS1='$ '\necho ready\n`,
    },
    args: (home) => ["--noprofile", "--rcfile", join(home, "rc"), "-i"],
  },
  {
    name: "zsh",
    debian: "zsh",
    files: {
      ".zshrc":
        "autoload -U compinit; compinit -u\nsource <(pyralog completion zsh)\nPS1='$ '\necho ready\n",
    },
    args: () => ["-i"],
  },
  {
    name: "fish",
    debian: "fish",
    files: {
      "fish/config.fish":
        "function fish_prompt; echo -n '$ '; end\nset -g fish_greeting\npyralog completion fish | source\necho ready\n",
    },
    args: () => ["-i"],
  },
];

/** bash-completion is a sourced script, so it cannot be found on the PATH. */
function needBashCompletion(): void {
  if (existsSync(bashCompletion)) return;
  installPackages(bashCompletion, "bash-completion");
}

for (const { name, debian, files, args } of shells) {
  const tag = name === "bash" ? "[system]" : "[long]";
  test(`${tag} cli: Tab completes commands, options and topics (${name})`, async () => {
    if (name === "bash") needBashCompletion();
    const home = join(folder, name);
    for (const [file, text] of Object.entries(files)) {
      mkdirSync(join(home, file, ".."), { recursive: true });
      writeFileSync(join(home, file), text);
    }
    const screen = Screen.open({
      folder: home,
      command: [needTool(name, debian), ...args(home)],
      env: {
        PATH: `${bin}:${process.env["PATH"] ?? ""}`,
        HOME: home,
        ZDOTDIR: home,
        XDG_CONFIG_HOME: home,
        XDG_DATA_HOME: home,
        PYRALOG_BOOTSTRAP: server.address,
      },
    });
    try {
      await screen.waitFor(/ready\n+\$/);
      screen.type("pyralog topic desc");
      screen.key("Tab");
      await screen.waitFor("$ pyralog topic describe");
      screen.type("inv");
      screen.key("Tab");
      await screen.waitFor("$ pyralog topic describe invoices");
      screen.key("C-u");
      screen.type("pyralog group reset g --topic inv");
      screen.key("Tab");
      await screen.waitFor("$ pyralog group reset g --topic invoices");
      screen.key("C-u");
      screen.type("pyralog topic move inv");
      screen.key("Tab");
      await screen.waitFor("$ pyralog topic move invoices/0");
      screen.key("C-u");
      screen.type("pyralog topic create x --part");
      screen.key("Tab");
      const text = await screen.waitFor("$ pyralog topic create x --partitions");
      expect(text).not.toContain("error");
    } finally {
      screen.close();
    }
  });
}
