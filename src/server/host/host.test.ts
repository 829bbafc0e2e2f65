// A step is atomic: the process exits if it throws, and sockets are flushed only after it ends.

import { expect, test } from "bun:test";
import { join } from "node:path";

const preamble = `
  import { Host } from ${JSON.stringify(join(import.meta.dir, "host.ts"))};
  const settings = { nodeId: 1, clusterId: "c", version: "v", starts: 1, segmentBytes: 1, durability: "fsync",
    replicationFactor: 1, writeQuorum: 1, copysetStrategy: "per_partition", kafka: new Map(), seed: [1, 2, 3, 4] };
  const host = new Host(settings, {}, { runChunkTask() {} }, {}, { debug() {}, info() {}, warn() {}, error() {} });
`;
const script = `
  ${preamble}
  try {
    host.input({ kind: "read-done", request: 77, parts: [] });
  } catch {}
  console.log("went on");
`;

const flushing = `
  ${preamble}
  const client = {
    respond() { console.log("responded"); host.markDirty(client); host.flush(); },
    flush() { console.log("flushed"); }, resume() {}, close() {},
  };
  const connection = host.addConnection(client);
  host.request({ connection, order: 0, apiKey: 18, version: 3, correlationId: 0, clientId: "t", host: "", port: 0,
    clientAddress: "t", request: { clientSoftwareName: "t", clientSoftwareVersion: "1" }, summaries: new Float64Array(0), receivedMs: 0 });
  console.log("step over");
  host.flush();
`;

test("server: an exception in a step exits with code 127, even if the caller catches it", () => {
  const child = Bun.spawnSync([process.execPath, "-e", script]);
  expect(child.exitCode).toBe(127);
  expect(child.stdout.toString()).toBe("");
  expect(child.stderr.toString()).toContain("a request completes once");
});

test("server: a flush during a step is deferred until the step ends", () => {
  const child = Bun.spawnSync([process.execPath, "-e", flushing]);
  expect(child.stderr.toString()).toBe("");
  expect(child.stdout.toString()).toBe("responded\nstep over\nflushed\n");
});

test("server: a stall of the node does not count toward the timeouts of clients", () => {
  const ticking = `
    ${preamble}
    host.node.step = ({ now }) => (host.node.broker.now = now);
    for (const now of [100, 1100, 61_100, 61_200]) host.input({ kind: "tick", now });
    console.log(String(host.now()));
  `;
  expect(Bun.spawnSync([process.execPath, "-e", ticking]).stdout.toString()).toBe("3200\n");
});

test("server: offsets that a non-member commits in a transaction are audited", () => {
  const committing = `
    ${preamble}
    const topics = [{ name: "t", partitions: [{ errorCode: 0 }] }];
    const request = { groupId: "g", generationIdOrMemberEpoch: -1, topics };
    host.reply({ apiKey: 28, request, principal: "User:a", clientAddress: "t" }, { topics }, true);
    console.log(String(host.audit.counts.get("offsets-reset")));
  `;
  expect(Bun.spawnSync([process.execPath, "-e", committing]).stdout.toString()).toBe("1\n");
});
