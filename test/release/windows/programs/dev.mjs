// Uses `pyralog dev --demo` with the console and the command line, and the features that Windows lacks.

import assert from "node:assert/strict";
import { failureOf, pyralog, start, until } from "./commands.mjs";

assert.match(failureOf(["recover", "--dry-run"]), /recover is not available on Windows/);
assert.match(failureOf(["--set", "storage.enable_mmap=true"]), /mmap is not available on Windows/);
assert.match(failureOf(["--set", "storage.io=direct"]), /does not support direct I\/O/);

const dev = start("dev.log", ["dev", "--demo"]);
await dev.waitFor("the demo is running");
const [, origin] = /(http:\S+)\/console/.exec(dev.log());
const get = async (path) => (await fetch(origin + path)).text();
assert.match(await get("/console"), /console\.js/);
assert.ok((await get("/console/assets/console.js")).length > 100_000);
await until("the demo writes", async () =>
  (await get("/v1/topics/clicks/records?from=-1")).includes('"value"'),
);

// These commands find the cluster by its directory.
pyralog(["topic", "create", "lines", "--partitions", "1"]);
pyralog(["produce", "lines"], "tea\n");
pyralog(["import", "lines"], '{"value":"milk"}\r\n');
const statusOf = (node) => JSON.parse(pyralog(["dev", "status", "-o", "json"]))[node - 1];
const isResponding = (node) =>
  fetch(`${statusOf(node).http}/healthz`, { signal: AbortSignal.timeout(2000) }).then(
    () => true,
    () => false,
  );
for (const [fault, undo] of [
  ["pause", "resume"],
  ["kill", "start"],
  ["stop", "start"],
]) {
  pyralog(["dev", fault, "2"]);
  assert.equal(await isResponding(2), false, `node 2 responds after ${fault}`);
  pyralog(["dev", undo, "2"]);
  await until(`node 2 responds after ${undo}`, () => isResponding(2));
}
assert.equal(pyralog(["consume", "lines", "--raw"]).replaceAll('"', ""), "tea\nmilk\n");
pyralog(["dev", "stop"]);
assert.deepEqual(await dev.exited, [0, null]);
console.log("the demo ran");
