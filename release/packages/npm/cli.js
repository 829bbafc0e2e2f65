#!/usr/bin/env node
// The `pyralog` command. It runs the executable of this platform.

const { spawn } = require("node:child_process");
const { isatty } = require("node:tty");
const { environment, executable } = require("./index.js");

const signals = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"];
const parentPollMs = 500;

// A terminal sends Ctrl-C to both processes, and a second SIGINT would skip the graceful shutdown.
// On Windows, every signal comes from the console that they share, and `kill` ends a process at once.
const isShared = (signal) => process.platform === "win32" || (signal === "SIGINT" && isatty(0));

/** Runs a program, and forwards signals to it. Resolves with its exit code, or the signal that ended it. */
function run(program, args, options) {
  const child = spawn(program, args, options);
  for (const signal of signals) process.on(signal, () => isShared(signal) || child.kill(signal));
  return new Promise((resolve, reject) => {
    child.on("error", reject).on("exit", (code, signal) => resolve(signal ?? code));
  }).finally(() => {
    for (const signal of signals) process.removeAllListeners(signal);
  });
}

/** npx starts this command through a shell, and a signal to npx ends only that shell. */
function stopWithNpx() {
  const { npm_lifecycle_event: event, npm_lifecycle_script: script } = process.env;
  if (event !== "npx" || !/^\W?pyralog\W?$/.test(script) || process.platform === "win32") return;
  const parent = process.ppid;
  const timer = setInterval(() => {
    if (process.ppid === parent) return;
    clearInterval(timer);
    process.kill(process.pid, "SIGTERM");
  }, parentPollMs).unref();
}

/** Runs the executable whose path `find` returns, and ends this process in the same way. */
async function main(find) {
  stopWithNpx();
  try {
    const options = { stdio: "inherit", env: environment() };
    const status = await run(await find(), process.argv.slice(2), options);
    if (typeof status === "number") process.exit(status);
    process.kill(process.pid, status);
  } catch (error) {
    console.error(`pyralog: ${error.message}`);
    process.exit(1);
  }
}

module.exports = { main, run };
if (require.main === module) void main(executable);
