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
  host.request({ summaries: new Float64Array(0), connection, order: 0, apiKey: 18, version: 3, correlationId: 0, clientId: "t", host: "", port: 0,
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

/** Runs `body` on a host whose reads take 1 ms each. Read 5 leads to read 4, and so on down to 1. */
function readsPerTurn(body: string): unknown {
  const reading = `
    ${preamble}
    let [clock, soon, turn] = [0, [], []];
    host.defer = (run) => soon.push(run);
    host.slices = new host.slices.constructor(host, () => clock);
    const connect = (owner) => host.addConnection({ owner });
    const connections = new Map();
    const read = (request, connection) => {
      connections.set(request, connection);
      host.read(request, [{ slot: 0, offset: 0 }], 1, connection);
    };
    const start = (...reads) => host.input({ kind: "start", reads });
    host.disk.read = (request) => {
      clock += 1;
      host.input({ kind: "read-done", request, parts: [{ status: "ok", records: [1] }] });
    };
    host.node.step = ({ kind, reads, request, parts }) => {
      if (kind === "start") for (const each of reads) read(...each);
      if (kind !== "read-done") return;
      const [{ status, records }] = parts;
      turn.push(records.length > 0 ? request : status);
      if (records.length > 0 && request % 10 > 1) read(request - 1, connections.get(request));
    };
    ${body}
    const turns = [];
    for (let i = 0; i < 100; i += 1) {
      if (turn.length > 0) turns.push(turn.splice(0));
      for (const run of soon.splice(0)) run();
    }
    console.log(JSON.stringify(turns));
  `;
  const child = Bun.spawnSync([process.execPath, "-e", reading]);
  expect(child.stderr.toString()).toBe("");
  return JSON.parse(child.stdout.toString());
}

test.each([
  ["the node's loop", "start([5, 0]);", [[5, 4], [3, 2], [1]]],
  ["the node's first reads", "start([11, 0], [21, 0], [31, 0]);", [[11, 21], [31]]],
  [
    "a client's loop",
    "start([5, connect('a')]);",
    [
      [5, 4, 3],
      [2, 1],
    ],
  ],
  [
    "not a client's first reads",
    "start([3, 0]); const a = connect('a'); start([11, a], [21, a], [31, a]);",
    [[3, 2, 11, 21, 31], [1]],
  ],
  [
    "until a disconnect",
    "const id = connect('a'); start([5, id]); host.removeConnection({ id });",
    [[5, 4, 3], ["ok"]],
  ],
  ["until the store closes", "start([5, 0]); host.stopReads();", [[5, 4]]],
])("server: reads that complete at once continue in later turns (%s)", (_, body, turns) => {
  expect(readsPerTurn(body)).toEqual(turns);
});
