// Kills the nodes of a cluster under load, while retention, segment merges, compaction and tiering rename,
// truncate and delete their files. Every acknowledged record must remain. acknowledged.txt lists them.

import assert from "node:assert/strict";
import { mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { failureOf, pyralog, start, until } from "./commands.mjs";

const ids = [1, 2, 3];
const keyCount = 10;
const settings = [
  "storage.segment_max_size=16777216",
  `storage.remote.url=${pathToFileURL("bucket").href}`,
  "storage.remote.upload_interval_ms=1000",
  "kafka.log_retention_check_interval_ms=1000",
  "kafka.log_cleaner_backoff_ms=500",
  // These allow for a shared CI machine.
  "raft.heartbeat_interval_ms=500",
  "raft.election_timeout_ms=2500",
].flatMap((setting) => ["--set", setting]);
const argsOf = (id) => ["--config", `etc/cluster-3/${id}.toml`, ...settings];
const urlOf = (id) => `http://127.0.0.1:${8079 + id}`;
const nodes = new Map();
let startCount = 0;

async function startNodes(...started) {
  for (const id of started) nodes.set(id, start(`node-${id}-${(startCount += 1)}.log`, argsOf(id)));
  for (const id of started) await nodes.get(id).waitFor("ready in");
}

/** Returns the offset, or null if the write was not acknowledged. */
async function write(id, topic, record) {
  try {
    const response = await fetch(`${urlOf(id)}/v1/topics/${topic}/records`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(record),
    });
    return (await response.json()).offsets[0].offset;
  } catch {
    return null;
  }
}

async function storageMetric(id, name) {
  const text = await (await fetch(`${urlOf(id)}/metrics`)).text();
  const samples = text.matchAll(new RegExp(`^pyralog_\\w*${name}(?:\\{.*\\})? (\\S+)$`, "gm"));
  const values = [...samples].map(([, value]) => Number(value));
  assert.notEqual(values.length, 0, `no metric ${name}`);
  return values.reduce((sum, value) => sum + value);
}

const read = (topic, format) =>
  pyralog(["consume", topic, "--format", `${format}\\n`])
    .trim()
    .split("\n");

mkdirSync("bucket");
await startNodes(...ids);
assert.match(failureOf([...argsOf(1), "--set", "server.data_dir=other"]), /another process uses/);
const otherPorts = ["--set", "server.bind_addr=127.0.0.1:0", "--set", "server.http_addr=off"];
const locked = failureOf([...otherPorts, "--set", "server.data_dir=pyralog-data/1"]);
assert.match(locked, new RegExp(`in use by process ${nodes.get(1).pid}\\b`));

const topics = {
  kept: ["retention.ms=-1"],
  tiered: ["remote.storage.enable=true"],
  expiring: ["retention.ms=1000"],
  table: ["cleanup.policy=compact", "max.compaction.lag.ms=1000"],
};
for (const [name, configs] of Object.entries(topics))
  pyralog(["topic", "create", name, "--partitions", "1", ...configs.flatMap((c) => ["-c", c])]);

const acknowledged = { kept: [], tiered: [] };
const latest = new Map();
let isWriting = true;
const writing = (async () => {
  const filler = "x".repeat(300_000);
  for (let i = 0; isWriting; i += 1) {
    const id = ids[i % ids.length];
    const key = `key-${i % keyCount}`;
    await Promise.all([
      ...Object.entries(acknowledged).map(async ([topic, lines]) => {
        const offset = await write(id, topic, { value: i });
        if (offset !== null) lines.push(`${offset} ${i}`);
      }),
      write(id, "table", { key, value: i }).then((offset) => offset !== null && latest.set(key, i)),
      write(id, "expiring", { value: filler }),
      sleep(30),
    ]);
  }
})();

for (const id of ids) {
  await until(`node ${id} has merged segments`, () => storageMetric(id, "merges_total"));
  assert.equal(await storageMetric(id, "merge_errors_total"), 0);
  await nodes.get(id).kill();
  const count = acknowledged.kept.length;
  await until(`writes continue without node ${id}`, () => acknowledged.kept.length > count + 20);
  await startNodes(id);
}
await Promise.all(ids.map((id) => nodes.get(id).kill()));
isWriting = false;
await writing;
await startNodes(...ids);
// The boot ID tells a killed process from a power failure.
for (const id of ids) assert.match(nodes.get(id).log(), /"boot":"process-crash"/);

for (const [topic, lines] of Object.entries(acknowledged)) {
  const stored = new Set(await until(`${topic} can be read`, () => read(topic, "%o %s")));
  assert.deepEqual(
    lines.filter((line) => !stored.has(line)),
    [],
  );
}
await until("the table is compacted", () => read("table", "%k").length === keyCount);
for (const [key, value] of read("table", "%k %s").map((line) => line.split(" ")))
  assert.ok(Number(value) >= latest.get(key), `${key} has an old value`);
await until("retention has emptied its topic", () => read("expiring", "%o").join() === "");
assert.ok(readdirSync("bucket/chunks").length > 0);
for (const id of ids) assert.doesNotMatch(nodes.get(id).log(), /EPERM|EBUSY|EACCES/);
await Promise.all(ids.map((id) => nodes.get(id).kill()));
writeFileSync("acknowledged.txt", acknowledged.kept.join("\n"));
console.log(`${acknowledged.kept.length} acknowledged records were kept through six kills`);
