// Loads the node.toml examples in the documentation with the server's own validation.

import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { type Config, loadConfig } from "../../src/server/config/config.ts";
import { root } from "../harness/tools/tools.ts";

function firstExample(page: string): string {
  const toml = /```toml\n([\s\S]*?)```/.exec(readFileSync(join(root, page), "utf8"))?.[1];
  if (toml === undefined) throw new Error(`${page} has no TOML example`);
  return toml;
}

function load(toml: string): Config {
  return loadConfig({
    file: "node.toml",
    set: [],
    env: {},
    readFile: (path) => (path === "node.toml" ? toml : `the contents of ${path}`),
    warn: (warning) => expect.unreachable(warning),
  });
}

test("config: the README's example is valid", () => {
  expect(load(firstExample("README.md")).kafkaSettings.get("num.partitions")).toBe("4");
});

test("config: the cluster example is valid, and needs its [security] section", () => {
  const toml = firstExample("docs/operations/cluster.md");
  const config = load(toml);
  expect(config.cluster.bootstrap_servers).toContain(config.server.peer_addr ?? "");
  expect(config.replication).toMatchObject({ replication_factor: 3, write_quorum: 2 });
  expect(config.peerCredentials.secrets).toEqual(["the contents of /etc/pyralog/secret"]);
  expect(() => load(toml.slice(0, toml.indexOf("[security]")))).toThrow("has no TLS");
});
