// A real file goes through three nodes with kcat, in every codec, and comes back byte for byte.

import { expect, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { kcat } from "../harness/tools/kcat.ts";
import { root } from "../harness/tools/tools.ts";

/** kcat splits its input into records here. */
const delimiter = "<end of record 5f3a9c>";
const codecs = ["none", "gzip", "snappy", "lz4", "zstd"];

/** The start of a tar archive of this project's sources and dependencies: text and machine code. */
async function archive(bytes: number): Promise<Buffer> {
  const tar = await Bun.$`sh -c ${`tar -chf - src node_modules | head -c ${bytes}`}`
    .cwd(root)
    .quiet();
  expect(tar.stdout.length).toBe(bytes);
  return tar.stdout;
}

async function roundTrip(bytes: number): Promise<void> {
  const file = await archive(bytes);
  const pieces: Buffer[] = [];
  for (let at = 0, size = 1; at < bytes; at += size) {
    size = 1 + ((size * 7919) % 20_011);
    pieces.push(file.subarray(at, at + size), Buffer.from(delimiter));
  }
  const input = Buffer.concat(pieces);
  const cluster = await Cluster.start(3);
  const addressOf = (index: number) => cluster.server(1 + (index % 3)).address;
  try {
    await using client = new Client({ bootstrap: [addressOf(0)] });
    // First the producer compresses, then the broker does.
    const runs = [
      ...codecs.map((codec) => [codec, "producer"] as const),
      ...codecs.slice(1).map((codec) => ["none", codec] as const),
    ];
    for (const [index, [codec, type]] of runs.entries()) {
      const name = `${codec}-${type}`;
      await client.admin.createTopic({
        name,
        partitions: 1,
        replicas: 3,
        configs: { "compression.type": type },
      });
      await kcat(
        addressOf(index),
        ["-P", "-t", name, "-z", codec, "-D", delimiter, "-X", "enable.idempotence=true"],
        input,
      );
      const consumed = await kcat(addressOf(index + 1), [
        "-C",
        "-t",
        name,
        "-eq",
        "-f",
        "%s",
        "-X",
        "check.crcs=true",
      ]);
      expect([name, consumed.length, consumed.equals(file)]).toEqual([name, bytes, true]);
    }
  } finally {
    await cluster.dispose();
  }
}

test("cluster: a 100 MB file survives every codec", () => roundTrip(100_000_000), 900_000);
