import { afterAll, expect, test } from "bun:test";
import { rmSync, writeFileSync } from "node:fs";
import { removeScratchDir, scratchDir } from "../../../test/harness/process/child.ts";
import { Pki } from "../../../test/harness/servers/pki.ts";
import { sectionsOf } from "./config_keys.ts";
import { CredentialWatcher } from "./credential_watcher.ts";
import type { Credentials } from "./security.ts";

const folder = scratchDir("credentials");
afterAll(() => removeScratchDir(folder));

async function watch() {
  const pki = await Pki.create(folder);
  const state = { applied: [] as Credentials[], warnings: [] as unknown[], isValidYet: true };
  const watcher = new CredentialWatcher(
    sectionsOf(new Map(Object.entries(pki.settings))),
    (next) => {
      if (!state.isValidYet) throw new Error("not valid yet");
      state.applied.push(next);
    },
    { warn: (_, fields) => void state.warnings.push(fields["problem"]) },
  );
  let now = 0;
  const poll = async (count = 4) => {
    for (let i = 0; i < count; i += 1) await watcher.poll((now += 60_000));
    return state.applied.splice(0).map(({ peerCredentials }) => peerCredentials);
  };
  await poll();
  return { pki, state, poll };
}

test("credentials: each step of a rotation is applied once, after the files have settled", async () => {
  const { pki, poll } = await watch();
  for (const step of pki.rotationSteps) {
    await step();
    expect(await poll(1)).toEqual([]);
    const tls = { cert: pki.read("node.crt"), key: pki.read("node.key"), ca: pki.read("ca.crt") };
    expect(await poll()).toEqual([{ tls, secrets: pki.read("secret").split("\n") }]);
  }
});

test.each(["node.crt", "node.key", "ca.crt", "secret"])(
  "credentials: a truncated, empty or missing %s causes one warning each",
  async (name) => {
    const { pki, state, poll } = await watch();
    const path = pki.path(name);
    const text = pki.read(name);
    for (const broken of [text.slice(0, text.length / 2), "", null]) {
      if (broken === null) rmSync(path);
      else writeFileSync(path, broken);
      expect([await poll(), state.warnings.splice(0).length]).toEqual([[], 1]);
    }
    writeFileSync(path, text);
    expect(await poll()).toHaveLength(1);
  },
);

test("credentials: a certificate that was issued ahead of this clock is applied later", async () => {
  const { pki, state, poll } = await watch();
  state.isValidYet = false;
  await pki.issue("node");
  expect([await poll(), state.warnings]).toEqual([[], ["not valid yet"]]);
  state.isValidYet = true;
  expect(await poll()).toHaveLength(1);
});
