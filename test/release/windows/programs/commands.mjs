// What the programs in this folder share. They run on Windows or under Wine, in a folder that has the
// unpacked archive and the installed packages.

import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { closeSync, openSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const executable = resolve("pyralog.exe");
const waitMsMax = 90_000;

/** Returns the output of a command, and throws if it fails. */
export function pyralog(args, input = "") {
  return execFileSync(executable, args, { input, encoding: "utf8", maxBuffer: 1e9, stdio: "pipe" });
}

/** Returns the error message of a command that must fail. */
export function failureOf(args) {
  const { status, stderr } = spawnSync(executable, args, { encoding: "utf8", timeout: waitMsMax });
  if (status === 0 || status === null) throw new Error(`${args.join(" ")} did not fail: ${stderr}`);
  return stderr;
}

/** Repeats `probe` until it returns a true value. An error counts as false. */
export async function until(what, probe) {
  const deadline = Date.now() + waitMsMax;
  let cause;
  while (Date.now() < deadline) {
    try {
      const value = await probe();
      if (value) return value;
    } catch (error) {
      cause = error;
    }
    await sleep(250);
  }
  throw new Error(`timed out waiting until ${what}`, { cause });
}

/** Starts a command that keeps running. Its output is printed if this program fails. */
export function start(logPath, args) {
  const file = openSync(logPath, "w");
  const child = spawn(executable, args, { stdio: ["ignore", file, file] });
  closeSync(file);
  const log = () => readFileSync(logPath, "utf8");
  const exited = once(child, "exit");
  process.on("exit", (code) => {
    if (code !== 0) console.error(`${logPath}:\n${log().slice(-3000)}`);
    child.kill();
  });
  const waitFor = async (text) => {
    await until(`${logPath} has "${text}"`, () => log().includes(text) || child.exitCode !== null);
    if (child.exitCode !== null) throw new Error(`${args.join(" ")} has exited`);
  };
  // On Windows, `kill` ends the process at once.
  return { pid: child.pid, log, waitFor, exited, kill: () => (child.kill("SIGKILL"), exited) };
}
