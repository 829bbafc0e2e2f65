#!/usr/bin/env node
// The `pyralog` command. It runs the executable of this platform.

const { spawn } = require("node:child_process");
const { environment, executable } = require("./index.js");

const signals = ["SIGINT", "SIGTERM", "SIGHUP"];
const child = spawn(executable(), process.argv.slice(2), { stdio: "inherit", env: environment() });
// A terminal sends Ctrl-C to both processes, and a second SIGINT would skip the graceful shutdown.
// On Windows, every signal comes from the console that they share, and `kill` ends a process at once.
const isShared = (signal) =>
  process.platform === "win32" || (signal === "SIGINT" && process.stdin.isTTY);
for (const signal of signals) process.on(signal, () => isShared(signal) || child.kill(signal));
child.on("exit", (code, signal) => {
  for (const each of signals) process.removeAllListeners(each);
  if (signal === null) process.exit(code);
  process.kill(process.pid, signal);
});
