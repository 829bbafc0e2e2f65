// `bun run start [arguments]` installs the toolchain and runs a node in the foreground. It
// forwards arguments and signals to the node and exits with the node's exit code.

import { readFileSync } from "node:fs";
import { constants } from "node:os";
import { runMain, setUp } from "./build/toolchain.ts";

const forwarded = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2"] as const;
const launcherPollMs = 500;

/** Returns the parent PID, or null if the process or /proc does not exist. */
function parentOf(pid: number): number | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
    return Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[1]);
  } catch {
    return null;
  }
}

function isLauncher(pid: number): boolean {
  try {
    const [program = "", ...rest] = readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0");
    return (
      /(^|\/)(bun|bunx|npx)(\.exe)?$|^npm /.test(program) ||
      / (release\/)?start\b/.test(rest.join(" "))
    );
  } catch {
    return false;
  }
}

/**
 * npx runs this script through a shell that does not forward signals, so killing npx would orphan
 * the node. This polls the chain of launcher processes and calls `stop` when one exits.
 */
function watchLaunchers(stop: () => void): void {
  const chain = [process.pid];
  for (let pid = parentOf(process.pid); pid !== null && isLauncher(pid); pid = parentOf(pid)) {
    chain.push(pid);
  }
  const timer = setInterval(() => {
    for (const [index, pid] of chain.entries()) {
      const parent = chain[index + 1];
      if (parent === undefined || parentOf(pid) === parent) continue;
      clearInterval(timer);
      stop();
      return;
    }
  }, launcherPollMs);
  timer.unref();
}

async function start(): Promise<number> {
  const { bun } = await setUp();
  const child = Bun.spawn([bun, "src/main.ts", ...process.argv.slice(2)], {
    stdio: ["inherit", "inherit", "inherit"],
  });
  // The terminal already sends keyboard signals to the whole foreground group, including the child.
  const fromKeyboard = process.stdin.isTTY ? ["SIGINT", "SIGQUIT"] : [];
  for (const signal of forwarded) {
    process.on(signal, () => {
      if (!fromKeyboard.includes(signal)) child.kill(signal);
    });
  }
  watchLaunchers(() => child.kill("SIGTERM"));
  await child.exited;
  if (child.exitCode !== null) return child.exitCode;
  // Follow the shell convention: 128 plus the signal number.
  const signal = Object.entries(constants.signals).find(([name]) => name === child.signalCode);
  return 128 + (signal?.[1] ?? 0);
}

await runMain(start);
